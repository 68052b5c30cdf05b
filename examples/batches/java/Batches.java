import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;

/** Sends a batch of documents, prints each once, and writes a report when all are done. */
final class Batches {
    /** Commits the batch, its barrier and one message per document, or nothing. */
    static void send(Connection db, String batch, String[] documents) throws SQLException {
        db.setAutoCommit(false);
        try {
            execute(db, "INSERT INTO batches VALUES (?)", batch);
            execute(db, """
                SELECT sendoff.barrier_check(sendoff.barrier_create(?, ?::text[],
                    continue_with => 'batches.done', deadline => interval '1 hour', on_deadline => 'continue'))
                """, batch, db.createArrayOf("text", documents));
            for (String document : documents) {
                execute(db, """
                    SELECT sendoff.send_json('documents.sent', key => ?,
                        body => jsonb_build_object('batch', ?, 'document', ?))
                    """, document, batch, document);
            }
            db.commit();
        } finally {
            db.rollback();
        }
    }

    /** Applies a message once, however often it is delivered. */
    static void handle(Connection db, String id, String topic, String body) throws SQLException {
        db.setAutoCommit(false);
        try (var admit = prepare(db, "SELECT sendoff.inbox_admit('batches', 'webhook', ?)", id);
             var isNew = admit.executeQuery()) {
            if (!isNew.next() || !isNew.getBoolean(1)) {
                return;
            }
            switch (topic) {
                case "documents.sent" -> {
                    String batch = field(db, body, "batch"), document = field(db, body, "document");
                    execute(db, "INSERT INTO printed VALUES (?, ?)", batch, document);
                    execute(db, "SELECT sendoff.barrier_check(sendoff.barrier_ack(?, ?))", batch, document);
                }
                case "batches.done" -> {
                    String batch = field(db, body, "barrier");
                    execute(db, "INSERT INTO reports SELECT ?, member, status FROM sendoff.barrier_results(?)",
                        batch, batch);
                }
                default -> throw new SQLException("unknown topic " + topic, "22000");
            }
            db.commit();
        } finally {
            db.rollback();
        }
    }

    /** Whether this is bad data, a violated constraint, a barrier's refusal or a missing barrier. */
    static boolean isPermanent(SQLException error) {
        return String.valueOf(error.getSQLState()).matches("2[23]...|SB000|P0002");
    }

    /** The JDK has no JSON parser, so PostgreSQL stands in for your own. */
    private static String field(Connection db, String json, String name) throws SQLException {
        try (var statement = prepare(db, "SELECT ?::jsonb ->> ?", json, name); var row = statement.executeQuery()) {
            row.next();
            return row.getString(1);
        }
    }

    /** Uses execute(), because executeUpdate() rejects a SELECT. */
    private static void execute(Connection db, String sql, Object... values) throws SQLException {
        try (var statement = prepare(db, sql, values)) {
            statement.execute();
        }
    }

    private static PreparedStatement prepare(Connection db, String sql, Object... values) throws SQLException {
        var statement = db.prepareStatement(sql);
        for (int index = 0; index < values.length; index++) {
            statement.setObject(index + 1, values[index]);
        }
        return statement;
    }
}
