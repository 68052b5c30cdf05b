package sendoff;

import static java.util.Collections.nCopies;
import static sendoff.Database.text;

import java.sql.SQLException;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import sendoff.Transactions.Work;

/** The statements that write to the outbox. */
final class Outbox {
    private static final int MYSQL_DUPLICATE = 1062;
    private static final int ROWS_MAX = 1000;
    /** MariaDB's packets default to 16 MiB, and a driver may escape every byte. */
    private static final int BYTES_MAX = 7 << 20;
    private static final String POSTGRES_INSERT = "INSERT INTO sendoff.outbox (id, source, topic, key, headers, body, due_at) ";
    private static final String IS_DELAYED =
        "due_at > TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) AND LEFT(topic, 9) <> '$sendoff.'";

    private Outbox() {}

    /** Takes messages that have an id and a source. */
    static Void insert(Database db, List<Message> messages) throws SQLException {
        var rows = new ArrayList<Object[]>();
        long bytes = 0;
        for (Message message : messages) {
            String headers = Json.write(message.headers());
            long size = message.body().length + 3L * headers.length() + 2048;
            if (rows.size() == ROWS_MAX || !rows.isEmpty() && bytes + size > BYTES_MAX) {
                insertRows(db, rows);
                rows.clear();
                bytes = 0;
            }
            bytes += size;
            rows.add(new Object[] {message.id(), message.source(), message.topic(), message.key(), headers, message.body(),
                message.dueAt() == null ? null : time(db, message.dueAt())});
        }
        if (!rows.isEmpty()) insertRows(db, rows);
        Relay.hintAll();
        return null;
    }

    /** Returns false for a repeated id. Without a savepoint, MySQL undoes only that statement. */
    static boolean unlessRepeated(Database db, boolean hasSavepoint, Work<?, SQLException> work) throws SQLException {
        // After an error, PostgreSQL turns COMMIT into a rollback, and pgJDBC reports success.
        // Not setSavepoint(), whose numbered names would flood the server's statement statistics.
        if (hasSavepoint) db.update("SAVEPOINT sendoff_send");
        boolean isNew = true;
        try {
            work.run();
        } catch (SQLException error) {
            if (!isRepeatedId(db, error) || db.isPostgres() && !hasSavepoint) throw error;
            if (hasSavepoint) db.update("ROLLBACK TO SAVEPOINT sendoff_send");
            isNew = false;
        }
        if (hasSavepoint) db.update("RELEASE SAVEPOINT sendoff_send");
        return isNew;
    }

    static SendoffException repeated() {
        return new SendoffException("duplicate", "the source has already used one of the ids, so nothing was sent");
    }

    static Message command(String source, String action, String barrier, Map<String, Object> fields) {
        byte[] body = Check.utf8("barrier command", Json.write(fields));
        Check.size("barrier command", body.length, Check.BODY_BYTES_MAX);
        return new Message(newId(), source, "$sendoff.barrier." + action, "barrier:" + barrier, Map.of(), body, null);
    }

    static boolean cancel(Database db, String id, String source) throws SQLException {
        if (db.isPostgres()) return db.query("SELECT sendoff.cancel(?::text, ?::text)", row -> row.getBoolean(1), id, source).get(0);
        // Looking first avoids a gap lock, which would block other senders.
        String find = "SELECT seq FROM sendoff_outbox WHERE " + IS_DELAYED + " AND id = ? AND source = ?";
        var found = db.query(find + " AND seq = (SELECT seq FROM sendoff_message_key WHERE id = ? AND source = ?)",
            row -> row.getLong(1), id, source, id, source);
        if (found.isEmpty() && hasNoTrigger(db)) found = db.query(find, row -> row.getLong(1), id, source);
        if (found.isEmpty()) return false;
        // The DELETE reads the clock before it waits for a lock.
        var locked = db.query("SELECT headers FROM sendoff_outbox WHERE seq = ? FOR UPDATE", row -> text(row, 1), found.get(0));
        if (db.update("DELETE FROM sendoff_outbox WHERE seq = ? AND " + IS_DELAYED, found.get(0)) == 0) return false;
        String batch = headers(Json.read(locked.get(0))).get(Batch.HEADER);
        if (batch != null) insert(db, List.of(command(source, "report", batch, Map.of("members", List.of(id), "error", "cancelled"))));
        return true;
    }

