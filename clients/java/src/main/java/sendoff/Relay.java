package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.io.IOException;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CopyOnWriteArraySet;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.Consumer;

/** One {@code sendoff worker} process, and the lines of docs/contributing/worker-protocol.md. */
final class Relay {
    static final int PROTOCOL = 6;
    static final int EXIT_SECONDS = 15;
    private static final int LINES_MAX = 100_000;
    private static final long HINT_NS = 1_000_000;
    private static final String END = "";
    private static final String STOP = Json.write(Map.of("type", "stop")) + "\n";
    private static final Set<Relay> RUNNING = new CopyOnWriteArraySet<>();
    final CompletableFuture<Boolean> ready = new CompletableFuture<>();
    final CompletableFuture<SendoffException> ended = new CompletableFuture<>();
    private final Process process;
    /** A thread of its own writes these, so that a frozen relay blocks no sender. */
    private final BlockingQueue<String> lines = new LinkedBlockingQueue<>(LINES_MAX);
    private final Queue<CompletableFuture<SendoffException>> drains = new ConcurrentLinkedQueue<>();
    private final CompletableFuture<Boolean> stopWritten = new CompletableFuture<>();
    private final Silence silence = new Silence();
    private volatile boolean isHealthy = true;
    private volatile long hintedAt = System.nanoTime();

    Relay(ProcessBuilder command, Map<String, Object> start) {
        process = Binary.start(command.redirectError(ProcessBuilder.Redirect.INHERIT));
        send(start);
        Threads.start("writer", this::write);
    }

    /** Has this process's relays look for a message that is about to commit. */
    static void hintAll() {
        for (Relay relay : RUNNING) {
            long now = System.nanoTime();
            if (now - relay.hintedAt < HINT_NS || !relay.lines.isEmpty()) continue;
            relay.hintedAt = now;
            relay.send(Map.of("type", "sent"));
        }
    }

    void send(Map<String, Object> line) {
        if (!lines.offer(Json.write(line) + "\n")) kill();
    }

    boolean isReady() {
        return ready.isDone() && isHealthy && !ended.isDone();
    }

    /** Asks the relay to start no more deliveries. The future completes once the line has been written. */
    CompletableFuture<Boolean> stop() {
        if (!lines.offer(STOP)) kill();
        return stopWritten;
    }

    /** Completes with the relay's error, or with null. */
    CompletableFuture<SendoffException> drain(Map<String, Object> request) {
        var drained = new CompletableFuture<SendoffException>();
        drains.add(drained);
        send(request);
        return drained;
    }

    void closeInput() {
        if (!lines.offer(END)) kill();
    }

    void kill() {
        process.toHandle().destroyForcibly();
    }

    /** Reads until the process has ended, and returns why it did. */
    SendoffException serve(Consumer<Object> deliver, Consumer<Object> abort, PoolRequests pool) {
        String reason = null;
        RUNNING.add(this);
        try (var output = process.inputReader(UTF_8); silence) {
            silence.watch(this::killFrozen);
            for (String text = silence.readLine(output); text != null; text = silence.readLine(output)) {
                Object line = parse(text);
                switch (String.valueOf(Json.<Object>field(line, "type"))) {
                    case "deliver" -> deliver.accept(line);
                    case "abort", "abort_message" -> abort.accept(line);
                    case "ready" -> ready.complete(true);
                    case "health" -> isHealthy = Json.field(line, "ready");
                    case "heartbeat" -> silence.limitTo(Json.number(line, "silence_max_ms"));
                    case "probe" -> pool.probe(this, Json.field(line, "sql"));
                    case "credentials" -> pool.credentials(this);
                    case "log" -> Sendoff.LOG.forward(line);
                    case "drained" -> {
                        String error = Json.field(line, "error");
                        drains.remove().complete(error == null ? null : Binary.error("relay", error));
                    }
                    case "error" -> reason = Json.field(line, "error");
                    default -> { }
                }
            }
            if (process.waitFor(EXIT_SECONDS, SECONDS) && reason == null) reason = "the relay ended with code " + process.exitValue();
        } catch (Throwable error) {
            reason = "cannot read from the relay: " + error.getClass().getName();
        }
        RUNNING.remove(this);
        kill();
        closeInput();
        ended.complete(Binary.error("relay", reason == null ? "the relay closed its output" : reason));
        return ended.join();
    }

    private void killFrozen() {
        kill(); // This comes first, because the logger may block.
        Sendoff.LOG.log(System.Logger.Level.ERROR, "the relay has stopped responding; replacing it event=\"relay_frozen\"");
    }

    /** A killed relay can leave half a line. */
    private static Object parse(String text) {
        try {
            return Json.read(text);
        } catch (SendoffException error) {
            Sendoff.LOG.log(System.Logger.Level.WARNING, "ignoring a line of the relay that is not JSON");
            return Map.of();
        }
    }

    private void write() {
        try (var input = process.getOutputStream()) {
            for (String line = lines.take(); !line.equals(END); line = lines.take()) {
                input.write(line.getBytes(UTF_8));
                if (lines.isEmpty() || line.equals(STOP)) input.flush();
                if (line.equals(STOP)) stopWritten.complete(true);
            }
        } catch (IOException | InterruptedException error) {
            lines.clear(); // The reader reports the relay's end.
        }
    }
}
