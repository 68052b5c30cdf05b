package sendoff;

import java.sql.SQLException;
import java.util.UUID;
import java.util.concurrent.ThreadLocalRandom;

/** One message's row in the inbox. */
final class Admission {
    private static final String ROW = " WHERE consumer = ? AND source = ? AND id = ?";
    private final Object[] key;
    private final String placeholder = "_running." + UUID.randomUUID().toString().replace("-", "");

    Admission(String consumer, String source, Object id) {
        key = new Object[] {Check.name("consumer", consumer), Check.text("source", source, 1024), Check.filled("id", id)};
    }

    boolean admit(Database db) throws SQLException {
        if (db.isPostgres()) return db.query("SELECT sendoff.inbox_admit(?::text, ?::text, ?::text)", row -> row.getBoolean(1), key).get(0);
        // A changed row counts as 2. An unchanged one would count as 1, like a new one.
        boolean isNew = db.update("INSERT INTO sendoff_inbox (consumer, source, id) VALUES (?, ?, ?)"
            + " ON DUPLICATE KEY UPDATE handled_at = handled_at + 1", key) == 1;
        if (isNew && ThreadLocalRandom.current().nextInt(100) == 0) sweep(db);
        return isNew;
    }

    /** MySQL cannot refuse an early commit, so the row has another name while the handler runs. Its real key stays locked. */
    void hide(Database db) throws SQLException {
        rename(db, key[0], placeholder);
    }

    /** Returns false if the row was rolled back. */
    boolean restore(Database db) throws SQLException {
        return rename(db, placeholder, key[0]);
    }

    private boolean rename(Database db, Object from, Object to) throws SQLException {
        return db.update("UPDATE sendoff_inbox SET consumer = ?" + ROW, to, from, key[1], key[2]) == 1;
    }

    /** PostgreSQL deletes expired rows while admitting. Deleting by primary key avoids gap locks. */
    private static void sweep(Database db) throws SQLException {
        var expired = db.query("""
            SELECT consumer, source, id, handled_at FROM sendoff_inbox
            WHERE handled_at < TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) - (SELECT keep_for FROM sendoff_inbox_retention)
            ORDER BY handled_at LIMIT 200""", row -> new Object[] {row.getBytes(1), row.getBytes(2), row.getBytes(3), row.getLong(4)});
        for (Object[] row : expired) db.update("DELETE FROM sendoff_inbox" + ROW + " AND handled_at = ?", row);
    }
}
