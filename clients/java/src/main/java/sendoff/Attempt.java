package sendoff;

import static java.lang.System.Logger.Level.ERROR;
import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;

/** Runs one {@code deliver} line on a thread of its own, and answers it exactly once. */
final class Attempt {
    static final int GRACE_SECONDS = 3;
    private static final long TRANSACTION_MS_MAX = 1_800_000;
    private static final ThreadLocal<Attempt> CURRENT = new ThreadLocal<>();
    final Sendoff sendoff;
    final Object line;
    final Subscriber subscriber;
    private final Worker worker;
    private final Relay relay;
    private final Semaphore turns;
    private final List<Delivery> deliveries;
    private final Worker.Handler handler;
    private final boolean hasTransaction;
    private final long timeoutMs;
    private final Subscriber.Isolation isolation;
    private final Map<Delivery, SendoffTracer.Span> spans = new ConcurrentHashMap<>();
    private final AtomicBoolean isAnswered = new AtomicBoolean();
    private final AtomicBoolean hasTurn = new AtomicBoolean();
    private final CompletableFuture<Boolean> ended = new CompletableFuture<>();
    private final Set<Delivery> aborted = new HashSet<>();
    private String handledTopic;
    private boolean isRefused;
    /** The message whose handler is running, or null. */
    private Delivery inHandler;
    /** Whether the current transaction has reached the application's code. */
    private boolean hasBegunWork;
    private int discardedConnections;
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
        subscriber = worker.subscribers.get(deliveries.get(0).subscriber());
        boolean isGivingUp = deliveries.get(0).giveUp() != null;
        handler = isGivingUp ? subscriber.onGiveUp : subscriber.handler;
        hasTransaction = isGivingUp || (boolean) subscriber.options.get("transaction");
        timeoutMs = isGivingUp ? Subscriber.TIMEOUT_MS : (long) subscriber.options.get("timeout_ms");
        isolation = isGivingUp && subscriber.giveUpIsolation != null ? subscriber.giveUpIsolation : subscriber.isolation;
    }

    static boolean isOnThisThread() {
        return CURRENT.get() != null;
    }

    /** When a transaction manager may roll back for this thread's handler: after the worker has ended its session. 0 without one. */
    static int transactionSecondsMax() {
        if (!isOnThisThread()) return 0;
        return (int) MILLISECONDS.toSeconds(Math.min(CURRENT.get().timeoutMs, TRANSACTION_MS_MAX)) + GRACE_SECONDS;
    }

    /** Whether this thread's handler may be rescheduling itself with the message, which would make its trace endless. */
    static boolean startsNewTrace(Message sent) {
        return isOnThisThread() && (sent.dueAt() != null || Objects.equals(sent.topic(), CURRENT.get().handledTopic));
    }

    void run() {
        ended.copy().completeOnTimeout(false, timeoutMs, MILLISECONDS).thenAccept(isInTime -> {
            if (!isInTime) Threads.start("watchdog", this::timeOut);
        });
        Throwable error = null;
        CURRENT.set(this);
        try {
            hold(Thread.currentThread(), null);
            for (Delivery delivery : deliveries) worker.spans.start(delivery).ifPresent(span -> spans.put(delivery, span));
            Delivery first = deliveries.get(0);
            if (deliveries.size() == 1) {
                failure = "failed"; // A hook's error counts as the handler's.
                // Commit callbacks are in the span too.
                inSpan(first, () -> worker.callAroundTransaction(first, () -> handle(this::call)));
            } else {
                handle(delivery -> inSpan(delivery, () -> call(delivery)));
            }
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

    /** Interrupts the handlers that a line {@code abort} or {@code abort_message} names. Their transaction stays open. */
    synchronized void abortIf(Relay from, Object request) {
        if (from != relay || Json.number(line, "id") != Json.number(request, "id")) return;

        boolean isForAll = "abort".equals(Json.field(request, "type"));
        for (Delivery delivery : deliveries) {
            if (!isForAll && delivery.seq() != Json.number(request, "seq")) continue;

            aborted.add(delivery);
            if (delivery == inHandler) thread.interrupt();
        }
    }

    synchronized Connection connection() {
        if (connection == null) throw new SendoffException("no_transaction", "this handler has a connection only inside transaction()");
        return connection;
    }

    synchronized boolean hasCalledExit() {
        return thread != null && Stream.of(thread.getStackTrace())
            .anyMatch(frame -> frame.getClassName().equals("java.lang.Runtime") && frame.getMethodName().equals("exit"));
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
            hasTurn.set(true);
            try {
                transact(delivery -> work.run());
            } finally {
                endTurn();
            }
        } catch (Throwable error) {
            completionError = error;
            throw error;
        }
    }

    private void endTurn() {
        if (hasTurn.getAndSet(false)) turns.release();
    }

    private void inSpan(Delivery delivery, Worker.Step work) throws Exception {
        if (spans.containsKey(delivery)) spans.get(delivery).run(work);
        else work.run();
    }

    private void call(Delivery delivery) throws Exception {
        handledTopic = delivery.message().topic();
        enterHandler(delivery);
        try {
            worker.call(handler, delivery);
        } finally {
            leaveHandler();
        }
    }

    private synchronized void enterHandler(Delivery delivery) {
        inHandler = delivery;
        if (aborted.contains(delivery)) thread.interrupt();
    }

    /** An abort's interrupt must reach neither the next message's handler nor the commit. */
    private synchronized void leaveHandler() {
        if (aborted.contains(inHandler) && abandonment == null) Thread.interrupted();
        inHandler = null;
    }

    private void handle(Worker.Handler inTransaction) throws Exception {
        failure = "unavailable";
        try {
            if (hasTransaction) transact(inTransaction);
            else callFirst(deliveries.get(0));
        } catch (Exception error) {
            if (!isCommitted && failure.equals("failed") && Failure.isReadOnly(error)) testPool(error);
            throw error;
        }
    }

    /** The refusal may be the handler's own fault, as when it writes to a replica. A write to the inbox tells. */
    private void testPool(Exception refusal) {
        try {
            transact(delivery -> Worker.rethrow(refusal));
        } catch (Exception rolledBack) {
            // Another attempt may have discarded the connection first. The relay excuses one lost connection.
            failure = discardedConnections > 0 ? "unavailable" : "disconnected";
        }
    }

    private void callFirst(Delivery delivery) throws Exception {
        failure = "failed";
        call(delivery);
        if (isCommitted) return;
        if (completionError != null) Worker.rethrow(completionError); // The handler has ignored it.
        if (delivery.hasMemberResult()) complete(() -> {});
    }

    private void transact(Worker.Handler work) throws Exception {
        var waiting = new ArrayDeque<>(deliveries);
        while (!waiting.isEmpty()) {
            try {
                commitSome(waiting, work);
            } catch (RuntimeException error) {
                if (!isStale(error)) throw error;

                // The whole pool may be stale. Going through it now spares a call its repetition.
                failure = "unavailable";
                if (++discardedConnections > worker.pool().connectionsToTry()) throw error;
            }
        }
        isCommitted = true;
    }

    /** Whether the connection leads to a former primary. */
    private boolean isStale(Throwable error) {
        return !hasBegunWork && Failure.isReadOnly(error);
    }

    private void commitSome(Queue<Delivery> waiting, Worker.Handler work) throws Exception {
        hasBegunWork = false;
        var isCommitting = new AtomicBoolean();
        try {
            worker.isolator.atomically(isolation, () -> {
                Connection own = sendoff.read(Database::connection);
                hold(Thread.currentThread(), own);
                try {
                    applySome(waiting, work);
                } catch (Throwable error) {
                    if (isStale(error)) {
                        Watchdog.disconnect(own);
                    } else if (abandonment == null && isLost(own)) {
                        noteLostConnection();
                    }
                    throw error;
                }
                isCommitting.set(true);
                return null;
            });
        } catch (RuntimeException error) {
            if (abandonment == null && isCommitting.get() && Failure.isLostConnection(error)) noteLostConnection();
            throw error;
        } finally {
            release(Thread.currentThread());
        }
    }

    /** Takes the messages that can share this transaction. If a later transaction fails, the inbox keeps these from running again. */
    private void applySome(Queue<Delivery> waiting, Worker.Handler work) throws Exception {
        sendoff.read(db -> Watchdog.limitOnServer(db, Math.min(timeoutMs, TRANSACTION_MS_MAX) + GRACE_SECONDS * 1000));

        var applied = new ArrayList<Delivery>();
        var handled = new ArrayList<Delivery>(); // Without duplicates, which keep their first result.
        do {
            Delivery delivery = waiting.element();
            applyOnce(delivery, message -> {
                failure = "failed";
                hasBegunWork = true;
                work.apply(delivery);
                if (delivery.hasMemberResult()) sendoff.write(delivery::storeMemberResult);
                handled.add(delivery);
            });
            applied.add(waiting.remove());
        } while (!waiting.isEmpty() && sendoff.transactions.resetForNextMessage());

        sendoff.read(db -> {
            for (Delivery delivery : applied) delivery.checkClaim(db);
            for (Delivery delivery : handled) delivery.keepResult(db);
            return null;
        });
    }

    private void applyOnce(Delivery delivery, Sendoff.Handler<Exception> work) throws Exception {
        try {
            SendoffException earlier = worker.finalRejections.remove(delivery.seq());
            if (earlier != null) throw earlier;

            sendoff.handle(Json.field(line, "consumer"), delivery.message(), work);
        } catch (SendoffException error) {
            if (error.isFinal() && deliveries.size() > 1) worker.finalRejections.put(delivery.seq(), error);
            throw error;
        }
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

    /** Waits for an abandonment in progress, so that none can reach the connection's next user. */
    private synchronized void release(Thread stillRunning) {
        thread = stillRunning;
        connection = null;
    }

    private void timeOut() {
        abandon(timeoutError());
        // A commit that was under way may still succeed.
        if (ended.copy().completeOnTimeout(false, GRACE_SECONDS, SECONDS).join()) return;
        synchronized (this) {
            // Otherwise handlers that never return would empty the pool.
            if (connection != null) PoolTransactions.release(connection);
        }
        if (hasTransaction && !isInExclusiveHandler()) {
            answer(abandonment);
        } else {
            endTurn(); // A call that hangs inside its transaction must not block the transactions of other calls.
            relay.send(Map.of("type", "overdue", "id", Json.<Object>field(line, "id")));
            Sendoff.LOG.log(WARNING, describe() + " has timed out but ignores its interrupt, so its key waits");
        }
    }

    /** Has the handler's stack, which shows where it hangs. */
    private synchronized SendoffException timeoutError() {
        var error = new SendoffException("timeout", "timed out after " + timeoutMs + " ms");
        if (thread != null) error.setStackTrace(thread.getStackTrace());
        return error;
    }

    /** An answer would let the successor start beside this handler. */
    private synchronized boolean isInExclusiveHandler() {
        return inHandler != null && Boolean.TRUE.equals(Json.<Object>field(line, "exclusive"));
    }

    void answer(Throwable thrown) {
        if (isAnswered.getAndSet(true)) return;
        Throwable error = isCommitted || abandonment == null || SendoffException.isRejection(Failure.unwrap(thrown)) ? thrown : abandonment;
        Throwable reason = Failure.unwrap(error);
        for (var span : spans.values()) Spans.end(span, reason instanceof RetryAfter ? null : reason);
        var result = new HashMap<>(Map.of("type", "result", "id", Json.<Object>field(line, "id"), "outcome", "applied"));
        if (isCommitted && error != null) {
            Sendoff.LOG.log(ERROR, describe() + " failed after its commit, and will not run again", error);
        } else if (reason instanceof RetryAfter retry) {
            result.putAll(Failure.describe(reason));
            result.putAll(Map.of("outcome", retry.isPause ? "throttled" : "postponed", "after_ms", retry.delayMs));
        } else if (error != null) {
            result.putAll(Failure.describe(reason));
            result.put("outcome", SendoffException.isRejection(reason) ? "rejected" : failure);
            if (SendoffException.isUndecodable(reason)) result.put("undecodable", true);
            if (isRefused) result.put("stuck", true);
            // The messages of a failed batch come again, one at a time.
            if (deliveries.size() == 1) report(deliveries.get(0), error);
        } else if (!isCommitted && deliveries.get(0).resultToKeep() != null) {
            // No transaction has stored the result, so the relay does.
            result.put("result", deliveries.get(0).resultToKeep());
        }
        relay.send(result);
    }

    /** Answers without running the handler, because no thread is free. */
    void refuse() {
        isRefused = true;
        answer(new SendoffException("relay", "there is no free thread; earlier handlers may be stuck"));
    }

    private synchronized boolean isAborted(Delivery delivery) {
        return aborted.contains(delivery);
    }

    private void report(Delivery delivery, Throwable error) {
        // A handler is meant to fail after an abort, so nobody needs to look into that.
        Sendoff.LOG.log(isAborted(delivery) ? WARNING : ERROR, describe() + " failed", error);

        boolean failsMember = delivery.batch() != null && (delivery.isLastAttempt() || SendoffException.isRejection(Failure.unwrap(error)));
        if (!failsMember) worker.failDrain(delivery, error);
    }

    private String describe() {
        return "the handler of " + deliveries.get(0).subscriber() + " for " + deliveries.get(0).message();
    }
}
