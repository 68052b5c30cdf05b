package sendoff;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.time.Duration;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.Semaphore;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.atomic.AtomicInteger;

/** Keeps a relay running from a worker's start to its stop, and gives each delivery a thread. */
final class Supervisor {
    private static final int START_SECONDS = 10;
    private static final long RESTART_FIRST_MS = 250;
    private static final long RESTART_MAX_MS = 30_000;
    /** For handlers that ignore their timeout. */
    private static final int SPARE_THREADS = 100;
    private final Worker worker;
    private final Map<String, Object> start;
    private final Semaphore turns;
    private final ThreadPoolExecutor threads;
    private final Set<Attempt> attempts = ConcurrentHashMap.newKeySet();
    /** Has the first relay's error, or null once it is ready or has had its time. */
    private final CompletableFuture<RuntimeException> started = new CompletableFuture<>();
    private final CompletableFuture<Boolean> stopping = new CompletableFuture<>();
    private final CompletableFuture<Boolean> stopped = new CompletableFuture<>();
    private volatile Relay relay;

    Supervisor(Worker worker, int concurrency) {
        this.worker = worker;
        var subscribers = worker.subscribers.values().stream().map(subscriber -> subscriber.options).toList();
        start = Map.of("type", "start", "protocol", 2, "concurrency", concurrency, "subscribers", subscribers);
        turns = new Semaphore(concurrency, true);
        int calls = subscribers.stream().mapToInt(options -> (int) options.getOrDefault("concurrency", 10)).sum();
        var count = new AtomicInteger();
        int threadsMax = Math.max(0, concurrency + calls) + SPARE_THREADS;
        threads = new ThreadPoolExecutor(0, threadsMax, 60, SECONDS, new SynchronousQueue<>(), task -> {
            var thread = new Thread(task, "sendoff-handler-" + count.incrementAndGet());
            thread.setDaemon(true);
            return thread;
        });
    }

    void start() {
        var thread = new Thread(this::supervise, "sendoff-worker");
        thread.setDaemon(false); // An application may consist of nothing but its worker.
        thread.start();
        if (started.join() != null) throw started.join();
        if (!isReady()) Sendoff.LOG.log(WARNING, "the relay is not ready after " + START_SECONDS + " s, and keeps trying; see its log");
    }

    boolean isReady() {
        Relay current = relay;
        return current != null && current.ready.isDone() && !current.ended.isDone() && !stopping.isDone();
    }

    Relay relay() {
        return relay;
    }

    void stop(Duration wait) {
        stopping.complete(true);
        if (relay != null) relay.send(Map.of("type", "stop"));
        if (within(stopped, wait.toMillis())) return;
        if (relay != null) relay.closeInput();
        if (within(stopped, Relay.EXIT_SECONDS * 1000)) return;
        if (relay != null) relay.kill();
        within(stopped, Relay.EXIT_SECONDS * 1000);
    }

    private void supervise() {
        try {
            for (long delayMs = RESTART_FIRST_MS; ; delayMs = Math.min(2 * delayMs, RESTART_MAX_MS)) {
                long since = System.nanoTime();
                RuntimeException error = runRelay();
                // Another relay takes over their messages, and would not count these transactions.
                for (Attempt attempt : attempts) attempt.abandon(new SendoffException("stopped", "the relay has ended"));
                if (started.complete(error) || stopping.isDone() || isShuttingDown()) return;
                if (System.nanoTime() - since > MILLISECONDS.toNanos(RESTART_MAX_MS)) delayMs = RESTART_FIRST_MS;
                Sendoff.LOG.log(WARNING, error.getMessage() + "; starting it again in " + delayMs + " ms");
                if (within(stopping, delayMs) || isShuttingDown()) return;
            }
        } finally {
            started.complete(new SendoffException("relay", "the worker's thread has died"));
            threads.shutdown();
            stopped.complete(true);
        }
    }

    private RuntimeException runRelay() {
        try {
            var current = new Relay(worker.command(), start);
            relay = current;
            if (stopping.isDone()) current.send(Map.of("type", "stop"));
            current.ready.thenRun(() -> started.complete(null));
            started.completeOnTimeout(null, START_SECONDS, SECONDS);
            return current.serve(line -> dispatch(new Attempt(worker, current, turns, line)));
        } catch (RuntimeException error) {
            return error;
        }
    }

    private void dispatch(Attempt attempt) {
        attempts.add(attempt);
        try {
            threads.execute(() -> {
                try {
                    attempt.run();
                } finally {
                    attempts.remove(attempt);
                }
            });
        } catch (RejectedExecutionException | OutOfMemoryError error) {
            attempts.remove(attempt);
            attempt.answer(new SendoffException("relay", "there is no free thread; earlier handlers may be stuck"));
        }
    }

    private static boolean within(CompletableFuture<Boolean> event, long limitMs) {
        return event.copy().completeOnTimeout(false, limitMs, MILLISECONDS).join();
    }

    /** Ctrl-C reaches the relay too, which may then end before a shutdown hook has stopped the worker. */
    private static boolean isShuttingDown() {
        try {
            return Runtime.getRuntime().removeShutdownHook(Thread.currentThread());
        } catch (IllegalStateException error) {
            return true;
        }
    }
}
