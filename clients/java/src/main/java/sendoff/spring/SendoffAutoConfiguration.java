package sendoff.spring;

import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnSingleCandidate;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.env.Environment;
import org.springframework.transaction.PlatformTransactionManager;
import sendoff.Sendoff;
import sendoff.Webhooks;

/** Provides {@link Sendoff} for the only or primary transaction manager, and {@link Webhooks} if there are secrets. */
@AutoConfiguration(afterName = {
    "org.springframework.boot.autoconfigure.transaction.TransactionAutoConfiguration", // Boot 3
    "org.springframework.boot.transaction.autoconfigure.TransactionAutoConfiguration", // Boot 4
})
@ConditionalOnClass(name = "org.springframework.jdbc.datasource.DataSourceUtils")
public class SendoffAutoConfiguration {
    @Bean
    @Lazy(false) // It has to see each transaction begin.
    @ConditionalOnMissingBean
    @ConditionalOnSingleCandidate(PlatformTransactionManager.class)
    Sendoff sendoff(PlatformTransactionManager manager, Environment settings) {
        return new Sendoff(new SpringTransactions(manager),
            settings.getProperty("sendoff.source", "app"), settings.getProperty("sendoff.schema", "sendoff"));
    }

    @Bean
    @ConditionalOnMissingBean
    @ConditionalOnProperty("sendoff.webhook.secrets")
    Webhooks sendoffWebhooks(Environment settings) {
        return new Webhooks(settings.getProperty("sendoff.webhook.secrets"));
    }
}
