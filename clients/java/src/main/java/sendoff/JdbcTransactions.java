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
        if (connection.getAutoCommit()) throw new SendoffException("no_transaction", "call setAutoCommit(false) first");
        return call.on(connection);
    }

    @Override
    public <T, E extends Exception> T atomically(Work<T, E> work) throws E {
        try (var transaction = Open.begin(connection)) {
            T result = work.run();
            transaction.commit();
            return result;
        }
    }

    private record Open(Connection connection, boolean wasAutoCommit) implements AutoCloseable {
        static Open begin(Connection connection) {
            return Database.unchecked(() -> {
                var open = new Open(connection, connection.getAutoCommit());
                connection.setAutoCommit(false);
                return open;
            });
        }

        void commit() {
            Database.unchecked(() -> {
                connection.commit();
                return null;
            });
        }

        @Override
        public void close() {
            Database.unchecked(() -> {
                // In this order, because turning auto-commit on commits.
                connection.rollback();
                connection.setAutoCommit(wasAutoCommit);
                return null;
            });
        }
    }
}
