package sendoff.spring;

import io.micrometer.tracing.Span;
import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.propagation.Propagator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.Supplier;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.util.function.SingletonSupplier;
import sendoff.Delivery;
import sendoff.RetryAfter;
import sendoff.Worker;

/** Carries a Micrometer trace from a sender to its handlers. */
final class Tracing implements Worker.Around {
    private final Supplier<Tracer> tracer;
    private final Supplier<Propagator> propagator;

    /** The beans are looked up on first use, because one of them may depend on a sender. */
    Tracing(BeanFactory beans) {
        tracer = SingletonSupplier.of(() -> beans.getBeanProvider(Tracer.class).getIfUnique(() -> Tracer.NOOP));
        propagator = SingletonSupplier.of(() -> beans.getBeanProvider(Propagator.class).getIfUnique(() -> Propagator.NOOP));
    }

    Map<String, String> headers() {
        var headers = new HashMap<String, String>();
        Span span = tracer.get().currentSpan();
        if (span != null) propagator.get().inject(span.context(), headers, Map::put);
        headers.keySet().retainAll(List.of("traceparent", "tracestate")); // Baggage could reach a third party's webhook.
        return headers;
    }

    @Override
    @SuppressWarnings("try")
    public void wrap(Delivery delivery, Worker.Step handler) throws Exception {
        var message = delivery.message();
        var headers = new TreeMap<String, String>(String.CASE_INSENSITIVE_ORDER);
        headers.putAll(message.headers());
        Span span = propagator.get().extract(headers, Map::get).kind(Span.Kind.CONSUMER).name("process " + message.topic())
            .tag("messaging.system", "sendoff").tag("messaging.operation.name", "process").tag("messaging.operation.type", "process")
            .tag("messaging.destination.name", message.topic()).tag("messaging.destination.subscription.name", delivery.subscriber())
            .tag("messaging.message.id", message.id()).tag("sendoff.attempt", String.valueOf(delivery.attempt())).start();
        try (var scope = span == Span.NOOP ? null : tracer.get().withSpan(span)) {
            handler.run();
        } catch (RetryAfter retry) {
            throw retry;
        } catch (Throwable error) {
            String type = error.getClass().getName();
            span.tag("error.type", type).error(new Exception(type)); // Its own text may quote the body.
            throw error;
        } finally {
            span.end();
        }
    }
}
