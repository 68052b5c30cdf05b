package sendoff;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import javax.sql.DataSource;

/**
 * Runs handlers in this process, fed by a relay that runs as its child. Subscribe and set the options before starting it.
 *
 * <p>Each attempt has a new thread, so thread-local values such as the MDC start empty. Messages that share a transaction through
 * {@code batchMax} share that thread.
 *
 * <p>At a timeout, the handler's connection is closed and its thread is interrupted. On MySQL, a running statement may keep its locks
 * until it ends.
 *
 * <p>The stack that operators see starts with the root cause and its frames. After a timeout, it shows where the handler was.
 */
public final class Worker implements AutoCloseable {
    private static final Duration STOP_WAIT = Duration.ofSeconds(30);
    private static final Duration DRAIN_WAIT = Duration.ofMinutes(1);
    private static final int UNDECODABLE_MAX = 1000;
    final Sendoff sendoff;
    final Isolator isolator;
    final Map<String, Subscriber> subscribers = new LinkedHashMap<>();
    /** By the delivery's seq. After a shared transaction fails, the relay sends each message again. Only then can one be quarantined. */
    final Map<Long, SendoffException> finalRejections = new ConcurrentHashMap<>();
    Spans spans;
    /** For {@link #drain}. */
    private final AtomicReference<CompletableFuture<Throwable>> firstError = new AtomicReference<>();
    private final Set<Long> undecodable = ConcurrentHashMap.newKeySet();
    private final Map<String, String> variables = new HashMap<>();
    private final List<Around> wrappers = new ArrayList<>();
    private final List<Around> transactionWrappers = new ArrayList<>();
    private Integer concurrency;
    private String binary;
    private volatile Supervisor supervisor;

    /** Throw {@link RetryAfter} or {@link SendoffException#reject}, or anything else to use an attempt. */
    @FunctionalInterface
    public interface Handler {
        void apply(Delivery delivery) throws Exception;
    }

    /** Has the same outcomes as a {@link Handler}. */
    @FunctionalInterface
    public interface TickHandler {
        void apply(Delivery delivery, Tick tick) throws Exception;
    }

    @FunctionalInterface
    public interface Step {
        void run() throws Exception;
    }

    /** Must run the handler once, on this thread. It can replace the handler's error, but not hide it. */
    @FunctionalInterface
    public interface Around {
        void wrap(Delivery delivery, Step handler) throws Exception;
    }

    /**
     * Like {@link Around}, but it starts before the handler has a connection, and ends after the commit or rollback.
     *
     * <p>The hook must call {@code run} on the same thread, outside any transaction.
     */
    @FunctionalInterface
    public interface AroundTransaction {
        void wrap(Delivery delivery, Step transaction) throws Exception;
    }

    /**
     * For plain JDBC. The source is the default for the messages that handlers send.
     *
     * <p>Do not use it under JTA. A {@code @Transactional} handler would commit on another connection, so a crash could apply it
     * twice. The worker warns of this on Agroal, Atomikos and WildFly data sources.
     */
    public Worker(DataSource dataSource, String source) {
        this(dataSource, source, "sendoff");
    }

    public Worker(DataSource dataSource, String source, String schema) {
        this(new Sendoff(new PoolTransactions(dataSource, new ThreadLocal<>()), source, schema));
    }

    /** Runs handlers in that bean's transactions. */
    public Worker(Sendoff sendoff) {
        this.sendoff = sendoff;
        isolator = new Isolator(sendoff);
        spans = sendoff.spans;
    }

    /** Calls the handler for each message whose topic matches, in a transaction in which it is applied once. */
    public Subscriber subscribe(String name, String topic, Handler handler) {
        return subscribe(name, List.of(topic), handler);
    }

    public Subscriber subscribe(String name, List<String> topics, Handler handler) {
        Check.that(supervisor == null, "subscribe before starting the worker");
        var added = new Subscriber(Check.name("subscriber's name", name), topics, handler);
        Check.that(subscribers.putIfAbsent(name, added) == null, "two subscribers are called " + name + "; give one several topics");
        return added;
    }

