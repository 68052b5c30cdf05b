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

/** Sends an upload of documents, prints each once, and writes a report when all are done. */
final class Uploads {
    private final Connection db;
    private final Sendoff sendoff;

    Uploads(Connection db) {
        this.db = db;
        sendoff = Sendoff.on(db, "uploads");
    }

    /** Commits the upload, its barrier and one message per document, or nothing. */
    void send(String upload, List<String> documents) throws SQLException {
        db.setAutoCommit(false);
        try {
            update("INSERT INTO uploads VALUES (?)", upload);
            sendoff.barrier(upload).create(documents, new Plan().continueWith("uploads.done").continueAfter(Duration.ofHours(1)));
            for (String document : documents) {
                String body = json("jsonb_build_object('upload', ?, 'document', ?)", upload, document);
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
            sendoff.handle("uploads", message, this::apply);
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
                String upload = field(message, "upload"), document = field(message, "document");
                update("INSERT INTO printed VALUES (?, ?)", upload, document);
                sendoff.barrier(upload).ack(document, Outcome.success());
            }
            case "uploads.done" -> {
                String upload = field(message, "barrier");
                var results = sendoff.barrier(upload).results();
                // If the upload was reopened, another continuation follows.
                if (sendoff.barrier(upload).epoch() != Integer.parseInt(field(message, "epoch"))) return;
                for (var result : results) {
                    update("INSERT INTO reports VALUES (?, ?, ?)", upload, result.member(), result.status());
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
