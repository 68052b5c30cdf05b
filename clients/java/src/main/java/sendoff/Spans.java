package sendoff;

import static java.lang.System.Logger.Level.WARNING;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Supplier;
import javax.sql.DataSource;
import sendoff.SendoffTracer.Span;

/** Gives spans the names and attributes of OpenTelemetry's messaging conventions. */
record Spans(SendoffTracer tracer, Map<String, Object> server) {
    static final Spans NONE = new Spans(null, Map.of());

    static Spans of(SendoffTracer tracer, DataSource dataSource) {
        return new Spans(tracer, Optional.ofNullable(dataSource).flatMap(each -> Pool.of(each).jdbcUrl())
            .map(JdbcUrl::serverAttributes).orElse(Map.of()));
    }

    Optional<Span> start(Delivery delivery) {
        if (tracer == null) return Optional.empty();
        String operation = delivery.giveUp() == null ? "process" : "give_up";
        var attributes = attributes(operation, "process", List.of(delivery.message()));
        attributes.put("messaging.destination.subscription.name", delivery.subscriber());
        attributes.put("messaging.sendoff.attempt", (long) delivery.attempt());
        if (delivery.giveUp() != null) attributes.put("messaging.sendoff.give_up.reason", delivery.giveUp().reason());
        return tracer.startConsumer(operation + " " + delivery.message().topic(), attributes, delivery.message().headers());
    }

    <T> T send(List<Message> messages, Supplier<T> work) {
        if (tracer == null || messages.isEmpty()) return work.get();
        var attributes = attributes("send", "send", messages);
        Object topic = attributes.get("messaging.destination.name");
        Span span = tracer.startProducer(topic == null ? "send" : "send " + topic, attributes).orElse(null);
        try {
            T result = work.get();
            end(span, null);
            return result;
        } catch (Throwable error) {
            end(span, error);
            throw error;
        }
    }

    /** Records only the error's class, because its text may quote the body. */
    static void end(Span span, Throwable error) {
        try {
            if (span != null) span.end(error == null ? null : error.getClass().getName());
        } catch (RuntimeException tracersError) {
            Sendoff.LOG.log(WARNING, "cannot end a span", tracersError);
        }
    }

    private Map<String, Object> attributes(String operation, String type, List<Message> messages) {
        var attributes = new HashMap<>(server);
        attributes.putAll(Map.of("messaging.system", "sendoff", "messaging.operation.name", operation, "messaging.operation.type", type));
        Message first = messages.get(0);
        if (messages.stream().map(Message::topic).allMatch(first.topic()::equals)) {
            attributes.put("messaging.destination.name", first.topic());
        }
        if (messages.size() == 1) attributes.put("messaging.message.id", first.id());
        else attributes.put("messaging.batch.message_count", (long) messages.size());
        return attributes;
    }
}
