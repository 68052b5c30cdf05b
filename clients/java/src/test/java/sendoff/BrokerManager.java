package sendoff;

import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.AbstractPlatformTransactionManager;
import org.springframework.transaction.support.DefaultTransactionStatus;

/** Stands in for KafkaTransactionManager. */
final class BrokerManager extends AbstractPlatformTransactionManager {
    private static final long serialVersionUID = 1;

    BrokerManager() {
        setTransactionSynchronization(SYNCHRONIZATION_NEVER);
    }

    @Override
    protected Object doGetTransaction() {
        return new Object();
    }

    @Override
    protected void doBegin(Object transaction, TransactionDefinition definition) {}

    @Override
    protected void doCommit(DefaultTransactionStatus status) {}

    @Override
    protected void doRollback(DefaultTransactionStatus status) {}
}
