package sendoff.spring;

import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;
import sendoff.SendoffException;
import sendoff.Transactions;

/** Joins the transactions of one JDBC or JPA transaction manager. Create it once, before any of them begins. */
public final class SpringTransactions implements Transactions {
    private final PlatformTransactionManager manager;
    private final DataSource dataSource;

    public SpringTransactions(PlatformTransactionManager manager) {
        this.manager = manager;
        dataSource = dataSourceOf(manager);
        if (dataSource == null) {
            throw new SendoffException("invalid", "Sendoff needs a JDBC or JPA transaction manager, not " + manager.getClass().getName());
        }
        ((ConfigurableTransactionManager) manager).addListener(new TransactionExecutionListener() {
            @Override
            public void afterBegin(TransactionExecution transaction, Throwable failure) {
                if (failure == null && transaction.isNewTransaction() && !transaction.isReadOnly()
                        && TransactionSynchronizationManager.isSynchronizationActive()
                        && TransactionSynchronizationManager.hasResource(dataSource)) {
                    TransactionSynchronizationManager.registerSynchronization(new Writable());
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
            if (isWritable()) rollBack(join());
            throw error;
        } finally {
            DataSourceUtils.releaseConnection(connection, dataSource);
        }
    }

    @Override
    public <T> T write(Call<Connection, T> call) throws SQLException {
        if (!isWritable()) {
            throw new SendoffException("no_transaction", "the innermost transaction must be open, read-write and on Sendoff's database;"
                + " add @Transactional, use a plain @EventListener for events,"
                + " or move this call out of another manager's nested transaction, such as Kafka's");
        }
        // JPA defers its updates. Their row locks must come first, or a key's messages could overtake each other.
        TransactionStatus joined = join();
        joined.flush();
        manager.commit(joined);
        return read(call);
    }

    @Override
    public <T, E extends Exception> T atomically(Work<T, E> work) throws E {
        TransactionStatus transaction = join();
        T result;
        try {
            result = work.run();
        } catch (Throwable error) {
            try {
                rollBack(transaction);
            } catch (RuntimeException second) {
                error.addSuppressed(second);
            }
            throw error;
        }
        manager.commit(transaction);
        return result;
    }

    @Override
    public void requireRollbackOnException() {
        if (Annotation.commitsOnCheckedException()) {
            throw new SendoffException("invalid", "a checked exception would commit the admission and lose the message;"
                + " use handle, or @Transactional(rollbackFor = Exception.class)");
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

    private boolean isWritable() {
        return TransactionSynchronizationManager.isSynchronizationActive() && TransactionSynchronizationManager.getSynchronizations()
            .stream().anyMatch(each -> each instanceof Writable mark && mark.owner == manager && mark.isOpen);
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
        private boolean isOpen = true;

        @Override
        public void beforeCompletion() {
            isOpen = false;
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
