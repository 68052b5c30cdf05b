package sendoff;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Function;
import java.util.function.Supplier;
import javax.sql.DataSource;
import sendoff.Transactions.Call;

/** The outbox, inbox and barriers, in the application's transaction. Spring Boot provides a thread-safe bean. */
public final class Sendoff {
    static final Log LOG = new Log(System.getLogger("sendoff"));
    /** A send waits for an uncommitted message with the same id. If that is the caller's, the database sees no deadlock. */
    private static final int OWN_TRANSACTION_SECONDS = 10;
    final Transactions transactions;
    final String schema;
    final Spans spans;
    private final String source;
    private final Function<Object, String> encoder;
    private final Supplier<Map<String, String>> trace;

    @FunctionalInterface
    public interface Handler<E extends Exception> {
        void apply(Message message) throws E;
    }

    /** The source is the default for messages. Only PostgreSQL uses the schema. */
    public Sendoff(Transactions transactions, String source, String schema) {
        this(transactions, source, schema, null, Map::of, Spans.NONE);
    }

    private Sendoff(Transactions transactions, String source, String schema, Function<Object, String> encoder,
            Supplier<Map<String, String>> trace, Spans spans) {
        Check.that(schema.matches("\\w+"), "the schema must consist of ASCII letters, digits and underscores");
        this.transactions = transactions;
        this.source = Check.name("source", source);
        this.schema = schema;
        this.encoder = encoder;
        this.trace = trace;
        this.spans = spans;
    }

    /**
     * For plain JDBC. Under Spring, use the bean instead.
     *
     * <p>Turn auto-commit off and commit yourself; only {@code handle} and {@code Testing.reset} commit for you.
     */
    public static Sendoff on(Connection connection, String source) {
        return on(connection, source, "sendoff");
    }

    public static Sendoff on(Connection connection, String source, String schema) {
        return new Sendoff(new JdbcTransactions(connection), source, schema);
    }

    /** Returns a copy whose {@link #toJson} uses this function. */
    public Sendoff withJson(Function<Object, String> value) {
        return new Sendoff(transactions, source, schema, value, trace, spans);
    }

    /** Returns a copy that adds the current trace's headers to each message that has no {@code traceparent}. */
    public Sendoff withTrace(Supplier<Map<String, String>> headers) {
        return new Sendoff(transactions, source, schema, encoder, headers, spans);
    }

    /** Returns a copy that gives each send a span. */
    public Sendoff withTracer(SendoffTracer tracer) {
        return new Sendoff(transactions, source, schema, encoder, trace, Spans.of(tracer, transactions.dataSource()));
    }

    /** Serializes with the application's mapper. */
    public String toJson(Object value) {
        Check.that(encoder != null, "this Sendoff has no JSON mapper; call withJson, or use Spring Boot's bean");
        return encoder.apply(value);
    }

    /**
     * Returns the message's id. A repeated id throws {@code duplicate} and leaves the transaction usable.
     *
     * <p>A send needs an open read-write transaction on Sendoff's database, and it must be the innermost one. A Kafka transaction may
     * surround it, but not be nested in it.
     *
     * <p>Each send flushes JPA, so that messages follow the order of concurrent updates. {@code sendAll} flushes once for many
     * messages. Do not send from an entity callback, which may run inside a flush.
     */
    public String send(Message message) {
        if (message.id() == null) return sendAll(List.of(message)).get(0);
        if (!sendOnce(message)) throw new SendoffException("duplicate", "the source has already used the id " + message.id());
        return message.id();
    }

    /**
     * For code that has no transaction: begins one, sends and commits. The message is not tied to any other write.
     * Inside a transaction on Sendoff's database it throws {@code invalid}, because {@link #send} belongs there.
     *
     * <p>Its transaction has a timeout of ten seconds. With {@code spring.jpa.open-in-view}, it also flushes the request's changed
     * entities, as any {@code @Transactional} method does.
     */
    public String sendInOwnTransaction(Message message) {
        return transactions.separately(() -> send(message), OWN_TRANSACTION_SECONDS);
    }

    /**
     * For plain JDBC: sends and commits on another connection of the pool. Under Spring, use the bean instead.
     *
     * <p>The pool must have a connection to spare.
     */
    public static String sendInOwnTransaction(DataSource dataSource, String source, Message message) {
        return sendInOwnTransaction(dataSource, source, "sendoff", message);
    }

