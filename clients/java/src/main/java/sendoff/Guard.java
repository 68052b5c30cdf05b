package sendoff;

import java.sql.SQLException;
import java.util.Objects;
import java.util.Optional;

/** Keeps a message's admission from committing before its handler has finished. */
final class Guard implements AutoCloseable {
    /** Nested handlers need different names, but random ones would flood the server's statement statistics. */
    private static final ThreadLocal<Integer> DEPTH = ThreadLocal.withInitial(() -> 0);
    private final int depth = DEPTH.get();
    private final String name = "sendoff_handler_" + depth;
    private final Admission admission;
    private final Watchdog watchdog = new Watchdog();
    private Object transaction;
    private boolean isKnownToHaveEnded;

    Guard(Admission admission) {
        this.admission = admission;
        DEPTH.set(depth + 1);
    }

    int begin(Database db) throws SQLException {
        transaction = db.transactions().activeTransaction();
        watchdog.start(db);
        if (db.isPostgres()) {
            // PostgreSQL runs a held cursor's query at COMMIT. This one fails, which turns an early COMMIT into a rollback.
            return db.update("DECLARE " + name + " CURSOR WITH HOLD FOR SELECT current_setting('a Sendoff handler must not commit')");
        }
        return admission.markRunning(db);
    }

    /** Lets the admission commit, or returns false if it was rolled back. */
    boolean finish(Database db) throws SQLException {
        if (db.isPostgres()) return release(db);

        isKnownToHaveEnded = !admission.restore(db);
        return !isKnownToHaveEnded;
    }

    /** Closes PostgreSQL's cursor. Returns false if its transaction has ended or failed since {@link #begin}. */
    private boolean release(Database db) throws SQLException {
        try {
            db.update("CLOSE " + name);
            return true;
        } catch (SQLException error) {
            // No such cursor, or an aborted transaction.
            if (!String.valueOf(error.getSQLState()).matches("34000|25P02")) throw error;
            isKnownToHaveEnded = error.getSQLState().equals("34000");
            return false;
        }
    }

    /** Rejects the message if its handler went on after its transaction had ended. A retry could repeat the later writes. */
    Optional<SendoffException> rejectionAfter(Database db, Throwable failure) throws SQLException {
        boolean isEndedByManager = !Objects.equals(transaction, db.transactions().activeTransaction());
        if (isEndedByManager || Failure.isRollback(failure) || !hasEnded(db)) return Optional.empty();

        String reason = "the handler ended its transaction, so its later writes may have committed; " + admission.advice(db);
        return Optional.of(SendoffException.rejectFinally(reason, failure));
    }

    private boolean hasEnded(Database db) throws SQLException {
        // A second look could fail: PostgreSQL has aborted the new transaction, and on MySQL two such inserts can deadlock.
        if (isKnownToHaveEnded) return true;
        if (!db.isPostgres()) return admission.insertMarker(db);

        release(db);
        return isKnownToHaveEnded;
    }

    @Override
    public void close() {
        DEPTH.set(depth);
        watchdog.stop();
    }
}
