package sendoff;

import static java.lang.System.Logger.Level.WARNING;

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
        admission.hide(db);
        return db.update("SAVEPOINT " + name);
    }

    /** Lets the admission commit, or returns false if it was rolled back. */
    boolean finish(Database db) throws SQLException {
        boolean isSameTransaction = release(db);
        return db.isPostgres() ? isSameTransaction : admission.restore(db);
    }

    /** Returns false if the transaction has ended or failed since {@link #begin}. */
    boolean release(Database db) throws SQLException {
        try {
            db.update((db.isPostgres() ? "CLOSE " : "RELEASE SAVEPOINT ") + name);
            return true;
        } catch (SQLException error) {
            // No such cursor, an aborted transaction, or MySQL's missing savepoint.
            if (!String.valueOf(error.getSQLState()).matches("34000|25P02|42000")) throw error;
            if (!db.isPostgres()) Sendoff.LOG.log(WARNING, "a handler's transaction ended early; a retry repeats whatever it committed");
            return false;
        }
    }

    @Override
    public void close() {
        DEPTH.set(depth);
        watchdog.stop();
    }
}
