package sendoff;

import static sendoff.Database.text;

import java.sql.SQLException;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;

/** Reads a message's status with the query that all clients share. */
final class MessageStatusQuery {
    private static final String POSTGRES = "SELECT subscriber, state, attempts, error FROM sendoff.outbox_message_status(?::text, ?::text)";

    private MessageStatusQuery() {}

    static MessageStatus run(Sendoff sendoff, Object id, String source) {
        Optional<String> checkedId = MessageQueries.storableId(id);
        if (checkedId.isEmpty()) return new MessageStatus("unknown", 0, null, List.of());

        List<DeliveryStatus> rows = sendoff.read(db -> rows(db, checkedId.get(), source));
        DeliveryStatus first = rows.get(0);
        List<DeliveryStatus> subscribers = rows.stream().filter(row -> !row.subscriber().isEmpty()).toList();
        return new MessageStatus(first.state(), first.attempts(), first.error(), subscribers);
    }

    private static List<DeliveryStatus> rows(Database db, String id, String source) throws SQLException {
        String sql = db.isPostgres() ? POSTGRES : SharedQueries.mysql("message-status").sql();
        var values = new Object[(int) sql.chars().filter(character -> character == '?').count()];
        Arrays.setAll(values, index -> index % 2 == 0 ? id : source);

        return db.query(sql, row -> new DeliveryStatus(text(row, 1), text(row, 2), row.getInt(3), text(row, 4)), values);
    }
}
