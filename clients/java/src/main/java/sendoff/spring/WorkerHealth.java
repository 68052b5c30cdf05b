package sendoff.spring;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.util.stream.Stream;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.FactoryBean;
import org.springframework.util.ClassUtils;

/** Makes the worker's health indicator, if the application runs one. It is a proxy, because Boot 4 moved the interface. */
final class WorkerHealth implements FactoryBean<Object> {
    /** Void without Actuator. */
    static final Class<?> TYPE = Stream.of("health.contributor", "actuate.health")
        .map(place -> "org.springframework.boot." + place + ".HealthIndicator").filter(name -> ClassUtils.isPresent(name, null))
        .findFirst().<Class<?>>map(name -> ClassUtils.resolveClassName(name, null)).orElse(Void.class);
    private final BeanFactory beans;

    WorkerHealth(BeanFactory beans) {
        this.beans = beans;
    }

    @Override
    public Class<?> getObjectType() {
        return TYPE;
    }

    @Override
    public Object getObject() {
        var listeners = beans.getBean(Listeners.class);
        if (TYPE == Void.class || !listeners.willRun()) return null;
        return Proxy.newProxyInstance(TYPE.getClassLoader(), new Class<?>[] {TYPE}, (proxy, method, arguments) -> {
            if (method.isDefault()) return InvocationHandler.invokeDefault(proxy, method, arguments);
            if (method.getName().equals("equals")) return proxy == arguments[0];
            if (method.getDeclaringClass() == Object.class) return method.invoke(this);
            Object builder = method.getReturnType().getMethod(listeners.isReady() ? "up" : "down").invoke(null);
            return builder.getClass().getMethod("build").invoke(builder);
        });
    }
}
