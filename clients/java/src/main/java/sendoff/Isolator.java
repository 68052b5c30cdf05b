package sendoff;

import java.sql.SQLException;
import sendoff.Subscriber.Isolation;
import sendoff.Transactions.Work;

/**
 * Runs a worker's transactions at their isolation levels. On PostgreSQL it prefers SET TRANSACTION,
 * because pgJDBC sets the level of the session, which PgBouncer then lends to other clients.
 */
final class Isolator {
    private final Sendoff sendoff;
    private volatile boolean usesDriver;

    private static final class NeedsDriver extends RuntimeException {
        private static final long serialVersionUID = 1;
    }

    Isolator(Sendoff sendoff) {
        this.sendoff = sendoff;
    }

    /** A null level stands for the pool's own. */
    <T, E extends Exception> T atomically(Isolation level, Work<T, E> work) throws E {
        if (level == null) return sendoff.transactions.atomically(work);
        if (usesDriver) return sendoff.transactions.atomically(level, work);
        try {
            return sendoff.transactions.atomically(() -> {
                sendoff.read(db -> setByStatement(db, level));
                return work.run();
            });
        } catch (NeedsDriver error) {
            usesDriver = true;
            return sendoff.transactions.atomically(level, work);
        }
    }

    private static int setByStatement(Database db, Isolation level) throws SQLException {
        if (!db.isPostgres()) throw new NeedsDriver();
        try {
            return db.update("SET TRANSACTION ISOLATION LEVEL " + level.name().replace('_', ' '));
        } catch (SQLException error) {
            // The application begins each transaction with a query or a savepoint, so the statement came too late.
            if ("25001".equals(error.getSQLState())) throw new NeedsDriver();
            throw error;
        }
    }
}