    /** Calls the handler for each tick, in a transaction in which it is applied once across all replicas. */
    public Subscriber schedule(String name, Schedule schedule, TickHandler handler) {
        return subscribe(name, List.of(), delivery -> handler.apply(delivery, delivery.tick())).schedule(schedule);
    }

    /** How many handlers hold a transaction at once. The default is half of the pool, and at most 8. */
    public Worker concurrency(int value) {
        concurrency = value;
        return this;
    }

    /**
     * The URL of the pool's database. The default is {@code SENDOFF_STORE}, then the configuration file, then the pool's own.
     *
     * <p>The relay takes its URL, login and TLS settings from HikariCP, {@code PGSimpleDataSource} or Spring's driver-based data
     * sources. With another pool or a Java trust store, set this option, which is {@code sendoff.worker.store} under Spring Boot. If
     * no store is configured, the client also finds HikariCP behind a wrapper that implements {@code unwrap}. It does not look behind
     * a routing data source.
     *
     * <p>Commands take the same JDBC URL. The relay cannot read the JVM's trust store, so name a private authority in the URL, as
     * with MariaDB's {@code serverSslCert}. When the database refuses the relay's login, the relay takes the pool's current user and
     * password.
     */
    public Worker store(String url) {
        return set("SENDOFF_STORE", url);
    }

    /** The target of topics that have no subscriber. */
    public Worker to(String url) {
        return set("SENDOFF_TO", url);
    }

    /** The address of the console, health checks and metrics. */
    public Worker listen(String address) {
        return set("SENDOFF_RELAY_LISTEN", address);
    }

    /** The relay's configuration file. */
    public Worker config(String path) {
        return set("SENDOFF_CONFIG", path);
    }

    /** The default is {@code SENDOFF_BINARY}, then the jar sendoff-cli, then the PATH. */
    public Worker binary(String path) {
        binary = path;
        return this;
    }

    /** Wraps every handler. The first one that is added is the outermost. */
    public Worker around(Around wrapper) {
        wrappers.add(wrapper);
        return this;
    }

    /**
     * Wraps every handler with its transaction, so it can choose a tenant. Messages then never share a transaction.
     *
     * <p>Hibernate asks its {@code CurrentTenantIdentifierResolver} when the transaction begins, which is before the listener and
     * {@code Worker.Around} run. So set the tenant in this hook, for example in the {@code ThreadLocal} that your resolver reads.
     * Under Spring Boot, declare the hook as a bean.
     */
    public Worker aroundTransaction(AroundTransaction wrapper) {
        Check.that(supervisor == null, "add aroundTransaction before starting the worker");
        transactionWrappers.add(wrapper::wrap);
        return this;
    }

    /** Gives each attempt a span. The default is the tracer of the worker's {@link Sendoff}. */
    public Worker tracer(SendoffTracer tracer) {
        spans = Spans.of(tracer, sendoff.transactions.dataSource());
        return this;
    }

    /**
     * Creates or upgrades Sendoff's tables. The database is that of {@link #store}, or else the pool's, or else the environment's.
     *
     * <p>On PostgreSQL, if HikariCP runs {@code SET ROLE} in {@code connectionInitSql}, the migration uses that role. The role must
     * own Sendoff's tables or be able to create them, and the login must inherit its rights. Otherwise the login migrates, as it does
     * with {@code sendoff.worker.store}. To have both the migration and the relay use a role in any case, add
     * {@code options=-crole%3DNAME} to the URL.
     */
    public void migrate() {
        var command = command("migrate");
        String poolUrl = command.environment().get("SENDOFF_POOL_URL");
        // A wrapper may connect otherwise than the pool behind it, so any configured store comes before that pool.
        boolean hasStore = pool().ownUrl().isPresent() ? !variables.getOrDefault("SENDOFF_STORE", "").isEmpty()
            : Migration.mayHaveStore(command);
        if (poolUrl == null || hasStore) Migration.run(command);
        else Migration.runAs(PoolRole.ifOwner(pool(), sendoff.schema), poolUrl, command);
    }

