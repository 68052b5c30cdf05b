package sendoff;

import java.sql.SQLException;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.ThreadLocalRandom;

/** One message's row in the inbox. */
final class Admission {
    private static final String ROW = "FROM sendoff_inbox WHERE consumer = ? AND source = ? AND id = ?";
    private final Object[] key;
    private final String mark = "sendoff_" + UUID.randomUUID().toString().replace("-", "");
    /** On MySQL, the time tells this row from that of a concurrent delivery. */
    private long admittedAt;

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

    /** Marks the transaction that admitted the message, so that its end does not go unnoticed. */
    int watch(Database db) throws SQLException {
        if (db.isPostgres()) {
            // PostgreSQL runs a held cursor's query at COMMIT. This one fails, which turns an early COMMIT into a rollback.
            return db.update("DECLARE " + mark + " CURSOR WITH HOLD FOR SELECT current_setting('a Sendoff handler must not commit')");
        }
        admittedAt = handledAt(db).get(0);
        return db.update("SAVEPOINT " + mark);
    }

    /** Returns whether the admission can still commit. */
    boolean isIntact(Database db) throws SQLException {
        return db.isPostgres() ? succeeds(db, "CLOSE " + mark) : handledAt(db).contains(admittedAt);
    }

    /** On MySQL a failed handler may have committed the admission, as any DDL does. Its retry would then be skipped. */
    boolean withdraw(Database db) throws SQLException {
        if (db.isPostgres() || succeeds(db, "RELEASE SAVEPOINT " + mark)) return false;
        db.connection().rollback();
        db.update("DELETE " + ROW + " AND handled_at = ?", key[0], key[1], key[2], admittedAt);
        db.connection().commit();
        return true;
    }

    private static boolean succeeds(Database db, String sql) {
        try {
            db.update(sql);
            return true;
        } catch (SQLException error) {
            return false;
        }
    }

    private List<Long> handledAt(Database db) throws SQLException {
        // A plain read would fix the transaction's snapshot before the handler takes its locks.
        return db.query("SELECT handled_at " + ROW + " FOR UPDATE", row -> row.getLong(1), key);
    }

    /** PostgreSQL deletes expired rows while admitting. Deleting by primary key avoids gap locks. */
    private static void sweep(Database db) throws SQLException {
        var expired = db.query("""
            SELECT consumer, source, id, handled_at FROM sendoff_inbox
            WHERE handled_at < TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) - (SELECT keep_for FROM sendoff_inbox_retention)
            ORDER BY handled_at LIMIT 200""", row -> new Object[] {row.getBytes(1), row.getBytes(2), row.getBytes(3), row.getLong(4)});
        for (Object[] row : expired) db.update("DELETE " + ROW + " AND handled_at = ?", row);
    }
}
