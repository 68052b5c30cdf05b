package sendoff.spring;

import java.time.Duration;
import java.util.Objects;
import org.springframework.boot.context.properties.bind.BindException;
import org.springframework.boot.context.properties.bind.BindHandler;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.handler.NoUnboundElementsBindHandler;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.UnboundElementsSourceFilter;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.env.Environment;
import org.springframework.util.Assert;
import sendoff.Limit;

/** The properties under {@code sendoff.limits.NAME}. Those that are not set are null, so that a zero reaches the relay. */
record LimitProperties(Integer rate, Duration per, Integer running) {
    private static final Duration DEFAULT_PERIOD = Duration.ofSeconds(1);

    static Limit read(Environment settings, String name) {
        String prefix = "sendoff.limits." + name;
        LimitProperties given = bind(settings, prefix);
        Assert.state(given != null, "the limit " + name + " is not defined; set " + prefix + ".rate or " + prefix + ".running");
        Assert.state(given.per == null || given.rate != null, prefix + ".per needs " + prefix + ".rate");

        Limit limit = Limit.named(name);
        if (given.rate != null) limit = limit.rate(given.rate, Objects.requireNonNullElse(given.per, DEFAULT_PERIOD));
        if (given.running != null) limit = limit.running(given.running);
        return limit;
    }

    private static LimitProperties bind(Environment settings, String prefix) {
        // A misspelt property would otherwise lift its part of the limit silently.
        var refusingUnknown = new NoUnboundElementsBindHandler(BindHandler.DEFAULT, new UnboundElementsSourceFilter());
        // A limit's name may have capitals and underscores, which a canonical property name may not.
        var relaxedPrefix = ConfigurationPropertyName.adapt(prefix, '.');

        try {
            return Binder.get(settings).bind(relaxedPrefix, Bindable.of(LimitProperties.class), refusingUnknown).orElse(null);
        } catch (BindException error) {
            String reason = NestedExceptionUtils.getMostSpecificCause(error).getMessage();
            throw new IllegalStateException("cannot read " + error.getName() + ": " + reason, error);
        }
    }
}
