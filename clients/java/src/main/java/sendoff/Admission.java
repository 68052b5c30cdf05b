package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.sql.SQLException;

/** One message's row in the inbox. */
final class Admission {
    static final String ROW = " WHERE consumer = ? AND source = ? AND id = ?";
    private static final int CONSUMER_BYTES_MAX = 255;
    private final Object[] key;
    private final String marker;

    Admission(String consumer, String source, Object id) {
        key = new Object[] {Check.name("consumer", consumer), Check.text("source", source, 1024), Check.filled("id", id)};

        // The encoder stops before a character that does not fit.
        var name = ByteBuffer.allocate(CONSUMER_BYTES_MAX);
        UTF_8.newEncoder().encode(CharBuffer.wrap("_running." + consumer), name, true);
        marker = UTF_8.decode(name.flip()).toString();
    }

    boolean admit(Database db) throws SQLException {
        return insert(db, key[0]);
    }

    /**
     * MySQL cannot refuse a commit, so a marker replaces the row while the handler runs. The row's key stays locked.
     * An early commit stores the marker, and an attempt that finds it refuses the message.
     */
    int markRunning(Database db) throws SQLException {
        if (!insertMarker(db)) {
            throw SendoffException.reject("an earlier attempt may have committed some of its writes; " + advice(db));
        }
        return db.update("DELETE FROM sendoff_inbox" + ROW, key);
    }

    /** Returns false if the marker exists. */
    boolean insertMarker(Database db) throws SQLException {
        return insert(db, marker);
    }

    /** What an operator does with a message whose handler may have committed some writes. */
    String advice(Database db) {
        return "check them, and requeue the message" + (db.isPostgres() ? "" : " or delete its inbox row for the consumer " + marker);
    }

    /** Returns false if the marker was rolled back. */
    boolean restore(Database db) throws SQLException {
        return db.update("UPDATE sendoff_inbox SET consumer = ?" + ROW, key[0], marker, key[1], key[2]) == 1;
    }

    boolean exists(Database db) throws SQLException {
        return !db.query("SELECT 1 FROM " + db.table("inbox") + ROW, row -> row.getInt(1), key).isEmpty();
    }

    private boolean insert(Database db, Object consumer) throws SQLException {
        String insert = "INSERT INTO " + db.table("inbox") + " (consumer, source, id) VALUES (?, ?, ?) ON ";
        // On MySQL, a changed row counts as 2. An unchanged one would count as 1, like a new one.
        String conflict = db.isPostgres() ? "CONFLICT DO NOTHING" : "DUPLICATE KEY UPDATE handled_at = handled_at + 1";
        return db.update(insert + conflict, consumer, key[1], key[2]) == 1;
    }
}
