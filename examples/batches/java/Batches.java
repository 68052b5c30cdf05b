import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import sendoff.Message;
import sendoff.Outcome;
import sendoff.Plan;
import sendoff.Sendoff;
import sendoff.SendoffException;

/** Sends a batch of documents, prints each once, and writes a report when all are done. */
final class Batches {
    private final Connection db;
    private final Sendoff sendoff;

    Batches(Connection db) {
        this.db = db;
        sendoff = Sendoff.on(db, "batches");
    }

    /** Commits the batch, its barrier and one message per document, or nothing. */
    void send(String batch, List<String> documents) throws SQLException {
        db.setAutoCommit(false);
        try {
            update("INSERT INTO batches VALUES (?)", batch);
            sendoff.barrier(batch).create(documents, new Plan().continueWith("batches.done").continueAfter(Duration.ofHours(1)));
            for (String document : documents) {
                String body = json("jsonb_build_object('batch', ?, 'document', ?)", batch, document);
                sendoff.send(Message.to("documents.sent").key(document).json(body));
            }
            db.commit();
        } finally {
            db.rollback();
        }
    }

    /** Applies a message once, and rejects it if no retry can help. */
    void handle(Message message) throws SQLException {
        try {
            sendoff.handle("batches", message, this::apply);
        } catch (SQLException error) {
            if (String.valueOf(error.getSQLState()).matches("2[23]...")) throw SendoffException.reject("bad data");
            throw error;
        } catch (SendoffException error) {
            throw error.code().matches("database|no_transaction|rejected") ? error : SendoffException.reject(error.getMessage());
        }
    }

    private void apply(Message message) throws SQLException {
        switch (message.topic()) {
            case "documents.sent" -> {
                String batch = field(message, "batch"), document = field(message, "document");
                update("INSERT INTO printed VALUES (?, ?)", batch, document);
                sendoff.barrier(batch).ack(document, Outcome.success());
            }
            case "batches.done" -> {
                String batch = field(message, "barrier");
                var results = sendoff.barrier(batch).results();
                // If the batch was reopened, another continuation follows.
                if (sendoff.barrier(batch).epoch() != Integer.parseInt(field(message, "epoch"))) return;
                for (var result : results) {
                    update("INSERT INTO reports VALUES (?, ?, ?)", batch, result.member(), result.status());
                }
            }
            default -> throw SendoffException.reject("unknown topic");
        }
    }

    private String field(Message message, String name) throws SQLException {
        return json("?::jsonb ->> ?", message.text(), name);
    }

    /** The JDK has no JSON library, so PostgreSQL stands in for your own. */
    private String json(String expression, Object... values) throws SQLException {
        try (var statement = prepare("SELECT " + expression, values); var row = statement.executeQuery()) {
            row.next();
            return row.getString(1);
        }
    }

    private void update(String sql, Object... values) throws SQLException {
        try (var statement = prepare(sql, values)) {
            statement.executeUpdate();
        }
    }

    private PreparedStatement prepare(String sql, Object... values) throws SQLException {
        var statement = db.prepareStatement(sql);
        for (int index = 0; index < values.length; index++) {
            statement.setObject(index + 1, values[index]);
        }
        return statement;
    }
}
