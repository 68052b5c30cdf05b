package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import sendoff.Transactions.Call;
import sendoff.Transactions.Work;

/** Runs statements. On PostgreSQL, {@code sendoff.} stands for the configured schema. */
record Database(Transactions transactions, Connection connection, String schema, boolean isPostgres) {
    static Database of(Transactions transactions, Connection connection, String schema) throws SQLException {
        String product = connection.getMetaData().getDatabaseProductName();
        Check.that(List.of("PostgreSQL", "MySQL", "MariaDB").contains(product), product + " is not supported");
        return new Database(transactions, connection, schema, product.equals("PostgreSQL"));
    }

    static <T> T unchecked(Work<T, SQLException> work) {
        try {
            return work.run();
        } catch (SQLException error) {
            throw SendoffException.of(error);
        }
    }

    /** MySQL's text columns are binary. */
    static String text(ResultSet row, int column) throws SQLException {
        return row.getObject(column) instanceof byte[] bytes ? new String(bytes, UTF_8) : row.getString(column);
    }

    static Instant instant(long microseconds) {
        return Instant.EPOCH.plus(microseconds, ChronoUnit.MICROS);
    }

    String table(String name) {
        return (isPostgres ? "sendoff." : "sendoff_") + name;
    }

    int update(String sql, Object... values) throws SQLException {
        return run(sql, values, PreparedStatement::executeUpdate);
    }

    <T> List<T> query(String sql, Call<ResultSet, T> read, Object... values) throws SQLException {
        return run(sql, values, statement -> {
            var found = new ArrayList<T>();
            try (var rows = statement.executeQuery()) {
                while (rows.next()) found.add(read.on(rows));
            }
            return found;
        });
    }

    private <T> T run(String sql, Object[] values, Call<PreparedStatement, T> execute) throws SQLException {
        String qualified = isPostgres ? sql.replace("sendoff.", '"' + schema + "\".") : sql;
        try (var statement = connection.prepareStatement(qualified)) {
            for (int index = 0; index < values.length; index++) statement.setObject(index + 1, values[index]);
            int seconds = transactions.secondsLeft();
            if (seconds > 0) statement.setQueryTimeout(seconds);
            return execute.on(statement);
        }
    }
}
