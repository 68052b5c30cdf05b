package sendoff.spring;

import org.springframework.orm.jpa.EntityManagerFactoryUtils;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;

/** The persistence context of the current transaction. It is a class of its own, because JPA is optional. */
final class JpaCache {
    private JpaCache() {}

    /** Detaches the entities, which must have been flushed. Returns false instead if the commit may need them. */
    static boolean clear(PlatformTransactionManager manager) {
        var entities = EntityManagerFactoryUtils.getTransactionalEntityManager(((JpaTransactionManager) manager).getEntityManagerFactory());
        if (mayHaveWorkAtCommit(entities.getDelegate())) return false;

        entities.clear();
        return true;
    }

    /** Hibernate checks optimistic locks at the commit, and skips those of detached entities. */
    private static boolean mayHaveWorkAtCommit(Object session) {
        try {
            Object actions = session.getClass().getMethod("getActionQueue").invoke(session);
            return (boolean) actions.getClass().getMethod("hasBeforeTransactionActions").invoke(actions);
        } catch (ReflectiveOperationException anotherProvider) {
            return true;
        }
    }
}
