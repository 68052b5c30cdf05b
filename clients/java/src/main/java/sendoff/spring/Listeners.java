package sendoff.spring;

import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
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
import sendoff.SendoffException;
import sendoff.Worker;

/** Subscribes the beans' listeners and schedules, and runs the worker with the application. Without any, it does nothing. */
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
        for (var found : enabledListeners()) {
            worker = beans.getBean("sendoffWorker", Worker.class);
            Object bean = beans.getBean(found.bean());
            dependOn(found.bean(), dependencies);
            dependOn("sendoffWorker", dependencies);
            try {
                new Subscriptions(worker, context).add(bean, found);
            } catch (IllegalStateException | IllegalArgumentException | SendoffException error) {
                throw new SendoffException("invalid", found.label() + " on " + found.type().getName() + "." + found.method().getName()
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
        return isEnabled() && !enabledListeners().isEmpty();
    }

    boolean isReady() {
        return worker != null && worker.isReady();
    }

    private List<DeclaredListener> enabledListeners() {
        return DeclaredListener.findAll(beans).stream().filter(found -> !found.isDisabled(settings)).toList();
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
}
