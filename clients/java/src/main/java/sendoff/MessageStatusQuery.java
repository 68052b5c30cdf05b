package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;
import static sendoff.Database.text;

import java.io.IOException;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.List;

/** Reads a message's status with the query that all clients share. */
final class MessageStatusQuery {
    private static final String POSTGRES = "SELECT subscriber, state, attempts, error FROM sendoff.outbox_message_status(?::text, ?::text)";
    private static final String MYSQL_RESOURCE = "/sendoff/queries/message-status.mysql.sql";
    private static volatile String mysql;

    private MessageStatusQuery() {}

    static MessageStatus run(Sendoff sendoff, Object id, String source) {
        String checkedId;
        try {
            checkedId = Check.text("id", id, Check.NAME_BYTES_MAX);
        } catch (SendoffException refusal) {
            // Any text can come from a URL, whereas a wrong type is the caller's mistake.
            if (id instanceof String) return new MessageStatus("unknown", 0, null, List.of());
            throw refusal;
        }

        List<DeliveryStatus> rows = sendoff.read(db -> rows(db, checkedId, source));
        DeliveryStatus first = rows.get(0);
        List<DeliveryStatus> subscribers = rows.stream().filter(row -> !row.subscriber().isEmpty()).toList();
        return new MessageStatus(first.state(), first.attempts(), first.error(), subscribers);
    }

    private static List<DeliveryStatus> rows(Database db, String id, String source) throws SQLException {
        String sql = db.isPostgres() ? POSTGRES : mysql();
        var values = new Object[(int) sql.chars().filter(character -> character == '?').count()];
        Arrays.setAll(values, index -> index % 2 == 0 ? id : source);

        return db.query(sql, row -> new DeliveryStatus(text(row, 1), text(row, 2), row.getInt(3), text(row, 4)), values);
    }

    private static String mysql() {
        if (mysql != null) return mysql;

        try (var resource = MessageStatusQuery.class.getResourceAsStream(MYSQL_RESOURCE)) {
            Check.that(resource != null, "the class path lacks " + MYSQL_RESOURCE + "; keep the resources of Sendoff's jar");
            mysql = new String(resource.readAllBytes(), UTF_8);
            return mysql;
        } catch (IOException error) {
            throw new SendoffException("invalid", "cannot read " + MYSQL_RESOURCE + " from Sendoff's jar (" + error + ")");
        }
    }
}
