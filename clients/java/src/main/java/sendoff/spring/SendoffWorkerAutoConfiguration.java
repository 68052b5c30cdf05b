package sendoff.spring;

import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.FactoryBean;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.BeanFactoryPostProcessor;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.sql.init.dependency.DependsOnDatabaseInitialization;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.env.Environment;
import sendoff.Sendoff;
import sendoff.Worker;

/**
 * Runs the methods that have {@link SendoffListener} or {@link SendoffSchedule}. Test slices leave this out.
 *
 * <p>The worker starts after your migrations and before the web server. If listeners need the work of an {@code ApplicationRunner},
 * set {@code sendoff.worker.start-when-ready=true}. A new subscriber is then registered after the web server has started. At shutdown,
 * the worker waits for running listeners before other beans stop.
 *
 * <p>The health indicator {@code sendoffWorker} is up while the relay has registered the listeners and can use the database. The
 * relay's log goes to the logger {@code sendoff}.
 */
@AutoConfiguration(after = SendoffAutoConfiguration.class)
public class SendoffWorkerAutoConfiguration {
    /** It is lazy and has no condition, so that a listener without a Sendoff bean fails the start, and nothing else does. */
    @Bean
    @Lazy
    @DependsOnDatabaseInitialization
    Worker sendoffWorker(Sendoff sendoff, Environment settings, ObjectProvider<Worker.Around> wrappers, BeanFactory beans) {
        var worker = configuredWorker(sendoff, settings);
        if (SendoffAutoConfiguration.hasTracing()) worker.tracer(new Tracing(beans));
        wrappers.orderedStream().forEach(worker::around);
        beans.getBeanProvider(Worker.AroundTransaction.class).orderedStream().forEach(worker::aroundTransaction);
        return worker;
    }

    static Worker configuredWorker(Sendoff sendoff, Environment settings) {
        var worker = new Worker(sendoff).store(settings.getProperty("sendoff.worker.store")).to(settings.getProperty("sendoff.worker.to"))
            .listen(settings.getProperty("sendoff.worker.listen")).config(settings.getProperty("sendoff.worker.config"))
            .binary(settings.getProperty("sendoff.worker.binary"));
        Integer concurrency = settings.getProperty("sendoff.worker.concurrency", Integer.class);
        if (concurrency != null) worker.concurrency(concurrency);
        return worker;
    }

    @Bean
    Listeners sendoffListeners(ConfigurableApplicationContext context) {
        return new Listeners(context);
    }

    @Bean
    @ConditionalOnProperty(name = "management.health.sendoff.enabled", matchIfMissing = true)
    static WorkerHealth sendoffWorkerHealthIndicator(BeanFactory beans) {
        return new WorkerHealth(beans);
    }

    /** Spring Modulith needs each bean's type while that bean is being made, when Spring cannot ask its factory. */
    @Bean
    @ConditionalOnProperty(name = "management.health.sendoff.enabled", matchIfMissing = true)
    static BeanFactoryPostProcessor sendoffWorkerHealthType() {
        return beans -> beans.getBeanDefinition("sendoffWorkerHealthIndicator")
            .setAttribute(FactoryBean.OBJECT_TYPE_ATTRIBUTE, WorkerHealth.TYPE);
    }
}
