package sendoff.spring;

import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.env.Environment;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.jta.JtaTransactionManager;
import org.springframework.util.ClassUtils;
import sendoff.Sendoff;
import sendoff.SendoffException;
import sendoff.Webhooks;

/**
 * Provides {@link Sendoff} for the only or primary JDBC or JPA transaction manager, and {@link Webhooks} if there are secrets.
 *
 * <p>For another JDBC or JPA transaction manager, declare the result of {@link #create} as a bean. Without Boot, declare
 * {@code new Sendoff(new SpringTransactions(manager), source, schema)}.
 */
@AutoConfiguration(afterName = {
    "org.springframework.boot.autoconfigure.transaction.TransactionAutoConfiguration", // Boot 3
    "org.springframework.boot.transaction.autoconfigure.TransactionAutoConfiguration", // Boot 4
})
@ConditionalOnClass(name = "org.springframework.jdbc.datasource.DataSourceUtils")
public class SendoffAutoConfiguration {
    @Bean
    @Lazy(false) // It has to see each transaction begin.
    @ConditionalOnMissingBean
    @ConditionalOnBean(PlatformTransactionManager.class)
    Sendoff sendoff(ObjectProvider<PlatformTransactionManager> managers, ApplicationContext context) {
        return create(choose(managers), context);
    }

    /** For a bean of your own, on another transaction manager. It has the application's properties, mapper and tracer. */
    public static Sendoff create(PlatformTransactionManager manager, ApplicationContext context) {
        Environment settings = context.getEnvironment();
        var sendoff = new Sendoff(new SpringTransactions(manager),
            settings.getProperty("sendoff.source", "app"), settings.getProperty("sendoff.schema", "sendoff"));
        if (settings.getProperty("sendoff.migrate", Boolean.class, false)) {
            SendoffWorkerAutoConfiguration.configuredWorker(sendoff, settings).migrate();
        }
        if (hasTracing()) {
            var tracing = new Tracing(context);
            sendoff = sendoff.withTrace(tracing::headers).withTracer(tracing);
        }
        return sendoff.withJson(new Jackson(context)::write);
    }

    static boolean hasTracing() {
        return ClassUtils.isPresent("io.micrometer.tracing.Tracer", null);
    }

    @Bean
    @ConditionalOnMissingBean
    @ConditionalOnProperty("sendoff.webhook.secrets")
    Webhooks sendoffWebhooks(Environment settings) {
        return new Webhooks(settings.getProperty("sendoff.webhook.secrets"));
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(name = {"org.springframework.web.servlet.DispatcherServlet", "jakarta.servlet.Servlet"})
    static class WithMvc {
        @Bean
        FailedDeliveryResolver sendoffFailedDeliveryResolver() {
            return new FailedDeliveryResolver();
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(name = "org.flywaydb.core.Flyway")
    static class WithFlyway {
        @Bean
        static FlywayBaseline sendoffFlywayBaseline() {
            return new FlywayBaseline();
        }
    }

    private static PlatformTransactionManager choose(ObjectProvider<PlatformTransactionManager> managers) {
        var primary = managers.getIfUnique();
        if (SpringTransactions.dataSourceOf(primary) != null) return primary;
        if (primary instanceof JtaTransactionManager) {
            throw new SendoffException("invalid", "the primary transaction manager is JTA's, so with any other, a listener's"
                + " @Transactional writes could be applied twice; declare a Sendoff bean with JtaTransactions");
        }

        var usable = managers.stream().filter(each -> SpringTransactions.dataSourceOf(each) != null).toList();
        if (usable.size() != 1) {
            throw new SendoffException("invalid", "Sendoff needs one JDBC or JPA transaction manager, but found " + usable.size()
                + "; declare one as @Primary, or declare your own Sendoff bean");
        }
        return usable.get(0);
    }
}