    public static String sendInOwnTransaction(DataSource dataSource, String source, String schema, Message message) {
        var transactions = new PoolTransactions(Pool.outsideTransaction(dataSource), new ThreadLocal<>());
        return new Sendoff(transactions, source, schema).sendInOwnTransaction(message);
    }

    /** Sends an object as JSON. The key may be null. */
    public String sendJson(String topic, Object key, Object body) {
        var message = (key == null ? Message.to(topic) : Message.to(topic).key(key)).json(toJson(body));
        return send(body instanceof byte[] ? message.header(Message.JSON_TYPE_HEADER, "bytes") : message);
    }

    /** Like {@link #send}, but returns false for a repeated id. On PostgreSQL, an id of your own costs a savepoint. */
    public boolean sendOnce(Message message) {
        Check.that(message.id() != null, "sendOnce needs a message with an id");
        var rows = List.of(complete(message));
        return spans.send(rows, () -> write(db -> Outbox.unlessRepeated(db, db.isPostgres(), () -> Outbox.insert(db, rows))));
    }

    /** Sends the messages in order, with one JPA flush, and returns their ids. If an id is repeated, it sends none. */
    public List<String> sendAll(Collection<Message> messages) {
        var rows = messages.stream().map(this::complete).toList();
        boolean hasOwnIds = messages.stream().anyMatch(message -> message.id() != null);
        return spans.send(rows, () -> {
            if (!write(db -> Outbox.unlessRepeated(db, hasOwnIds, () -> Outbox.insert(db, rows)))) throw Outbox.repeated();
            return rows.stream().map(Message::id).toList();
        });
    }

    /** Withdraws a delayed message if the transaction commits. Returns false if there is no such message, or if it is due. */
    public boolean cancel(Object id) {
        return cancel(id, source);
    }

    public boolean cancel(Object id, String messageSource) {
        return write(db -> Outbox.cancel(db, Check.name("id", id), Check.name("source", messageSource)));
    }

    /**
     * Like {@link #cancel}, for a message that may also be due or running. Returns whether the message was unfinished.
     * After the commit, workers skip the message, and a running handler is interrupted. If it still succeeds, it commits as usual.
     * On PostgreSQL, the caller needs the role {@code canceller}.
     */
    public boolean abort(Object id) {
        return abort(id, source);
    }

    public boolean abort(Object id, String messageSource) {
        return write(db -> Outbox.abort(db, Check.name("id", id), Check.name("source", messageSource)));
    }

    /** Returns what has become of a message. It needs no worker and no transaction. */
    public MessageStatus messageStatus(Object id) {
        return messageStatus(id, source);
    }

    public MessageStatus messageStatus(Object id, String messageSource) {
        return MessageStatusQuery.run(this, id, Check.name("source", messageSource));
    }

    /** Like {@link #messageStatus}, with the message's times and results. It is empty if the message is unknown. */
    public Optional<MessageDetails> messageDetails(Object id) {
        return messageDetails(id, source);
    }

    public Optional<MessageDetails> messageDetails(Object id, String messageSource) {
        return details(id, messageSource, false);
    }

    /** Also reads the headers and body of a message that has not ended. On PostgreSQL, that needs the privilege to select them. */
    public Optional<MessageDetails> messageDetailsWithBodies(Object id) {
        return messageDetailsWithBodies(id, source);
    }

    public Optional<MessageDetails> messageDetailsWithBodies(Object id, String messageSource) {
        return details(id, messageSource, true);
    }

    /** Returns one page, at a bounded cost. It needs no worker and no transaction. */
    public MessagePage listMessages(MessageFilter filter) {
        return read(db -> MessageQueries.list(db, filter));
    }

    /** Counts the messages of the filter's subscriber, topic and key in each state, at a bounded cost. */
    public MessageCounts countMessages(MessageFilter filter) {
        return read(db -> MessageQueries.count(db, filter));
    }

