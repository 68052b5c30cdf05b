package sendoff;

import java.sql.Connection;
import java.sql.SQLException;

/** The transaction of one JDBC connection. */
record JdbcTransactions(Connection connection) implements Transactions {
    @Override
    public <T> T read(Call<Connection, T> call) throws SQLException {
        return call.on(connection);
    }

    @Override
    public <T> T write(Call<Connection, T> call) throws SQLException {
        if (connection.getAutoCommit()) {
            throw new SendoffException("no_transaction", "call setAutoCommit(false) first; to send alone, use sendInOwnTransaction");
        }
        return call.on(connection);
    }

    @Override
    public <T, E extends Exception> T atomically(Work<T, E> work) throws E {
        boolean wasAutoCommit = Database.unchecked(connection::getAutoCommit);
        run(() -> connection.setAutoCommit(false));
        T result;
        try {
            result = work.run();
            run(connection::commit);
        } catch (Throwable error) {
            try {
                // In this order, because turning auto-commit on commits.
                connection.rollback();
                connection.setAutoCommit(wasAutoCommit);
            } catch (SQLException second) {
                error.addSuppressed(SendoffException.of(second));
            }
            throw error;
        }
        try {
            connection.setAutoCommit(wasAutoCommit);
        } catch (SQLException error) {
            Sendoff.LOG.log(System.Logger.Level.ERROR, "the connection failed after the commit", SendoffException.of(error));
        }
        return result;
    }

    @Override
    public <T, E extends Exception> T atomically(Subscriber.Isolation level, Work<T, E> work) throws E {
        int previous = Database.unchecked(connection::getTransactionIsolation);
        run(() -> connection.setTransactionIsolation(level.jdbcLevel()));
        try {
            return atomically(work);
        } finally {
            try {
                if (!connection.isClosed()) connection.setTransactionIsolation(previous);
            } catch (SQLException error) {
                Watchdog.disconnect(connection); // The level must not reach the connection's next user.
            }
        }
    }

    private interface Step {
        void run() throws SQLException;
    }

    private static void run(Step step) {
        try {
            step.run();
        } catch (SQLException error) {
            throw SendoffException.of(error);
        }
    }
}
