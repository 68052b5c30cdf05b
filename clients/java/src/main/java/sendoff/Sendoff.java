package sendoff;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.UUID;
import sendoff.Transactions.Call;

/** The outbox, inbox and barriers, in the application's transaction. Spring Boot provides a thread-safe bean. */
public final class Sendoff {
    static final System.Logger LOG = System.getLogger("sendoff");
    private static final int MYSQL_DUPLICATE = 1062;
    private final Transactions transactions;
    private final String source;
    private final String schema;

    @FunctionalInterface
    public interface Handler<E extends Exception> {
        void apply(Message message) throws E;
    }

    /** The source is the default for messages. Only PostgreSQL uses the schema. */
    public Sendoff(Transactions transactions, String source, String schema) {
        Check.that(schema.matches("\\w+"), "the schema must consist of ASCII letters, digits and underscores");
        this.transactions = transactions;
        this.source = Check.name("source", source);
        this.schema = schema;
    }

    /** For plain JDBC. Under Spring, use the bean instead. */
    public static Sendoff on(Connection connection, String source) {
        return on(connection, source, "sendoff");
    }

    public static Sendoff on(Connection connection, String source, String schema) {
        return new Sendoff(new JdbcTransactions(connection), source, schema);
    }

    /** Returns the message's id. A repeated id throws {@code duplicate} and leaves the transaction usable. */
    public String send(Message message) {
        if (message.id() == null) return write(db -> insert(db, message.checked()));
        if (!sendOnce(message)) throw new SendoffException("duplicate", "the source has already used the id " + message.id());
        return message.id();
    }

    /** Like {@link #send}, but returns false for a repeated id. On PostgreSQL, an id of your own costs a savepoint. */
    public boolean sendOnce(Message message) {
        Check.that(message.checked().id() != null, "sendOnce needs a message with an id");
        return write(db -> {
            // After an error, PostgreSQL turns COMMIT into a rollback, and pgJDBC reports success.
            // Not setSavepoint(), whose numbered names would flood the server's statement statistics.
            if (db.isPostgres()) db.update("SAVEPOINT sendoff_send");
            boolean isNew = true;
            try {
                insert(db, message);
            } catch (SQLException error) {
                if (!isRepeatedId(db, error)) throw error;
                if (db.isPostgres()) db.update("ROLLBACK TO SAVEPOINT sendoff_send");
                isNew = false;
            }
            if (db.isPostgres()) db.update("RELEASE SAVEPOINT sendoff_send");
            return isNew;
        });
    }

    /** Returns whether the message is new. If so, do the work in the same transaction. Prefer {@link #handle}. */
    public boolean admit(String consumer, String messageSource, Object id) {
        transactions.requireRollbackOnException();
        return write(new Admission(consumer, messageSource, id)::admit);
    }

    /**
     * Applies a message once, and returns false for a duplicate. Any exception rolls back and is rethrown.
     * Under Spring it joins the current transaction or starts one. On a plain connection it always commits or rolls back.
     */
    public <E extends Exception> boolean handle(String consumer, Message message, Handler<E> handler) throws E {
        var admission = new Admission(consumer, message.source(), message.id());
        return transactions.atomically(() -> {
            if (!write(admission::admit)) return false;
            try (var guard = new Guard(admission)) {
                write(guard::begin);
                try {
                    handler.apply(message);
                } catch (Throwable error) {
                    try {
                        read(guard::release);
                    } catch (RuntimeException second) {
                        error.addSuppressed(second);
                    }
                    throw error;
                }
                if (write(guard::finish)) return true;
            }
            throw new SendoffException("no_transaction",
                "the handler's transaction was rolled back; do not commit, roll back or swallow database errors");
        });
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

    private <T> T translated(Transactions.Work<T, SQLException> work) {
        try {
            return work.run();
        } catch (SQLException error) {
            throw transactions.translate(SendoffException.of(error));
        }
    }

    String insert(Database db, Message message) throws SQLException {
        String id = message.id() == null ? newId() : message.id();
        String sql = db.isPostgres()
            ? "INSERT INTO sendoff.outbox (id, source, topic, key, headers, body, due_at) VALUES (?, ?, ?, ?, ?::jsonb, ?, ?::timestamptz)"
            : "INSERT INTO sendoff_outbox (id, source, topic, `key`, headers, body, due_at) VALUES (?, ?, ?, ?, ?, ?, ?)";
        db.update(sql, id, message.source() == null ? source : message.source(), message.topic(), message.key(),
            Json.write(message.headers()), message.body(), message.dueAt() == null ? null : time(db, message.dueAt()));
        return id;
    }

    private static Object time(Database db, Instant time) {
        return db.isPostgres() ? time.truncatedTo(ChronoUnit.MICROS).toString() : time.getEpochSecond() * 1_000_000 + time.getNano() / 1000;
    }

    private static boolean isRepeatedId(Database db, SQLException error) {
        if (!db.isPostgres()) return error.getErrorCode() == MYSQL_DUPLICATE;
        return "23505".equals(error.getSQLState()) && error.getMessage().contains("message_key_pkey");
    }

    /** A UUIDv7. Ids that grow with time keep their index compact. */
    private static String newId() {
        var random = UUID.randomUUID();
        long high = System.currentTimeMillis() << 16 | 0x7000 | random.getMostSignificantBits() & 0xfff;
        return new UUID(high, random.getLeastSignificantBits()).toString();
    }
}
