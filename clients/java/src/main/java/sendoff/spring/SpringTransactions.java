package sendoff.spring;

import static java.lang.System.Logger.Level.ERROR;
import static java.lang.System.Logger.Level.WARNING;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.WeakHashMap;
import javax.sql.DataSource;
import org.springframework.dao.CannotAcquireLockException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.DefaultTransactionDefinition;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;
import sendoff.SendoffException;
import sendoff.Subscriber;
import sendoff.Transactions;

/** Joins the transactions of one JDBC or JPA transaction manager. Create it once, before any of them begins. */
public final class SpringTransactions implements Transactions {
    private static final System.Logger LOG = System.getLogger("sendoff");
    private static final int MARIADB_RECORD_CHANGED = 1020;
    /** Bound while {@code sendInOwnTransaction} reuses a finished transaction's connection. */
    private static final ScopedValue<Boolean> COMMITS_ALONE = ScopedValue.newInstance();
    private final PlatformTransactionManager manager;
    private final DataSource dataSource;
    /** While its listeners run, Spring still presents a finished transaction as active, and lets others join it. */
    private final Set<ConnectionHolder> finished = Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

    public SpringTransactions(PlatformTransactionManager manager) {
        this.manager = manager;
        dataSource = dataSourceOf(manager);
        if (dataSource == null) {
            throw new SendoffException("invalid", "Sendoff needs a JDBC or JPA transaction manager, not " + manager.getClass().getName());
        }
        ((ConfigurableTransactionManager) manager).addListener(new TransactionExecutionListener() {
            @Override
            public void afterBegin(TransactionExecution transaction, Throwable failure) {
                if (transaction.isNewTransaction()) finished.remove(holder());
                if (failure == null && transaction.isNewTransaction() && !transaction.isReadOnly()
                        && TransactionSynchronizationManager.isSynchronizationActive()
                        && TransactionSynchronizationManager.hasResource(dataSource)) {
                    TransactionSynchronizationManager.registerSynchronization(new Writable(transaction));
                }
            }
        });
    }

    @Override
    public <T> T read(Call<Connection, T> call) throws SQLException {
        Connection connection = DataSourceUtils.doGetConnection(dataSource);
        try {
            return call.on(connection);
        } catch (SQLException error) {
            // If the caller catches this, the commit must fail: PostgreSQL would drop their writes, and MySQL the message.
            if (writable() != null) rollBack(join());
            throw error;
        } finally {
            DataSourceUtils.releaseConnection(connection, dataSource);
        }
    }

    @Override
    public <T> T write(Call<Connection, T> call) throws SQLException {
        if (COMMITS_ALONE.isBound()) return commitAlone(holder().getConnection(), call);
        if (isAfterCompletion()) {
            throw new SendoffException("no_transaction", "the transaction has already ended, as in an AFTER_COMMIT listener, so a crash"
                + " could lose this write; use a plain @EventListener, or to send alone, use sendInOwnTransaction");
        }
        requireWritable();
        // JPA defers its updates. Their row locks must come first, or a key's messages could overtake each other.
        TransactionStatus joined = join();
        joined.flush();
        manager.commit(joined);
        return read(call);
    }

    @Override
    public <T, E extends Exception> T atomically(Work<T, E> work) throws E {
        int propagation = isAfterCompletion() ? TransactionDefinition.PROPAGATION_REQUIRES_NEW : TransactionDefinition.PROPAGATION_REQUIRED;
        return run(new DefaultTransactionDefinition(propagation), work);
    }

