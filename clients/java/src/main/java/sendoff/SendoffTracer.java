package sendoff;

import java.util.Map;
import java.util.Optional;

/** Connects a tracing library. Spring Boot provides one for Micrometer. An attribute's value is a String or a Long. */
public interface SendoffTracer {
    interface Span {
        /** Runs work with this span as the thread's current span. */
        void run(Worker.Step work) throws Exception;

        /** May be called on any thread. The error's type is null after a success. */
        void end(String errorType);
    }

    /** Starts a span whose parent is named by a message's headers. Returns empty if tracing is off. */
    Optional<Span> startConsumer(String name, Map<String, Object> attributes, Map<String, String> headers);

    /** Starts a child of the current span. Returns empty if there is no current span. */
    Optional<Span> startProducer(String name, Map<String, Object> attributes);
}
