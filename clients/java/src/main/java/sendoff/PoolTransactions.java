package sendoff;

import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;

/** Gives each of a plain worker's threads a transaction of its own. */
record PoolTransactions(DataSource dataSource, ThreadLocal<Connection> current) implements Transactions {
    private static final String ACTIVE_TRANSACTION = "25001";
    private static final ThreadLocal<Integer> SECONDS_MAX = ThreadLocal.withInitial(() -> 0);

    @Override
    public <T> T read(Call<Connection, T> call) throws SQLException {
        if (isOpen()) return call.on(current.get());
        try (var connection = dataSource.getConnection()) {
            return call.on(connection);
        }
    }

    @Override
    public <T> T write(Call<Connection, T> call) throws SQLException {
        if (!isOpen()) {
            throw new SendoffException("no_transaction",
                "call this on the handler's thread, inside its transaction; to send alone, use sendInOwnTransaction");
        }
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

    @Override
    public <T, E extends Exception> T separately(Work<T, E> write, int secondsMax) throws E {
        Check.that(!isOpen(), "sendInOwnTransaction cannot run inside the handler's transaction; use send");
        SECONDS_MAX.set(secondsMax);
        try {
            return withConnection(() -> {
                Check.that(!Database.unchecked(this::hasUncommittedWork),
                    "sendInOwnTransaction got a connection that is already in a transaction; pass the pool itself, or use send");
                return new JdbcTransactions(current.get()).atomically(write);
            });
        } finally {
            SECONDS_MAX.remove();
        }
    }

    @Override
    public int secondsLeft() {
        return SECONDS_MAX.get();
    }

    /** A data source may hand out its caller's connection. Many pools also turn auto-commit off, so only the server can tell. */
    private boolean hasUncommittedWork() throws SQLException {
        if (current.get().getAutoCommit()) return false;
        var db = Database.of(this, current.get(), "sendoff");
        if (db.isPostgres()) return db.query("SELECT txid_current_if_assigned() IS NOT NULL", row -> row.getBoolean(1)).get(0);
        try {
            db.update("SET TRANSACTION READ WRITE");
            return false;
        } catch (SQLException error) {
            if (!ACTIVE_TRANSACTION.equals(error.getSQLState())) throw error;
            return true;
        }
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
