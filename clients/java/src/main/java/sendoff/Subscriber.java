package sendoff;

import java.sql.Connection;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;

/** A subscriber's options. Set them before the worker starts, which is when the relay checks them. */
public final class Subscriber {
    static final long TIMEOUT_MS = 60_000;
    /** Its entry in the line {@code start}. */
    final Map<String, Object> options = new TreeMap<>(Map.of("transaction", true, "timeout_ms", TIMEOUT_MS));
    final Worker.Handler handler;
    Worker.Handler onGiveUp;
    Isolation isolation;
    Isolation giveUpIsolation;

    public enum Isolation {
        READ_UNCOMMITTED(Connection.TRANSACTION_READ_UNCOMMITTED),
        READ_COMMITTED(Connection.TRANSACTION_READ_COMMITTED),
        REPEATABLE_READ(Connection.TRANSACTION_REPEATABLE_READ),
        SERIALIZABLE(Connection.TRANSACTION_SERIALIZABLE);

        private final int jdbcLevel;

        Isolation(int jdbcLevel) {
            this.jdbcLevel = jdbcLevel;
        }

        public int jdbcLevel() {
            return jdbcLevel;
        }
    }

    Subscriber(String name, List<String> topics, Worker.Handler handler) {
        this.handler = handler;
        set("name", name).set("topics", List.copyOf(topics));
    }

    /** The handler holds no connection, and each message is delivered at least once. See {@link Delivery#transaction}. */
    public Subscriber withoutTransaction() {
        return set("transaction", false);
    }

    /** Applies to the handler, to {@link Delivery#transaction} and to {@link #onGiveUp}. The default, null, is the pool's level. */
    public Subscriber isolation(Isolation value) {
        isolation = value;
        return this;
    }

    /** How many of its handlers run at once in each worker. */
    public Subscriber concurrency(int value) {
        return set("concurrency", value);
    }

    /** A limit that all replicas share, as do all subscribers that name it. */
    public Subscriber limit(Limit value) {
        return set("limit", value.fields);
    }

    /** Lets the values of this header take turns. Messages without it form one group. A schedule cannot have it. */
    public Subscriber groupBy(String header) {
        return set("group_by", Objects.requireNonNull(header));
    }

    /** With {@link #groupBy}, a limit that applies to each value of the header. */
    public Subscriber groupLimit(Limit value) {
        return set("group_limit", value.fields);
    }

    /** After this long, the handler's connection is closed and its thread is interrupted. The default is a minute. */
    public Subscriber timeout(Duration value) {
        return set("timeout_ms", value.toMillis());
    }

    /** The failures that quarantine a message. By default there is no limit. */
    public Subscriber attemptsMax(int value) {
        return set("attempts_max", value);
    }

    public Subscriber backoffFirst(Duration value) {
        return set("backoff_first_ms", value.toMillis());
    }

    public Subscriber backoffMax(Duration value) {
        return set("backoff_max_ms", value.toMillis());
    }

    /** Lets this many messages of a backlog share a transaction. */
    public Subscriber batchMax(int value) {
        return set("batch_max", value);
    }

    /** Runs only the newest of a key's waiting messages of one topic. The handler should read the current state, not the body. */
    public Subscriber latest() {
        return set("latest", true);
    }

    /** With {@link #latest}, holds an idle key for this long after its first message. Later messages do not extend the wait. */
    public Subscriber waitFor(Duration value) {
        return set("wait_ms", value.toMillis());
    }

    /** Lets a key's later messages run while one of its messages is quarantined. */
    public Subscriber continueAfterGiveUp() {
        return set("continue_after_give_up", true);
    }

    /** Discards a message once it has been quarantined for this long, which frees its key. By default, it stays until an operator acts. */
    public Subscriber discardAfter(Duration value) {
        return set("discard_after_ms", value.toMillis());
    }

    /** Receives from the broker with this URL, instead of the outbox. A test's drain ignores it. */
    public Subscriber broker(String url) {
        return set("broker", url);
    }

    /** For a schedule. After an outage, each tick covers at most this long, but at least one scheduled interval. */
    public Subscriber periodMax(Duration value) {
        return set("period_max_ms", value.toMillis());
    }

    /** Is applied once for each quarantine, in a transaction of its own. See {@link Delivery#giveUp}. */
    public Subscriber onGiveUp(Worker.Handler value) {
        return onGiveUp(value, null);
    }

    /** Gives that transaction an isolation level of its own. Null stands for the subscriber's level. */
    public Subscriber onGiveUp(Worker.Handler value, Isolation level) {
        onGiveUp = value;
        giveUpIsolation = level;
        return set("give_up", value != null);
    }

    Subscriber schedule(Schedule value) {
        return set("schedule", value.fields);
    }

    boolean usesTransaction() {
        return (boolean) options.get("transaction") || onGiveUp != null;
    }

    boolean isSchedule() {
        return options.containsKey("schedule");
    }

    private Subscriber set(String name, Object value) {
        options.put(name, value);
        return this;
    }
}
