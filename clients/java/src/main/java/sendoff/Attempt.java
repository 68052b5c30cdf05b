package sendoff;

import static java.lang.System.Logger.Level.ERROR;
import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;

/** Runs one {@code deliver} line on a thread of its own, and answers it exactly once. */
final class Attempt {
    static final int GRACE_SECONDS = 3;
    private static final long TRANSACTION_MS_MAX = 1_800_000;
    private static final ThreadLocal<Attempt> CURRENT = new ThreadLocal<>();
    final Sendoff sendoff;
    final Object line;
    private final Worker worker;
    private final Relay relay;
    private final Semaphore turns;
    private final List<Delivery> deliveries;
    private final Worker.Handler handler;
    private final boolean hasTransaction;
    private final long timeoutMs;
    private final AtomicBoolean isAnswered = new AtomicBoolean();
    private final CompletableFuture<Boolean> ended = new CompletableFuture<>();
    private Thread thread;
    private Connection connection;
    private Throwable completionError;
    private volatile SendoffException abandonment;
    private volatile boolean isCommitted;
    /** What an error would count as. */
    private volatile String failure = "unavailable";

    /** The turns limit the completing transactions, which the relay does not count. */
    Attempt(Worker worker, Relay relay, Semaphore turns, Object line) {
        this.worker = worker;
        this.relay = relay;
        this.turns = turns;
        this.line = line;
        sendoff = worker.sendoff;
        deliveries = Json.<List<?>>field(line, "messages").stream().map(fields -> new Delivery(this, fields)).toList();
        Subscriber subscriber = worker.subscribers.get(deliveries.get(0).subscriber());
        boolean isGivingUp = deliveries.get(0).giveUp() != null;
        handler = isGivingUp ? subscriber.onGiveUp : subscriber.handler;
        hasTransaction = isGivingUp || (boolean) subscriber.options.get("transaction");
        timeoutMs = isGivingUp ? Subscriber.TIMEOUT_MS : (long) subscriber.options.get("timeout_ms");
    }

    static boolean isOnThisThread() {
        return CURRENT.get() != null;
    }

    void run() {
        ended.copy().completeOnTimeout(false, timeoutMs, MILLISECONDS).thenAccept(isInTime -> {
            if (!isInTime) new Thread(this::timeOut, "sendoff-watchdog").start();
        });
        Throwable error = null;
        CURRENT.set(this);
        try {
            hold(Thread.currentThread(), null);
            if (hasTransaction) transact(delivery -> worker.call(handler, delivery));
            else callFirst(deliveries.get(0));
        } catch (Throwable thrown) {
            error = thrown;
        }
        CURRENT.remove();
        release(null);
        answer(error);
        ended.complete(true);
    }

    /** Ends its transaction, and interrupts its handler. */
    synchronized void abandon(SendoffException reason) {
        if (abandonment != null) return;
        abandonment = reason;
        if (connection != null) Watchdog.disconnect(connection);
        if (thread != null) thread.interrupt();
    }

    synchronized Connection connection() {
        if (connection == null) throw new SendoffException("no_transaction", "this handler has a connection only inside transaction()");
        return connection;
    }

    boolean isCommitted() {
        return isCommitted;
    }

    void complete(Worker.Step work) throws Exception {
        // Inside another transaction, the delivery would count as done before anything had committed.
        Check.that(!hasTransaction && !isCommitted && CURRENT.get() == this && !sendoff.transactions.isOpen(),
            "only a handler without a transaction can commit one: once, on its own thread, and outside any other");
        try {
            failure = "disconnected"; // The call has had its effect, so it must not be repeated for ever.
            turns.acquire();
            try {
                transact(delivery -> work.run());
            } finally {
                turns.release();
            }
        } catch (Throwable error) {
            completionError = error;
            throw error;
        }
    }

    private void callFirst(Delivery delivery) throws Throwable {
        failure = "failed";
        worker.call(handler, delivery);
        if (isCommitted) return;
        if (completionError != null) throw completionError; // The handler has ignored it.
        if (delivery.hasResult()) complete(() -> {});
    }

