package sendoff.spring;

import static java.lang.System.Logger.Level.WARNING;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.annotation.BeanFactoryAnnotationUtils;
import org.springframework.context.ApplicationContext;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionManager;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import sendoff.Delivery;
import sendoff.Subscriber.Isolation;
import sendoff.Worker;

/** Calls a bean's method, through its proxy, with the arguments that it asks for. */
final class ListenerMethod implements Worker.Handler {
    private static final List<Integer> JOINING = List.of(TransactionDefinition.PROPAGATION_REQUIRED,
        TransactionDefinition.PROPAGATION_SUPPORTS, TransactionDefinition.PROPAGATION_MANDATORY, TransactionDefinition.PROPAGATION_NESTED);
    private final Object bean;
    private final Method invocable;
    private final ListenerArguments arguments;
    private final Isolation isolation;

    /** The method's own {@code @Transactional} overrides the subscriber's isolation level. */
    ListenerMethod(Object bean, DeclaredListener found, Method method, boolean hasTransaction, Isolation level,
            ApplicationContext context) {
        Class<?> type = found.type();
        // Each of these would let a message count as done apart from its work.
        Assert.state(method.getReturnType() == void.class, "it must return void");
        Assert.state(!AnnotatedElementUtils.hasAnnotation(method, Async.class) && !AnnotatedElementUtils.hasAnnotation(type, Async.class),
            "it must not be @Async");
        var declared = new AnnotationTransactionAttributeSource(false).getTransactionAttribute(method, type);
        Assert.state(!hasTransaction || declared == null || JOINING.contains(declared.getPropagationBehavior()),
            "its @Transactional must join the handler's transaction");
        Assert.state(!AopUtils.isCglibProxy(bean) || !Modifier.isFinal(method.getModifiers()), "it must not be final in a proxied bean");
        this.bean = bean;
        invocable = AopUtils.selectInvocableMethod(method, bean.getClass());
        ReflectionUtils.makeAccessible(invocable);
        arguments = new ListenerArguments(found, method, new Jackson(context));
        boolean joins = hasTransaction && declared != null;
        if (joins && namesAnotherManager(declared, context)) {
            joins = false;
            warn(method, "names another transaction manager, so its writes commit apart from the inbox and can be repeated");
        }
        if (joins && declared.getTimeout() > 0) warn(method, "has a timeout that is ignored; set the timeout of " + found.label());
        int own = joins ? declared.getIsolationLevel() : TransactionDefinition.ISOLATION_DEFAULT;
        isolation = isolationOf(own).orElse(level);
    }

    static Optional<Isolation> isolationOf(int jdbcLevel) {
        return Stream.of(Isolation.values()).filter(level -> level.jdbcLevel() == jdbcLevel).findFirst();
    }

    /** Null stands for the pool's level. */
    Isolation isolation() {
        return isolation;
    }

    @Override
    public void apply(Delivery delivery) throws Exception {
        // Spring does not know of a level that was set by a statement, and may refuse to let the method join.
        if (isolation != null && TransactionSynchronizationManager.isActualTransactionActive()) {
            TransactionSynchronizationManager.setCurrentTransactionIsolationLevel(isolation.jdbcLevel());
        }
        try {
            invocable.invoke(bean, arguments.from(delivery));
        } catch (InvocationTargetException error) {
            ReflectionUtils.rethrowException(error.getCause());
        }
    }

    private static boolean namesAnotherManager(TransactionAttribute declared, ApplicationContext context) {
        String name = context.getEnvironment().resolvePlaceholders(Objects.toString(declared.getQualifier(), ""));
        return !name.isEmpty() && BeanFactoryAnnotationUtils
            .qualifiedBeansOfType((ListableBeanFactory) context.getAutowireCapableBeanFactory(), TransactionManager.class, name)
            .values().stream().noneMatch(SpringTransactions::isUsedBySendoff);
    }

    private static void warn(Method method, String problem) {
        System.getLogger("sendoff").log(WARNING, "the @Transactional of " + ClassUtils.getQualifiedMethodName(method) + " " + problem);
    }
}
