package sendoff;

import java.sql.SQLException;
import java.util.UUID;

/** One message's row in the inbox. */
final class Admission {
    static final String ROW = " WHERE consumer = ? AND source = ? AND id = ?";
    private final Object[] key;
    private final String placeholder = "_running." + UUID.randomUUID().toString().replace("-", "");

    Admission(String consumer, String source, Object id) {
        key = new Object[] {Check.name("consumer", consumer), Check.text("source", source, 1024), Check.filled("id", id)};
    }

    boolean admit(Database db) throws SQLException {
        String insert = "INSERT INTO " + db.table("inbox") + " (consumer, source, id) VALUES (?, ?, ?) ON ";
        // On MySQL, a changed row counts as 2. An unchanged one would count as 1, like a new one.
        String conflict = db.isPostgres() ? "CONFLICT DO NOTHING" : "DUPLICATE KEY UPDATE handled_at = handled_at + 1";
        return db.update(insert + conflict, key) == 1;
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
}
