package sendoff;

import static java.lang.System.Logger.Level.ERROR;

import jakarta.transaction.Status;
import jakarta.transaction.Synchronization;
import jakarta.transaction.Transaction;
import jakarta.transaction.TransactionManager;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Objects;
import java.util.stream.Stream;
import javax.sql.DataSource;

/**
 * Joins the transactions of a JTA manager, such as that of Quarkus. The data source must enlist its connections in them.
 *
 * <p>A worker begins a JTA transaction for each message, in which the handler's writes, its sends and the inbox row commit
 * together. The handler's {@code @Transactional} methods join that transaction, unless they use {@code REQUIRES_NEW}. Any exception
 * rolls back, even a checked one.
 *
 * <ul>
 * <li>The pool must give a transaction the same session each time, as Agroal does. Atomikos does not, so {@code JtaTransactions}
 *     refuses it. Make such handlers idempotent.
 * <li>You can send in any JTA transaction. Each send first calls the constructor's third argument, which flushes JPA.
 * <li>The subscriber's {@code timeout} replaces the transaction manager's.
 * <li>Each message has its own transaction, even with {@code batchMax}.
 * <li>With Spring's {@code JtaTransactionManager}, declare such a {@code Sendoff} bean yourself, and make each listener
 *     {@code @Transactional}. Leave out the third argument, and flush JPA before you send.
 * </ul>
 *
 * <p>The client is tested with Quarkus 3.33 on the JVM, and with its Narayana and Agroal.
 */
public final class JtaTransactions implements Transactions {
    private static final int MANAGERS_TIMEOUT = 0;
    private final TransactionManager manager;
    private final DataSource dataSource;
    private final Runnable flush;
    private final ThreadLocal<Owned> owned = new ThreadLocal<>();
    private final ThreadLocal<Integer> statementSecondsMax = ThreadLocal.withInitial(() -> 0);
    private volatile boolean isKnownToEnlist;

    /** For an application without JPA. */
    public JtaTransactions(TransactionManager manager, DataSource dataSource) {
        this(manager, dataSource, () -> {});
    }

    /** The last argument writes the ORM's pending changes in the current transaction, as {@code entityManager::flush} does. */
    public JtaTransactions(TransactionManager manager, DataSource dataSource, Runnable flush) {
        this.manager = Objects.requireNonNull(manager, "manager");
        this.dataSource = Objects.requireNonNull(dataSource, "dataSource");
        this.flush = Objects.requireNonNull(flush, "flush");
    }

    @Override
    public <T> T read(Call<Connection, T> call) throws SQLException {
        Owned own = currentOwn();
        try {
            if (own != null) return call.on(own.connection);
            try (var connection = dataSource.getConnection()) {
                return call.on(connection);
            }
        } catch (SQLException error) {
            // If the caller catches this, the commit must fail: PostgreSQL would drop their writes, and MySQL the message.
            markRollbackOnly(error);
            throw error;
        }
    }

    @Override
    public <T> T write(Call<Connection, T> call) throws SQLException {
        requireActive();

        // JPA defers its updates. Their row locks must come first, or a key's messages could overtake each other.
        flush.run();

        return read(connection -> {
            if (!isKnownToEnlist) requireEnlisted(connection);
            return call.on(connection);
        });
    }

    @Override
    public <T, E extends Exception> T atomically(Work<T, E> work) throws E {
        if (!isOpen()) return inNewTransaction(work);

        try {
            return work.run();
        } catch (Throwable error) {
            markRollbackOnly(error);
            throw error;
        }
    }

    /** Not through the driver, whose level would silently miss an XA transaction, which has already begun. */
    @Override
    public <T, E extends Exception> T atomically(Subscriber.Isolation level, Work<T, E> work) throws E {
        String sql = "SET TRANSACTION ISOLATION LEVEL " + level.name().replace('_', ' ');
        return inNewTransaction(() -> {
            Database.unchecked(() -> read(connection -> database(connection).update(sql)));
            return work.run();
        });
    }

    @Override
    public <T, E extends Exception> T separately(Work<T, E> write, int secondsMax) throws E {
        int status = status();
        Check.that(status == Status.STATUS_NO_TRANSACTION || status == Status.STATUS_COMMITTED || status == Status.STATUS_ROLLEDBACK,
            "sendInOwnTransaction cannot run inside a transaction; call it afterwards, or use send");

        // While its observers run, a finished transaction is still the thread's.
        Transaction finished = unchecked(manager::suspend);
        statementSecondsMax.set(secondsMax);
        try {
            return inNewTransaction(write);
        } finally {
            statementSecondsMax.remove();
            if (finished != null) run(() -> manager.resume(finished));
        }
    }

    /** Interposed callbacks run after all others, so no check before the commit can see an error that one of them swallows. */
    @Override
    public void confirmCommit(Call<Connection, Boolean> hasCommitted) {
        Owned own = currentOwn();
        if (own != null && own.hasCommitted == null) own.hasCommitted = hasCommitted;
    }

    /** JTA does not show what a message has left in the transaction, such as entities, scoped beans and observers. */
    @Override
    public boolean resetForNextMessage() {
        return false;
    }

    /** JTA does not show whether the caller's {@code @Transactional} rolls back after a checked exception. By default it commits. */
    @Override
    public void requireRollbackOnException() {
        Check.that(currentOwn() != null, "under JTA, a checked exception could commit the admission and lose the message; use handle");
    }

    @Override
    public int secondsLeft() {
        return statementSecondsMax.get();
    }

    @Override
    public DataSource dataSource() {
        return dataSource;
    }

    @Override
    public boolean isOpen() {
        return status() != Status.STATUS_NO_TRANSACTION;
    }

    @Override
    public Object activeTransaction() {
        return status() == Status.STATUS_ACTIVE ? unchecked(manager::getTransaction) : null;
    }

