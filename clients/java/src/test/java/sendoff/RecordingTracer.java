package sendoff;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;

/** Records spans as they end. */
final class RecordingTracer implements SendoffTracer {
    record Ended(String name, Map<String, Object> attributes, String errorType) {}

    final List<Ended> spans = new CopyOnWriteArrayList<>();

    @Override
    public Optional<Span> startConsumer(String name, Map<String, Object> attributes, Map<String, String> headers) {
        return startProducer(name, attributes);
    }

    @Override
    public Optional<Span> startProducer(String name, Map<String, Object> attributes) {
        return Optional.of(new Span() {
            @Override
            public void run(Worker.Step work) throws Exception {
                work.run();
            }

            @Override
            public void end(String errorType) {
                spans.add(new Ended(name, attributes, errorType));
            }
        });
    }
}
