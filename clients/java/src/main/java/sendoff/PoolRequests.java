package sendoff;

import static java.lang.System.Logger.Level.DEBUG;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Semaphore;
import java.util.function.Supplier;

/** Tells the relay about the application's pool. A pool can block, so each request has a thread of its own. */
final class PoolRequests {
    private static final int RUNNING_MAX = 4;
    private static final int QUERY_SECONDS = 5;
    private final Semaphore probes = new Semaphore(RUNNING_MAX);
    private final Semaphore logins = new Semaphore(RUNNING_MAX);
    private final Worker worker;
    private final Sendoff sendoff;

    PoolRequests(Worker worker) {
        this.worker = worker;
        sendoff = worker.sendoff;
    }

    /** The field {@code pool} of the line {@code start}. It is empty if the pool hides its URL and cannot connect. */
    Optional<Map<String, Object>> describe(boolean mustMatch) {
        return worker.pool().jdbcUrl().flatMap(JdbcUrl::isPostgres).or(this::connectsToPostgres).map(isPostgres -> isPostgres
            ? Map.of("dialect", "postgres", "schema", sendoff.schema, "must_match", mustMatch)
            : Map.of("dialect", "mysql", "must_match", mustMatch));
    }

    /** The query runs in a transaction, because a routing pool may send other reads to a replica. */
    void probe(Relay relay, String sql) {
        answer(relay, probes, "probe", "value", () -> sendoff.transactions.atomically(() -> sendoff.read(db -> {
            try (var statement = db.connection().createStatement()) {
                statement.setQueryTimeout(QUERY_SECONDS);
                var row = statement.executeQuery(sql);
                return row.next() ? Database.text(row, 1) : null;
            }
        })));
    }

    void credentials(Relay relay) {
        answer(relay, logins, "credentials", "url", () -> worker.pool().url().orElse(null));
    }

    private Optional<Boolean> connectsToPostgres() {
        return Threads.supply("pool", () -> Optional.of(sendoff.read(Database::isPostgres)))
            .orTimeout(QUERY_SECONDS, SECONDS).exceptionally(error -> Optional.empty()).join();
    }

    private static void answer(Relay relay, Semaphore running, String type, String field, Supplier<String> lookUp) {
        if (!running.tryAcquire()) {
            relay.send(Map.of("type", type));
            return;
        }
        Threads.supply("pool", lookUp).whenComplete((value, error) -> {
            running.release();
            if (error != null) Sendoff.LOG.log(DEBUG, "the pool cannot answer the relay's " + type + " request", error);
            relay.send(value == null ? Map.of("type", type) : Map.of("type", type, field, value));
        });
    }
}