    /** Null unless this class began the thread's transaction. REQUIRES_NEW may have suspended such a one. */
    private Owned currentOwn() {
        Owned own = owned.get();
        return own != null && own.transaction.equals(unchecked(manager::getTransaction)) ? own : null;
    }

    private <T, E extends Exception> T inNewTransaction(Work<T, E> work) throws E {
        Owned outer = owned.get();
        begin();

        Owned own;
        T result;
        try {
            own = new Owned(unchecked(manager::getTransaction), Database.unchecked(dataSource::getConnection));
            owned.set(own);
            result = own.run(work);
        } catch (Throwable error) {
            rollBack(error);
            throw error;
        } finally {
            if (outer == null) owned.remove();
            else owned.set(outer);
        }

        commit(own);
        return result;
    }

    /** A subscriber's timeout replaces the manager's. Its rollback returns a hung handler's connection to the pool. */
    private void begin() {
        int seconds = Attempt.transactionSecondsMax();
        if (seconds == 0) {
            run(manager::begin);
            return;
        }

        run(() -> manager.setTransactionTimeout(seconds));
        try {
            run(manager::begin);
        } finally {
            run(() -> manager.setTransactionTimeout(MANAGERS_TIMEOUT));
        }
    }

    private void commit(Owned own) {
        try {
            manager.commit();
        } catch (Exception error) {
            if (!own.isCommitted) throw translated(error);
            Sendoff.LOG.log(ERROR, "a callback failed after the commit, and will not be retried", error);
        } finally {
            PoolTransactions.release(own.connection);
        }

        if (own.hasCommitted != null && !Database.unchecked(() -> read(own.hasCommitted))) {
            throw new SendoffException("no_transaction", "the database rolled the transaction back; a callback swallowed its error");
        }
    }

    private void rollBack(Throwable reason) {
        try {
            if (isOpen()) manager.rollback();
        } catch (Exception second) {
            reason.addSuppressed(second);
        }
    }

    private void markRollbackOnly(Throwable reason) {
        try {
            if (status() == Status.STATUS_ACTIVE) manager.setRollbackOnly();
        } catch (Exception second) {
            reason.addSuppressed(second);
        }
    }

    private void requireActive() {
        int status = status();
        if (status == Status.STATUS_ACTIVE) return;

        boolean hasFailed = status == Status.STATUS_MARKED_ROLLBACK || status == Status.STATUS_ROLLING_BACK
            || status == Status.STATUS_ROLLEDBACK;
        throw new SendoffException("no_transaction", hasFailed ? "the JTA transaction is rollback-only, or has been rolled back"
            : "there is no active JTA transaction; add @Transactional, or to send alone, use sendInOwnTransaction");
    }

    /** Otherwise the manager's commit would succeed without Sendoff's writes, or without the application's. */
    private void requireEnlisted(Connection connection) throws SQLException {
        String advice = "the data source does not take part in JTA transactions with one session each; pass one that the transaction"
            + " manager enlists and that shares that session, as Agroal does and Atomikos does not";
        Check.that(!connection.getAutoCommit(), advice);
        try (var second = dataSource.getConnection()) {
            Check.that(sessionId(connection) == sessionId(second), advice);
        }

        isKnownToEnlist = true;
    }

    private long sessionId(Connection connection) throws SQLException {
        Database db = database(connection);
        return db.query(db.isPostgres() ? "SELECT pg_backend_pid()" : "SELECT CONNECTION_ID()", row -> row.getLong(1)).get(0);
    }

    private Database database(Connection connection) throws SQLException {
        return Database.of(this, connection, "sendoff");
    }

    private int status() {
        return unchecked(manager::getStatus);
    }

    private static void run(Worker.Step step) {
        unchecked(() -> {
            step.run();
            return null;
        });
    }

    private static <T> T unchecked(Work<T, Exception> work) {
        try {
            return work.run();
        } catch (Exception error) {
            throw translated(error);
        }
    }

    /** Narayana reports the database's refusal of a commit as the cause of a suppressed exception. */
    private static SendoffException translated(Exception error) {
        var refusal = Stream.of(error.getSuppressed()).map(Throwable::getCause).filter(SQLException.class::isInstance).findFirst();
        if (refusal.isPresent()) return SendoffException.of((SQLException) refusal.get());

        var failure = new SendoffException("no_transaction", "the JTA transaction failed");
        failure.initCause(error);
        return failure;
    }

    /** A transaction that this class began. Its connection stays open, so that a worker can lend it out and end it at a timeout. */
    private final class Owned implements Synchronization {
        private final Transaction transaction;
        private final Connection connection;
        private Call<Connection, Boolean> hasCommitted;
        private volatile boolean isCommitted;

        Owned(Transaction transaction, Connection connection) {
            this.transaction = transaction;
            this.connection = connection;
        }

        <T, E extends Exception> T run(Work<T, E> work) throws E {
            try {
                T result = work.run();
                requireActive();

                // Registered last, so that it follows the application's callbacks.
                JtaTransactions.run(() -> transaction.registerSynchronization(this));
                return result;
            } catch (Throwable error) {
                PoolTransactions.release(connection);
                throw error;
            }
        }

        /** If a callback swallowed an error, PostgreSQL would turn the commit into a rollback, and pgJDBC report success. */
        @Override
        public void beforeCompletion() {
            try (var statement = connection.createStatement()) {
                statement.execute("SELECT 1");
            } catch (SQLException error) {
                throw SendoffException.of(error);
            } finally {
                PoolTransactions.release(connection); // Pools warn of connections that are open at the commit.
            }
        }

        @Override
        public void afterCompletion(int status) {
            isCommitted = status == Status.STATUS_COMMITTED;
        }
    }
}
