package sendoff;

import static java.lang.System.Logger.Level.WARNING;

import java.sql.SQLException;
import java.util.concurrent.ThreadLocalRandom;

/** Deletes expired inbox rows, for consumers whose database may have no relay. */
final class InboxSweep {
    private static final int ADMISSIONS_PER_SWEEP = 100;
    private static final int ROWS_MAX = 2 * ADMISSIONS_PER_SWEEP;

    /** A subscriber's rows are left to its relay, which spares those of waiting deliveries. */
    private static final String DELETE = "DELETE FROM sendoff_inbox" + Admission.ROW
        + " AND NOT EXISTS (SELECT 1 FROM sendoff_outbox_subscriber"
        + " WHERE name = SUBSTRING_INDEX(REPLACE(sendoff_inbox.consumer, '_running.', ''), ':', 1))";

    private InboxSweep() {}

    /** A worker never sweeps, because its relay does. */
    static boolean isDue() {
        return !Attempt.isOnThisThread() && ThreadLocalRandom.current().nextInt(ADMISSIONS_PER_SWEEP) == 0;
    }

    /** Returns false if the current transaction has no way to run work after its commit. */
    static boolean runAfterCommit(Sendoff sendoff) {
        return sendoff.transactions.afterCommit(connection -> run(Database.of(sendoff.transactions, connection, sendoff.schema)));
    }

    static void runInOwnTransaction(Sendoff sendoff) {
        try {
            sendoff.transactions.atomically(() -> sendoff.read(InboxSweep::run));
        } catch (RuntimeException error) {
            Sendoff.LOG.log(WARNING, "cannot delete expired inbox rows", error);
        }
    }

    static int run(Database db) throws SQLException {
        if (db.isPostgres()) return db.query("SELECT sendoff.inbox_prune(?)", row -> row.getInt(1), ROWS_MAX).get(0);
        // Both reads take locks, because a plain read would fix the snapshot of the caller's transaction.
        var cutoff = db.query("SELECT TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) - keep_for"
            + " FROM sendoff_inbox_retention LOCK IN SHARE MODE", row -> row.getLong(1));
        if (cutoff.isEmpty()) return 0;
        var expired = db.query("SELECT consumer, source, id FROM sendoff_inbox FORCE INDEX (sweep)"
            + " WHERE handled_at < ? ORDER BY handled_at LIMIT " + ROWS_MAX + " FOR UPDATE SKIP LOCKED",
            row -> new Object[] {row.getBytes(1), row.getBytes(2), row.getBytes(3)}, cutoff.get(0));
        for (Object[] key : expired) db.update(DELETE, key);
        return expired.size();
    }
}