    @Override
    public <T, E extends Exception> T atomically(Subscriber.Isolation level, Work<T, E> work) throws E {
        var definition = new DefaultTransactionDefinition(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
        definition.setIsolationLevel(level.jdbcLevel());
        return run(definition, work);
    }

    @Override
    public <T, E extends Exception> T separately(Work<T, E> write, int secondsMax) throws E {
        // Callers that each hold a connection and wait for a second one can exhaust the pool.
        if (finished.contains(holder())) return ScopedValue.where(COMMITS_ALONE, true).call(write::run);
        if (isOpen() && holder() != null && !isAfterCompletion()) {
            throw new SendoffException("invalid",
                "sendInOwnTransaction cannot run inside a transaction; call it afterwards, or use send in a read-write transaction");
        }
        var definition = new DefaultTransactionDefinition(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
        definition.setTimeout(secondsMax);
        return run(definition, write);
    }

    @Override
    public boolean afterCommit(Call<Connection, ?> cleanup) {
        requireWritable().cleanups.add(cleanup);
        return true;
    }

    private <T, E extends Exception> T run(TransactionDefinition definition, Work<T, E> work) throws E {
        TransactionStatus transaction = manager.getTransaction(definition);
        Writable mark;
        T result;
        try {
            mark = requireWritable();
            boolean wasRollbackOnly = mark.outermost.isRollbackOnly();
            var others = OtherTransaction.findAll(holder());
            result = work.run();
            others.forEach(OtherTransaction::requireNoWrites);
            // If the outermost transaction is the caller's, Spring may roll it back without an exception.
            if (!wasRollbackOnly && mark.outermost.isRollbackOnly()) {
                throw new UnexpectedRollbackException("the handler marked its transaction as rollback-only");
            }
            if (hasCallbacks()) {
                TransactionSynchronizationManager.registerSynchronization(new AbortCheck(dataSource));
            }
        } catch (Throwable error) {
            try {
                rollBack(transaction);
            } catch (RuntimeException second) {
                error.addSuppressed(second);
            }
            throw error;
        }
        try {
            manager.commit(transaction);
        } catch (RuntimeException error) {
            if (!mark.isCommitted) throw error;
            LOG.log(ERROR, "the message was applied, but a callback failed after the commit and will not be retried", error);
        }
        return result;
    }

    @Override
    public boolean resetForNextMessage() {
        // A commit callback needs its message's entities, and the next message must see its writes.
        if (hasCallbacks()) return false;
        return manager instanceof DataSourceTransactionManager || JpaCache.clear(manager);
    }

    /** Does not count {@link Writable}. */
    private static boolean hasCallbacks() {
        return TransactionSynchronizationManager.getSynchronizations().size() > 1;
    }

    @Override
    public void requireRollbackOnException() {
        if (Annotation.commitsOnCheckedException()) {
            throw new SendoffException("invalid", "a checked exception would commit the admission and lose the message;"
                + " use handle, or @Transactional(rollbackFor = Exception.class)");
        }
        requireWritable(); // Unlike a message, an admission must never commit alone.
    }

    @Override
    public int secondsLeft() {
        ConnectionHolder holder = holder();
        return holder != null && holder.hasTimeout() && !finished.contains(holder) ? holder.getTimeToLiveInSeconds() : 0;
    }

    @Override
    public DataSource dataSource() {
        return dataSource;
    }

    @Override
    public boolean isOpen() {
        return TransactionSynchronizationManager.isActualTransactionActive();
    }

    @Override
    public RuntimeException translate(SendoffException error) {
        boolean isConflict = error.getCause() instanceof SQLException cause
            && (String.valueOf(cause.getSQLState()).matches("40001|40P01") || cause.getErrorCode() == MARIADB_RECORD_CHANGED);
        return isConflict ? new CannotAcquireLockException(error.getMessage(), error) : error;
    }

    private static <T> T commitAlone(Connection connection, Call<Connection, T> call) throws SQLException {
        boolean wasAutoCommit = connection.getAutoCommit();
        connection.setAutoCommit(false);
        try {
            T result = call.on(connection);
            connection.commit();
            return result;
        } catch (SQLException error) {
            connection.rollback();
            throw error;
        } finally {
            connection.setAutoCommit(wasAutoCommit);
        }
    }

    /** Inside a transaction, committing the result does nothing, and rolling it back marks the transaction rollback-only. */
    private TransactionStatus join() {
        return manager.getTransaction(TransactionDefinition.withDefaults());
    }

    private void rollBack(TransactionStatus transaction) {
        transaction.setRollbackOnly(); // Needed if globalRollbackOnParticipationFailure is off.
        manager.rollback(transaction);
    }

    private ConnectionHolder holder() {
        return (ConnectionHolder) TransactionSynchronizationManager.getResource(dataSource);
    }

    /** The second condition finds the listeners of read-only transactions, and of other managers. */
    private boolean isAfterCompletion() {
        return finished.contains(holder()) || TransactionSynchronizationManager.isActualTransactionActive()
            && !TransactionSynchronizationManager.isSynchronizationActive();
    }

    private Writable writable() {
        if (!TransactionSynchronizationManager.isSynchronizationActive()) return null;
        for (var each : TransactionSynchronizationManager.getSynchronizations()) {
            if (each instanceof Writable mark && mark.owner == manager && mark.isOpen) return mark;
        }
        return null;
    }

    private Writable requireWritable() {
        Writable mark = writable();
        if (mark != null) return mark;
        throw new SendoffException("no_transaction", "the innermost transaction must be open, read-write and on Sendoff's database;"
            + " add @Transactional, use a plain @EventListener for events,"
            + " or move this call out of another manager's nested transaction, such as Kafka's; to send alone, use sendInOwnTransaction");
    }

    /** Recognizes the listener that the constructor adds. */
    static boolean isUsedBySendoff(TransactionManager manager) {
        return manager instanceof ConfigurableTransactionManager configurable && configurable.getTransactionExecutionListeners().stream()
            .anyMatch(listener -> listener.getClass().getEnclosingClass() == SpringTransactions.class);
    }

    /** Returns null unless it is a JDBC or JPA manager. */
    static DataSource dataSourceOf(PlatformTransactionManager manager) {
        if (manager instanceof DataSourceTransactionManager jdbc) return jdbc.getDataSource();
        boolean hasJpa = ClassUtils.isPresent("org.springframework.orm.jpa.JpaTransactionManager", null);
        return hasJpa && manager instanceof JpaTransactionManager jpa ? jpa.getDataSource() : null;
    }

    /** Spring's isActualTransactionActive() is also true for another database's transaction, and after the commit. */
    private final class Writable implements TransactionSynchronization {
        private final PlatformTransactionManager owner = manager;
        private final ConnectionHolder connection = holder();
        private final TransactionExecution outermost;
        private final List<Call<Connection, ?>> cleanups = new ArrayList<>();
        private boolean isOpen = true;
        private boolean isCommitted;

        Writable(TransactionExecution outermost) {
            this.outermost = outermost;
        }

        @Override
        public int getOrder() {
            return HIGHEST_PRECEDENCE;
        }

        @Override
        public void beforeCompletion() {
            isOpen = false;
        }

        @Override
        public void afterCommit() {
            isCommitted = true;
            finished.add(connection);
            try {
                for (var cleanup : cleanups) commitAlone(connection.getConnection(), cleanup);
            } catch (SQLException | RuntimeException error) {
                LOG.log(WARNING, "a cleanup failed after the commit", error);
            }
        }

        @Override
        public void afterCompletion(int status) {
            if (status == STATUS_ROLLED_BACK) finished.add(connection);
        }
    }

    /** If an earlier callback swallowed an error, PostgreSQL would turn the commit into a rollback, and pgJDBC report success. */
    private record AbortCheck(DataSource dataSource) implements TransactionSynchronization {
        @Override
        public void beforeCommit(boolean isReadOnly) {
            new JdbcTemplate(dataSource).execute("SELECT 1");
        }
    }

    /** Spring shows the innermost {@code @Transactional} only to subclasses. */
    private abstract static class Annotation extends TransactionAspectSupport {
        static boolean commitsOnCheckedException() {
            var current = currentTransactionInfo();
            return current != null && current.hasTransaction() && !current.getTransactionAttribute().rollbackOn(new Exception());
        }
    }
}