    /**
     * Returns once the subscribers are registered: they get every message that commits after that.
     * If the database is unreachable, it returns after 10 seconds with a warning, and the relay keeps trying.
     */
    public void start() {
        start(false);
    }

    private synchronized void start(boolean isForDrain) {
        Check.that(supervisor == null, "the worker has already been started");
        Check.that(!subscribers.isEmpty(), "the worker has no subscriber");
        if (!transactionWrappers.isEmpty()) subscribers.forEach(Worker::ignoreBatchMax);
        refuseIfOutsideJta();
        firstError.set(new CompletableFuture<>());
        var starting = new Supervisor(this, pool().concurrency(concurrency), isForDrain);
        starting.start();
        supervisor = starting;
    }

    /** An application's own {@link Transactions} may well join JTA. */
    private void refuseIfOutsideJta() {
        if (!(sendoff.transactions instanceof PoolTransactions) || !pool().isManagedByJta()) return;

        List<String> names = subscribers.keySet().stream().filter(name -> subscribers.get(name).usesTransaction()).toList();
        Check.that(names.isEmpty(), "the data source is managed by JTA, but the worker is not, so what " + String.join(", ", names)
            + " writes in @Transactional methods could be applied twice; create the worker from a Sendoff with JtaTransactions");
    }

    private static void ignoreBatchMax(String name, Subscriber subscriber) {
        if ((int) subscriber.options.getOrDefault("batch_max", 1) <= 1) return;

        subscriber.batchMax(1);
        Sendoff.LOG.log(WARNING, "the batchMax of " + name + " is ignored, because aroundTransaction needs a transaction for each message");
    }

    /** Whether the relay is running, has registered the subscribers, and can use the database. */
    public boolean isReady() {
        Supervisor current = supervisor;
        return current != null && current.isReady();
    }

    /** Waits for running handlers, and then rolls back the rest. Their messages are delivered again. */
    public synchronized void stop(Duration wait) {
        if (supervisor != null) supervisor.stop(wait);
        supervisor = null;
    }

    /** Stops, and waits for up to 30 seconds. */
    @Override
    public void close() {
        stop(STOP_WAIT);
    }

    /** Drains for up to a minute. */
    public void drain() throws Exception {
        drain(DRAIN_WAIT);
    }

    /**
     * For tests: handles the committed messages that are due, and throws the first error of a handler since the last drain.
     * A worker that is not running is started for the call, and then stopped.
     *
     * <p>It sees only committed messages, so the test must not be {@code @Transactional}. It fails if the relay and the pool reach
     * different outboxes. A topic that no listener takes is logged, and does not fail it.
     *
     * <p>Under Spring Boot, a worker that {@code sendoff.worker.enabled=false} has disabled makes no ticks, and its drain ignores
     * {@code waitFor}.
     */
    public void drain(Duration limit) throws Exception {
        drain(Map.of("type", "drain"), limit);
    }

    /** For tests: runs one tick of a schedule as if it were due at that time, and then drains for up to a minute. */
    public void runTick(String name, Instant at) throws Exception {
        runTick(name, at, null);
    }

    /** Also sets {@link Tick#since}. With null, the relay chooses it. */
    public void runTick(String name, Instant at, Instant since) throws Exception {
        Check.that(subscribers.containsKey(name) && subscribers.get(name).isSchedule(), "the worker has no schedule called " + name);
        var tick = new HashMap<>(Map.of("name", name, "at", at.toString()));
        if (since != null) tick.put("since", since.toString());
        drain(Map.of("type", "drain", "tick", tick), DRAIN_WAIT);
    }

