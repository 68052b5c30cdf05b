package sendoff;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.Semaphore;

/** Keeps a relay running from a worker's start to its stop, and gives each delivery a thread. */
final class Supervisor {
    private static final int START_SECONDS = 10;
    private static final long RESTART_FIRST_MS = 250;
    private static final long RESTART_MAX_MS = 30_000;
    private static final int CALLS_DEFAULT = 10;
    /** For each subscriber's handlers that ignore their timeout. It exceeds the 100 hung calls that the relay allows. */
    private static final int SPARE_THREADS = 128;
    private final Worker worker;
    private final Map<String, Object> start;
    private final Semaphore turns;
    private final int concurrency;
    private final boolean isForDrain;
    private final PoolRequests pool;
    private final Thread exitHook = new Thread(this::announceExit, "sendoff-exit");
    private final Set<Attempt> attempts = ConcurrentHashMap.newKeySet();
    /** Has the first relay's error, or null once it is ready or has had its time. */
    private final CompletableFuture<RuntimeException> started = new CompletableFuture<>();
    private final CompletableFuture<Boolean> stopping = new CompletableFuture<>();
    private final CompletableFuture<Boolean> stopped = new CompletableFuture<>();
    private volatile Relay relay;

    Supervisor(Worker worker, int concurrency, boolean isForDrain) {
        this.worker = worker;
        this.concurrency = concurrency;
        this.isForDrain = isForDrain;
        pool = new PoolRequests(worker);
        var subscribers = worker.subscribers.values().stream().map(subscriber -> subscriber.options).toList();
        start = new HashMap<>(Map.of("type", "start", "protocol", Relay.PROTOCOL, "concurrency", concurrency, "log", true,
            "heartbeat", true, "subscribers", subscribers));
        turns = new Semaphore(concurrency, true);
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
        return current != null && current.isReady() && !stopping.isDone();
    }

    Relay relay() {
        return relay;
    }

    void stop(Duration wait) {
        stopping.complete(true);
        if (relay != null) relay.stop();
        if (within(stopped, wait.toMillis())) return;
        if (relay != null) relay.closeInput();
        if (within(stopped, Relay.EXIT_SECONDS * 1000)) return;
        if (relay != null) relay.kill();
        within(stopped, Relay.EXIT_SECONDS * 1000);
    }

    private void supervise() {
        try {
            unlessExiting(() -> Runtime.getRuntime().addShutdownHook(exitHook));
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
            unlessExiting(() -> Runtime.getRuntime().removeShutdownHook(exitHook));
            stopped.complete(true);
        }
    }

    private RuntimeException runRelay() {
        try {
            pool.describe(isForDrain).ifPresent(description -> start.put("pool", description));
            var current = new Relay(worker.command("worker"), start);
            relay = current;
            if (stopping.isDone()) current.stop();
            current.ready.thenRun(() -> started.complete(null));
            started.completeOnTimeout(null, START_SECONDS, SECONDS);
            return current.serve(line -> dispatch(new Attempt(worker, current, turns, line)),
                line -> attempts.forEach(attempt -> attempt.abortIf(current, line)), pool);
        } catch (RuntimeException error) {
            return error;
        }
    }

    /** Threads are not reused, because nothing else clears the thread-local values that a handler leaves behind. */
    private void dispatch(Attempt attempt) {
        attempts.add(attempt);
        try {
            if (hasTooManyThreads(attempt.subscriber)) throw new RejectedExecutionException();
            Threads.start("handler-" + Json.number(attempt.line, "id"), () -> {
                try {
                    attempt.run();
                } finally {
                    attempts.remove(attempt);
                }
            });
        } catch (RejectedExecutionException | OutOfMemoryError error) {
            attempts.remove(attempt);
            attempt.refuse();
        }
    }

    /** Each subscriber has its own limit, so that its hung handlers cannot stop another subscriber. */
    private boolean hasTooManyThreads(Subscriber subscriber) {
        int threadsMax = concurrency + (int) subscriber.options.getOrDefault("concurrency", CALLS_DEFAULT) + SPARE_THREADS;
        return attempts.size() > threadsMax && attempts.stream().filter(attempt -> attempt.subscriber == subscriber).count() > threadsMax;
    }

    /** Otherwise the relay would take an exit for a crash. A handler that ends the process does count as a crash. */
    private void announceExit() {
        Relay current = relay;
        if (current == null || current.ended.isDone() || attempts.stream().anyMatch(Attempt::hasCalledExit)) return;
        within(current.stop(), Attempt.GRACE_SECONDS * 1000);
    }

    private static boolean within(CompletableFuture<Boolean> event, long limitMs) {
        return event.copy().completeOnTimeout(false, limitMs, MILLISECONDS).join();
    }

    /** Ctrl-C reaches the relay too, which may then end before a shutdown hook has stopped the worker. */
    private static boolean isShuttingDown() {
        return !unlessExiting(() -> Runtime.getRuntime().removeShutdownHook(Thread.currentThread()));
    }

    /** Returns false if the JVM is exiting, when its hooks can no longer be changed. */
    private static boolean unlessExiting(Runnable changeHooks) {
        try {
            changeHooks.run();
            return true;
        } catch (IllegalStateException error) {
            return false;
        }
    }
}
