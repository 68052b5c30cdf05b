package sendoff.spring;

import io.micrometer.tracing.Span.Builder;
import io.micrometer.tracing.Span.Kind;
import io.micrometer.tracing.Tracer;
import io.micrometer.tracing.propagation.Propagator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.function.Supplier;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.util.function.SingletonSupplier;
import sendoff.SendoffTracer;
import sendoff.Worker;

/** Carries a Micrometer trace from a sender to its handlers. */
final class Tracing implements SendoffTracer {
    private final Supplier<Tracer> tracer;
    private final Supplier<Propagator> propagator;

    /** The beans are looked up on first use, because one of them may depend on a sender. */
    Tracing(BeanFactory beans) {
        tracer = SingletonSupplier.of(() -> beans.getBeanProvider(Tracer.class).getIfUnique(() -> Tracer.NOOP));
        propagator = SingletonSupplier.of(() -> beans.getBeanProvider(Propagator.class).getIfUnique(() -> Propagator.NOOP));
    }

    Map<String, String> headers() {
        var headers = new HashMap<String, String>();
        var span = tracer.get().currentSpan();
        if (span != null) propagator.get().inject(span.context(), headers, Map::put);
        headers.keySet().retainAll(List.of("traceparent", "tracestate")); // Baggage could reach a third party's webhook.
        return headers;
    }

    @Override
    public Optional<Span> startConsumer(String name, Map<String, Object> attributes, Map<String, String> headers) {
        if (tracer.get() == Tracer.NOOP || propagator.get() == Propagator.NOOP) return Optional.empty();
        var anyCase = new TreeMap<String, String>(String.CASE_INSENSITIVE_ORDER);
        anyCase.putAll(headers);
        return start(propagator.get().extract(anyCase, Map::get).kind(Kind.CONSUMER).name(name), attributes);
    }

    @Override
    public Optional<Span> startProducer(String name, Map<String, Object> attributes) {
        var parent = tracer.get().currentSpan();
        if (parent == null || parent.isNoop()) return Optional.empty();
        return start(tracer.get().spanBuilder().setParent(parent.context()).kind(Kind.PRODUCER).name(name), attributes);
    }

    private Optional<Span> start(Builder builder, Map<String, Object> attributes) {
        attributes.forEach((name, value) -> {
            if (value instanceof Long number) builder.tag(name, number.longValue());
            else builder.tag(name, (String) value);
        });
        return Optional.of(new Started(tracer.get(), builder.start()));
    }

    private record Started(Tracer tracer, io.micrometer.tracing.Span span) implements Span {
        @Override
        @SuppressWarnings("try")
        public void run(Worker.Step work) throws Exception {
            try (var scope = tracer.withSpan(span)) {
                work.run();
            }
        }

        @Override
        public void end(String errorType) {
            if (errorType != null) span.tag("error.type", errorType).error(new Exception(errorType));
            span.end();
        }
    }
}
