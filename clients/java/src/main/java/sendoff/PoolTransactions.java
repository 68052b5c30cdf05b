package sendoff;

import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;

/** Gives each of a plain worker's threads a transaction of its own. */
record PoolTransactions(DataSource dataSource, ThreadLocal<Connection> current) implements Transactions {
    @Override
    public <T> T read(Call<Connection, T> call) throws SQLException {
        if (isOpen()) return call.on(current.get());
        try (var connection = dataSource.getConnection()) {
            return call.on(connection);
        }
    }

    @Override
    public <T> T write(Call<Connection, T> call) throws SQLException {
        if (!isOpen()) throw new SendoffException("no_transaction", "call this on the handler's thread, inside its transaction");
        return new JdbcTransactions(current.get()).write(call);
    }

    @Override
    public <T, E extends Exception> T atomically(Work<T, E> work) throws E {
        return isOpen() ? joined(work) : withConnection(() -> new JdbcTransactions(current.get()).atomically(work));
    }

    @Override
    public <T, E extends Exception> T atomically(Subscriber.Isolation level, Work<T, E> work) throws E {
        return withConnection(() -> new JdbcTransactions(current.get()).atomically(level, work));
    }

    private <T, E extends Exception> T withConnection(Work<T, E> work) throws E {
        Connection connection = Database.unchecked(dataSource::getConnection);
        current.set(connection);
        try {
            return work.run();
        } finally {
            current.remove();
            release(connection);
        }
    }

    @Override
    public boolean isOpen() {
        return current.get() != null;
    }

    static void release(Connection connection) {
        try {
            connection.close();
        } catch (SQLException error) {
            Sendoff.LOG.log(System.Logger.Level.DEBUG, "a broken connection was closed", SendoffException.of(error));
        }
    }

    /** If the caller catches the error, its guard notices the rollback. */
    private <T, E extends Exception> T joined(Work<T, E> work) throws E {
        try {
            return work.run();
        } catch (Throwable error) {
            try {
                current.get().rollback();
            } catch (SQLException second) {
                error.addSuppressed(SendoffException.of(second));
            }
            throw error;
        }
    }
}