    private void drain(Map<String, Object> request, Duration limit) throws Exception {
        Check.that(!sendoff.transactions.isOpen(), "drain sees only committed messages, so it cannot run inside a transaction;"
            + " remove @Transactional from the test, or commit first");
        boolean wasRunning = supervisor != null;
        if (!wasRunning) start(true);
        try {
            Relay relay = supervisor.relay();
            var late = new SendoffException("timeout", "the worker has not drained in " + limit.toMillis() + " ms; see the relay's log");
            Object first = CompletableFuture.anyOf(firstError.get(), relay.drain(request), relay.ended)
                .completeOnTimeout(late, limit.toMillis(), MILLISECONDS).get();
            if (first != null) firstError.set(new CompletableFuture<>());
            rethrow((Throwable) first);
        } finally {
            if (!wasRunning) close();
        }
    }

    /** A restart tries undecodable messages again. Their repeated errors must not fail the drain of a later test. */
    void failDrain(Delivery delivery, Throwable error) {
        if (undecodable.size() >= UNDECODABLE_MAX) undecodable.clear();
        boolean isRepeat = SendoffException.isUndecodable(Failure.unwrap(error)) && !undecodable.add(delivery.seq());
        if (!isRepeat) firstError.get().complete(error);
    }

    /** Reads the pool's settings each time, because its password may have been rotated. */
    ProcessBuilder command(String subcommand) {
        var command = new ProcessBuilder(Binary.find(binary), subcommand);
        var environment = command.environment();
        // The relay would warn of Spring's properties, which are not its settings.
        environment.keySet().removeIf(name -> name.matches("SENDOFF_(WORKER_.*|LIMITS_.*|SCHEMA|MIGRATE|POOL_URL)"));
        environment.putAll(variables);
        environment.put("SENDOFF_POSTGRES_SCHEMA", sendoff.schema);
        pool().url().ifPresent(url -> environment.put("SENDOFF_POOL_URL", url));
        return command;
    }

    void call(Handler handler, Delivery delivery) throws Exception {
        wrapped(wrappers, delivery, () -> {
            handler.apply(delivery);
            // An empty write flushes JPA, so that the wrappers cover its callbacks and see its errors.
            if (!wrappers.isEmpty() && sendoff.transactions.isOpen()) sendoff.write(db -> null);
        });
    }

    void callAroundTransaction(Delivery delivery, Step transaction) throws Exception {
        wrapped(transactionWrappers, delivery, () -> {
            // Otherwise the delivery would count as done before anything had committed.
            Check.that(transactionWrappers.isEmpty() || Attempt.isOnThisThread() && !sendoff.transactions.isOpen(),
                "aroundTransaction must run the handler on its own thread, and outside any transaction");
            transaction.run();
        });
    }

    private static void wrapped(List<Around> hooks, Delivery delivery, Step handler) throws Exception {
        if (hooks.isEmpty()) {
            handler.run();
            return;
        }
        var outcome = new CompletableFuture<Throwable>();
        hooks.get(0).wrap(delivery, () -> {
            try {
                if (!outcome.isDone()) wrapped(hooks.subList(1, hooks.size()), delivery, handler);
                outcome.complete(null);
            } catch (Throwable error) {
                outcome.complete(error);
            }
            rethrow(outcome.join());
        });
        Check.that(outcome.isDone(), "around must run the handler before it returns");
        rethrow(outcome.join());
    }

    static void rethrow(Throwable error) throws Exception {
        if (error instanceof Error fatal) throw fatal;
        if (error != null) throw error instanceof Exception usual ? usual : new Exception(error);
    }

    Pool pool() {
        Check.that(sendoff.transactions.dataSource() != null, "a worker needs a DataSource, not a single connection");
        return Pool.of(sendoff.transactions.dataSource());
    }

    private Worker set(String variable, String value) {
        if (value != null) variables.put(variable, value);
        return this;
    }
}
