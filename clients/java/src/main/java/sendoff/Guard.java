package sendoff;

import java.sql.SQLException;

/** Keeps a message's admission from committing before its handler has finished. */
final class Guard implements AutoCloseable {
    /** Nested handlers need different names, but random ones would flood the server's statement statistics. */
    private static final ThreadLocal<Integer> DEPTH = ThreadLocal.withInitial(() -> 0);
    private final int depth = DEPTH.get();
    private final String name = "sendoff_handler_" + depth;
    private final Admission admission;
    private final Watchdog watchdog = new Watchdog();

    Guard(Admission admission) {
        this.admission = admission;
        DEPTH.set(depth + 1);
    }

    int begin(Database db) throws SQLException {
        watchdog.start(db);
        if (db.isPostgres()) {
            // PostgreSQL runs a held cursor's query at COMMIT. This one fails, which turns an early COMMIT into a rollback.
            return db.update("DECLARE " + name + " CURSOR WITH HOLD FOR SELECT current_setting('a Sendoff handler must not commit')");
        }
        return admission.markRunning(db);
    }

    /** Lets the admission commit, or returns false if it was rolled back. */
    boolean finish(Database db) throws SQLException {
        return db.isPostgres() ? release(db) : admission.restore(db);
    }

    /** Closes PostgreSQL's cursor. Returns false if its transaction has ended or failed since {@link #begin}. */
    boolean release(Database db) throws SQLException {
        try {
            if (db.isPostgres()) db.update("CLOSE " + name);
            return true;
        } catch (SQLException error) {
            // No such cursor, or an aborted transaction.
            if (!String.valueOf(error.getSQLState()).matches("34000|25P02")) throw error;
            return false;
        }
    }

    @Override
    public void close() {
        DEPTH.set(depth);
        watchdog.stop();
    }
}
