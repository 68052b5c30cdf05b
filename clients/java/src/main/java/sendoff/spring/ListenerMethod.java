package sendoff.spring;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Function;
import org.springframework.aop.support.AopUtils;
import org.springframework.core.GenericTypeResolver;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.util.Assert;
import org.springframework.util.ReflectionUtils;
import sendoff.Delivery;
import sendoff.Message;
import sendoff.Worker;

/** Calls a bean's method, through its proxy, with the arguments that it asks for. */
final class ListenerMethod implements Worker.Handler {
    private static final List<Integer> JOINING = List.of(TransactionDefinition.PROPAGATION_REQUIRED,
        TransactionDefinition.PROPAGATION_SUPPORTS, TransactionDefinition.PROPAGATION_MANDATORY, TransactionDefinition.PROPAGATION_NESTED);
    private final Object bean;
    private final Method invocable;
    private final List<Function<Delivery, Object>> arguments = new ArrayList<>();

    ListenerMethod(Object bean, Class<?> type, Method method, boolean hasTransaction, Jackson jackson) {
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
        int bodies = 0;
        for (Type parameter : method.getGenericParameterTypes()) {
            if (parameter != Delivery.class && parameter != Message.class) bodies++;
            arguments.add(argument(GenericTypeResolver.resolveType(parameter, type), jackson));
        }
        Assert.state(bodies <= 1, "it can take only one body, beside a Delivery and a Message");
    }

    @Override
    public void apply(Delivery delivery) throws Exception {
        try {
            invocable.invoke(bean, arguments.stream().map(argument -> argument.apply(delivery)).toArray());
        } catch (InvocationTargetException error) {
            ReflectionUtils.rethrowException(error.getCause());
        }
    }

    private static Function<Delivery, Object> argument(Type type, Jackson jackson) {
        if (type == Delivery.class) return delivery -> delivery;
        if (type == Message.class) return Delivery::message;
        if (type == byte[].class) return delivery -> delivery.message().body();
        if (type == String.class) return delivery -> delivery.message().text();
        return jackson.reader(type).compose(delivery -> delivery.message().body());
    }
}
