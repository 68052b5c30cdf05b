package sendoff.spring;

import java.lang.reflect.Method;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashSet;
import java.util.Set;
import java.util.function.Consumer;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.EventListener;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.core.env.Environment;
import org.springframework.util.Assert;
import org.springframework.util.ReflectionUtils;
import sendoff.SendoffException;
import sendoff.Subscriber;
import sendoff.Worker;

/** Subscribes the beans' listeners, and runs the worker with the application. Without listeners it does nothing. */
final class Listeners implements SmartInitializingSingleton, SmartLifecycle {
    private static final String NAME = "sendoffListeners";
    /** Below the web server's, so that no request sends before the subscribers are registered. */
    private static final int PHASE = DEFAULT_PHASE - 4096;
    private final ConfigurableApplicationContext context;
    private final ConfigurableListableBeanFactory beans;
    private final Environment settings;
    private final Duration stopWait;
    private volatile Worker worker;
    private volatile boolean isRunning;
    private volatile boolean awaitsReadyEvent;

    Listeners(ConfigurableApplicationContext context) {
        this.context = context;
        beans = context.getBeanFactory();
        settings = context.getEnvironment();
        awaitsReadyEvent = settings.getProperty("sendoff.worker.start-when-ready", Boolean.class, false);
        stopWait = DurationStyle.detectAndParse(settings.getProperty("sendoff.worker.stop-timeout", "30s"));
    }

    @Override
    public void afterSingletonsInstantiated() {
        var dependencies = new HashSet<>(Set.of(NAME));
        for (var found : DeclaredListener.findAll(beans)) {
            worker = beans.getBean("sendoffWorker", Worker.class);
            Object bean = beans.getBean(found.bean());
            dependOn(found.bean(), dependencies);
            dependOn("sendoffWorker", dependencies);
            try {
                subscribe(bean, found);
            } catch (IllegalStateException | IllegalArgumentException | SendoffException error) {
                throw new SendoffException("invalid", "@SendoffListener on " + found.type().getName() + "." + found.method().getName()
                    + ": " + error.getMessage());
            }
        }
    }

    @Override
    public void start() {
        if (worker == null || !isEnabled() || awaitsReadyEvent) return;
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

    @EventListener
    void onReady(ApplicationReadyEvent event) {
        if (event.getApplicationContext() != context || !awaitsReadyEvent) return;
        awaitsReadyEvent = false;
        start();
    }

    /** A listener may use beans that it does not inject, such as the executor of {@code @Async}. Some stop at this event. */
    @EventListener
    @Order(Ordered.HIGHEST_PRECEDENCE)
    void onClose(ContextClosedEvent event) {
        if (event.getApplicationContext() == context) stop();
    }

    boolean willRun() {
        return isEnabled() && !DeclaredListener.findAll(beans).isEmpty();
    }

    boolean isReady() {
        return worker != null && worker.isReady();
    }

    private boolean isEnabled() {
        return settings.getProperty("sendoff.worker.enabled", Boolean.class, true);
    }

    /** Spring starts a lifecycle bean after its dependencies and stops it before them, but follows only direct dependencies. */
    private void dependOn(String name, Set<String> visited) {
        if (!visited.add(name)) return;
        beans.registerDependentBean(name, NAME);
        for (String dependency : beans.getDependenciesForBean(name)) dependOn(dependency, visited);
    }

    private void subscribe(Object bean, DeclaredListener found) {
        SendoffListener given = found.options();
        var level = ListenerMethod.isolationOf(given.isolation().value()).orElse(null);
        var handler = new ListenerMethod(bean, found.type(), found.method(), given.transaction(), level, context);
        Subscriber subscriber = worker.subscribe(settings.resolveRequiredPlaceholders(given.name()),
            Arrays.stream(given.topics()).map(settings::resolveRequiredPlaceholders).toList(), handler).isolation(handler.isolation());
        if (!given.transaction()) subscriber.withoutTransaction();
        if (given.concurrency() != 0) subscriber.concurrency(given.concurrency());
        if (given.attemptsMax() != 0) subscriber.attemptsMax(given.attemptsMax());
        if (given.batchMax() != 0) subscriber.batchMax(given.batchMax());
        duration(given.timeout(), subscriber::timeout);
        duration(given.backoffFirst(), subscriber::backoffFirst);
        duration(given.backoffMax(), subscriber::backoffMax);
        if (given.onGiveUp().isEmpty()) return;
        Method[] named = ReflectionUtils.getUniqueDeclaredMethods(found.type(), each -> each.getName().equals(given.onGiveUp()));
        Assert.state(named.length == 1, "onGiveUp must name exactly one method of the bean");
        var giveUp = new ListenerMethod(bean, found.type(), named[0], true, handler.isolation(), context);
        subscriber.onGiveUp(giveUp, giveUp.isolation());
    }

    private void duration(String text, Consumer<Duration> option) {
        if (!text.isEmpty()) option.accept(DurationStyle.detectAndParse(settings.resolveRequiredPlaceholders(text)));
    }
}