    /**
     * Returns whether the message is new. If so, do the work in the same transaction. Prefer {@link #handle}.
     *
     * <p>Under Spring, {@code admit} requires {@code rollbackFor = Exception.class} on the innermost {@code @Transactional}, because a
     * checked exception would lose the message.
     *
     * <p>Under JTA, {@code admit} throws {@code invalid} outside a handler, because Sendoff cannot see that rule. Use {@code handle}.
     */
    public boolean admit(String consumer, String messageSource, Object id) {
        transactions.requireRollbackOnException();
        boolean isNew = write(new Admission(consumer, messageSource, id)::admit);
        if (isNew && InboxSweep.isDue() && !InboxSweep.runAfterCommit(this)) read(InboxSweep::run);
        return isNew;
    }

    /**
     * Applies a message once, and returns false for a duplicate. Any exception rolls back and is rethrown.
     * Under Spring it joins the current transaction or starts one. On a plain connection it always commits or rolls back.
     *
     * <p>After an exception, an outer transaction cannot commit. In a broker's listener, pass
     * {@code Message.to(topic).source(source).id(id)}.
     *
     * <p>Writes to a second data source cannot commit with the inbox, so give that data source a {@code Sendoff} of its own.
     * {@code handle} throws {@code no_transaction} if your method writes in a surrounding transaction of another PostgreSQL, MySQL or
     * MariaDB data source. On any other database, a surrounding transaction must be read-only.
     */
    public <E extends Exception> boolean handle(String consumer, Message message, Handler<E> handler) throws E {
        var admission = new Admission(consumer, message.source(), message.id());
        var needsSweep = new AtomicBoolean();
        boolean isNew = transactions.atomically(() -> {
            if (!write(admission::admit)) return false;
            transactions.confirmCommit(connection -> admission.exists(Database.of(transactions, connection, schema)));
            needsSweep.set(InboxSweep.isDue() && !InboxSweep.runAfterCommit(this));
            try (var guard = new Guard(admission)) {
                write(guard::begin);
                try {
                    handler.apply(message);
                } catch (Throwable error) {
                    rejectIfEnded(guard, error);
                    throw error;
                }
                finish(guard);
            }
            return true;
        });
        if (needsSweep.get()) InboxSweep.runInOwnTransaction(this);
        return isNew;
    }

    /** Names a barrier, which need not exist yet. */
    public Barrier barrier(Object id) {
        return new Barrier(this, Check.name("barrier id", id));
    }

    <T> T read(Call<Database, T> call) {
        return translated(() -> transactions.read(connection -> call.on(Database.of(transactions, connection, schema))));
    }

    <T> T write(Call<Database, T> call) {
        return translated(() -> transactions.write(connection -> call.on(Database.of(transactions, connection, schema))));
    }

    private void finish(Guard guard) {
        try {
            if (write(guard::finish)) return;
            throw new SendoffException("no_transaction",
                "the handler's transaction was rolled back; do not commit, roll back or swallow database errors");
        } catch (RuntimeException failure) {
            rejectIfEnded(guard, failure);
            throw failure;
        }
    }

    private void rejectIfEnded(Guard guard, Throwable failure) {
        Optional<SendoffException> rejection = Optional.empty();
        try {
            rejection = read(db -> guard.rejectionAfter(db, failure));
        } catch (RuntimeException second) {
            failure.addSuppressed(second);
        }

        if (rejection.isPresent()) throw rejection.get();
    }

    private Optional<MessageDetails> details(Object id, String messageSource, boolean withBodies) {
        Check.name("source", messageSource);
        return MessageQueries.storableId(id).flatMap(checked -> read(db -> MessageQueries.details(db, checked, messageSource, withBodies)));
    }

    private <T> T translated(Transactions.Work<T, SQLException> work) {
        try {
            return work.run();
        } catch (SQLException error) {
            throw transactions.translate(SendoffException.of(error));
        }
    }

    /** Checks an application's message, and fills in its defaults. */
    Message complete(Message message) {
        var headers = new HashMap<>(message.headers());
        boolean hasOwnTrace = headers.keySet().stream().anyMatch("traceparent"::equalsIgnoreCase);
        if (!hasOwnTrace && !Attempt.startsNewTrace(message)) headers.putAll(trace.get());
        return new Message(message.id() == null ? Outbox.newId() : message.id(), message.source() == null ? source : message.source(),
            message.topic(), message.key(), headers, message.body(), message.dueAt()).checked();
    }

    String source() {
        return source;
    }
}