    static boolean abort(Database db, String id, String source) throws SQLException {
        if (db.isPostgres()) return db.query("SELECT sendoff.outbox_abort(?::text, ?::text)", row -> row.getBoolean(1), id, source).get(0);

        // The search comes first, because it must see a delayed message before that is deleted.
        var find = SharedQueries.mysql("abort-find");
        var message = Map.of("id", id, "source", source);
        List<Map<String, String>> found = db.query(find.sql(), row -> Map.of("sent_at", text(row, 1), "created_at", text(row, 2),
            "message_seq", text(row, 3), "topic", text(row, 4), "key", text(row, 5)), find.bind(message));

        boolean isDeleted = cancel(db, id, source);

        var insert = SharedQueries.mysql("abort-insert");
        for (Map<String, String> row : found) {
            var values = new HashMap<>(row);
            values.putAll(message);
            values.put("is_deleted", SharedQueries.asDigit(isDeleted));
            db.update(insert.sql(), insert.bind(values));
        }
        return !found.isEmpty() || isDeleted;
    }

    /** A row that was inserted in SQL can have numbers, booleans and nulls. */
    static Map<String, String> headers(Object object) {
        var headers = new HashMap<String, String>();
        ((Map<?, ?>) object).forEach((name, value) -> {
            if (value != null) headers.put((String) name, value instanceof String text ? text : Json.write(value));
        });
        return headers;
    }

    /** A UUIDv7. Ids that grow with time keep their index compact. */
    static String newId() {
        var random = UUID.randomUUID();
        long high = System.currentTimeMillis() << 16 | 0x7000 | random.getMostSignificantBits() & 0xfff;
        return new UUID(high, random.getLeastSignificantBits()).toString();
    }

    private static void insertRows(Database db, List<Object[]> rows) throws SQLException {
        if (!db.isPostgres()) {
            db.update("INSERT INTO sendoff_outbox (id, source, topic, `key`, headers, body, due_at) VALUES "
                + String.join(", ", nCopies(rows.size(), "(?, ?, ?, ?, ?, ?, ?)")), rows.stream().flatMap(Arrays::stream).toArray());
        } else if (rows.size() == 1) {
            db.update(POSTGRES_INSERT + "VALUES (?, ?, ?, ?, ?::jsonb, ?, ?::timestamptz)", rows.get(0));
        } else {
            var columns = new Object[7][];
            Arrays.setAll(columns, column -> rows.stream().map(row -> row[column]).toArray(column == 5 ? byte[][]::new : String[]::new));
            db.update(POSTGRES_INSERT + "SELECT * FROM unnest(?::text[], ?::text[], ?::text[], ?::text[], ?::text[]::jsonb[],"
                + " ?::bytea[], ?::text[]::timestamptz[])", (Object[]) columns);
        }
    }

    private static boolean hasNoTrigger(Database db) throws SQLException {
        return !db.query("SELECT 1 FROM information_schema.statistics WHERE table_schema = DATABASE()"
            + " AND table_name = 'sendoff_outbox' AND index_name = 'sendoff_unique_id'", row -> true).isEmpty();
    }

    private static Object time(Database db, Instant time) {
        return db.isPostgres() ? time.truncatedTo(ChronoUnit.MICROS).toString() : time.getEpochSecond() * 1_000_000 + time.getNano() / 1000;
    }

    private static boolean isRepeatedId(Database db, SQLException error) {
        if (!db.isPostgres()) return error.getErrorCode() == MYSQL_DUPLICATE;
        return "23505".equals(error.getSQLState()) && error.getMessage().contains("message_key_pkey");
    }
}