    private void transact(Worker.Handler work) throws Exception {
        var isCommitting = new AtomicBoolean();
        try {
            sendoff.transactions.atomically(() -> {
                Connection own = sendoff.read(Database::connection);
                hold(Thread.currentThread(), own);
                try {
                    applyAll(work);
                } catch (Throwable error) {
                    if (abandonment == null && isLost(own)) noteLostConnection();
                    throw error;
                }
                isCommitting.set(true);
                return null;
            });
            isCommitted = true;
        } catch (RuntimeException error) {
            if (abandonment == null && isCommitting.get() && Failure.isLostConnection(error)) noteLostConnection();
            throw error;
        } finally {
            release(Thread.currentThread());
        }
    }

    private void applyAll(Worker.Handler work) throws Exception {
        sendoff.read(db -> Watchdog.limitOnServer(db, Math.min(timeoutMs, TRANSACTION_MS_MAX) + GRACE_SECONDS * 1000));
        for (Delivery delivery : deliveries) {
            sendoff.handle(Json.field(line, "consumer"), delivery.message(), message -> {
                failure = "failed";
                work.apply(delivery);
                if (delivery.hasResult()) sendoff.write(delivery::storeResult);
            });
        }
        sendoff.read(db -> {
            for (Delivery delivery : deliveries) delivery.checkClaim(db);
            return null;
        });
    }

    private void noteLostConnection() {
        if (failure.equals("failed")) failure = "disconnected";
    }

    private static boolean isLost(Connection own) {
        try {
            return !own.isValid(GRACE_SECONDS);
        } catch (SQLException error) {
            return true;
        }
    }

    private synchronized void hold(Thread running, Connection own) {
        if (abandonment != null) throw abandonment;
        thread = running;
        connection = own;
    }

    /** Waits for an abandonment in progress, so that none can reach the thread's next task. */
    private synchronized void release(Thread stillRunning) {
        thread = stillRunning;
        connection = null;
    }

    private void timeOut() {
        abandon(new SendoffException("timeout", "timed out after " + timeoutMs + " ms"));
        // A commit that was under way may still succeed.
        if (ended.copy().completeOnTimeout(false, GRACE_SECONDS, SECONDS).join()) return;
        synchronized (this) {
            // Otherwise handlers that never return would empty the pool.
            if (connection != null) PoolTransactions.release(connection);
        }
        if (hasTransaction) {
            answer(abandonment);
        } else {
            relay.send(Map.of("type", "overdue", "id", Json.<Object>field(line, "id")));
            Sendoff.LOG.log(WARNING, describe() + " has timed out but ignores its interrupt, so its key waits");
        }
    }

    void answer(Throwable thrown) {
        if (isAnswered.getAndSet(true)) return;
        Throwable error = isCommitted || abandonment == null || SendoffException.isRejection(thrown) ? thrown : abandonment;
        var result = new HashMap<>(Map.of("type", "result", "id", Json.<Object>field(line, "id"), "outcome", "applied"));
        if (isCommitted && error != null) {
            Sendoff.LOG.log(ERROR, describe() + " failed after its commit, and will not run again", error);
        } else if (error instanceof RetryAfter retry) {
            result.putAll(Failure.describe(error));
            result.putAll(Map.of("outcome", retry.isPause ? "throttled" : "postponed", "after_ms", retry.delayMs));
        } else if (error != null) {
            result.putAll(Failure.describe(error));
            result.put("outcome", SendoffException.isRejection(error) ? "rejected" : failure);
            // The messages of a failed batch come again, one at a time.
            if (deliveries.size() == 1) report(deliveries.get(0), error);
        }
        relay.send(result);
    }

    private void report(Delivery delivery, Throwable error) {
        Sendoff.LOG.log(ERROR, describe() + " failed", error);
        boolean failsMember = delivery.batch() != null && (delivery.isLastAttempt() || SendoffException.isRejection(error));
        if (!failsMember) worker.firstError.get().complete(error);
    }

    private String describe() {
        return "the handler of " + deliveries.get(0).subscriber() + " for " + deliveries.get(0).message();
    }
}
