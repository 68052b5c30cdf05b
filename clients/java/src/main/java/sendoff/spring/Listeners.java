package sendoff.spring;

import java.lang.reflect.Method;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.function.Consumer;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.context.SmartLifecycle;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.env.Environment;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import sendoff.SendoffException;
import sendoff.Subscriber;
import sendoff.Worker;

/** Subscribes the beans' listeners, and runs the worker with the application. Without listeners it does nothing. */
final class Listeners implements SmartInitializingSingleton, SmartLifecycle {
    /** Below the web server's, so that no request sends before the subscribers are registered. */
    private static final int PHASE = DEFAULT_PHASE - 4096;
    private static final MethodIntrospector.MetadataLookup<SendoffListener> ANNOTATED =
        method -> AnnotatedElementUtils.findMergedAnnotation(method, SendoffListener.class);
    private final ConfigurableListableBeanFactory beans;
    private final Environment settings;
    private final Duration stopWait;
    private volatile Worker worker;
    private volatile boolean isRunning;

    private record Found(String bean, Class<?> type, Method method, SendoffListener listener) {}

    Listeners(ConfigurableListableBeanFactory beans, Environment settings) {
        this.beans = beans;
        this.settings = settings;
        stopWait = DurationStyle.detectAndParse(settings.getProperty("sendoff.worker.stop-timeout", "30s"));
    }

    @Override
    public void afterSingletonsInstantiated() {
        var jackson = new Jackson(beans);
        for (Found found : find()) {
            worker = beans.getBean("sendoffWorker", Worker.class);
            Object bean = beans.getBean(found.bean);
            try {
                subscribe(bean, found, jackson);
            } catch (IllegalStateException | IllegalArgumentException | SendoffException error) {
                throw new SendoffException("invalid", "@SendoffListener on " + found.type.getName() + "." + found.method.getName()
                    + ": " + error.getMessage());
            }
        }
    }

    @Override
    public void start() {
        if (worker == null || !isEnabled()) return;
        worker.start();
        isRunning = true;
    }

    @Override
    public void stop() {
        if (worker != null) worker.stop(stopWait);
        isRunning = false;
    }

    @Override
    public boolean isRunning() {
        return isRunning;
    }

    @Override
    public int getPhase() {
        return PHASE;
    }

    boolean willRun() {
        return isEnabled() && !find().isEmpty();
    }

    boolean isReady() {
        return worker != null && worker.isReady();
    }

    private boolean isEnabled() {
        return settings.getProperty("sendoff.worker.enabled", Boolean.class, true);
    }

    /** Looks at types, so that it finds lazy beans too. */
    private List<Found> find() {
        var found = new ArrayList<Found>();
        for (String name : beans.getBeanNamesForType(Object.class)) {
            try {
                Class<?> target = ScopedProxyUtils.isScopedTarget(name) ? null : targetClass(name);
                if (target == null || target.getName().startsWith("org.springframework.")) continue;
                Class<?> type = ClassUtils.getUserClass(target);
                MethodIntrospector.selectMethods(type, ANNOTATED)
                    .forEach((method, listener) -> found.add(new Found(name, type, method, listener)));
            } catch (RuntimeException | LinkageError error) {
                // As for @EventListener: a library's bean may mention classes that are not there.
                System.getLogger("sendoff").log(System.Logger.Level.DEBUG, "cannot look for listeners in the bean " + name, error);
            }
        }
        return found;
    }

    /** Spring records the target's class only for the proxies that it makes itself. */
    private Class<?> targetClass(String name) {
        Object made = beans.getSingleton(name);
        return AopUtils.isAopProxy(made) ? AopProxyUtils.ultimateTargetClass(made) : AutoProxyUtils.determineTargetClass(beans, name);
    }

    private void subscribe(Object bean, Found found, Jackson jackson) {
        SendoffListener given = found.listener;
        Subscriber subscriber = worker.subscribe(settings.resolveRequiredPlaceholders(given.name()),
            Arrays.stream(given.topics()).map(settings::resolveRequiredPlaceholders).toList(),
            new ListenerMethod(bean, found.type, found.method, given.transaction(), jackson));
        if (!given.transaction()) subscriber.withoutTransaction();
        if (given.concurrency() != 0) subscriber.concurrency(given.concurrency());
        if (given.attemptsMax() != 0) subscriber.attemptsMax(given.attemptsMax());
        if (given.batchMax() != 0) subscriber.batchMax(given.batchMax());
        duration(given.timeout(), subscriber::timeout);
        duration(given.backoffFirst(), subscriber::backoffFirst);
        duration(given.backoffMax(), subscriber::backoffMax);
        if (given.onGiveUp().isEmpty()) return;
        Method[] named = ReflectionUtils.getUniqueDeclaredMethods(found.type, each -> each.getName().equals(given.onGiveUp()));
        Assert.state(named.length == 1, "onGiveUp must name exactly one method of the bean");
        subscriber.onGiveUp(new ListenerMethod(bean, found.type, named[0], true, jackson));
    }

    private void duration(String text, Consumer<Duration> option) {
        if (!text.isEmpty()) option.accept(DurationStyle.detectAndParse(settings.resolveRequiredPlaceholders(text)));
    }
}
