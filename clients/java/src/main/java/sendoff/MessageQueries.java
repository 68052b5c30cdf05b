package sendoff;

import static sendoff.Database.text;

import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Instant;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;

/** Reads a message's details, and lists and counts of messages. */
final class MessageQueries {
    private static final String DETAILS = "outbox_message_details(:id, :source, CAST(:with_bodies AS boolean))";
    private static final String LIST =
        "outbox_list_messages(:subscriber, :state, :topic, :key, :after, CAST(:max_rows AS integer), CAST(:with_bodies AS boolean))";
    private static final String COUNT = "outbox_count_messages(:subscriber, :topic, :key)";

    /** The details are null in a row that only carries the cursor. */
    private record Listed(DeliveryDetails details, String next) {}

    private record Count(String state, long messages, boolean isCapped) {}

    private MessageQueries() {}

    /** Is empty for text that no message has as its id. Any text can come from a URL, whereas a wrong type is the caller's mistake. */
    static Optional<String> storableId(Object id) {
        try {
            return Optional.of(Check.text("id", id, Check.NAME_BYTES_MAX));
        } catch (SendoffException refusal) {
            if (id instanceof String) return Optional.empty();
            throw refusal;
        }
    }

    static Optional<MessageDetails> details(Database db, String id, String source, boolean withBodies) throws SQLException {
        var statement = SharedQueries.of(db, "message-details", DETAILS);
        var values = Map.of("id", id, "source", source, "with_bodies", SharedQueries.asDigit(withBodies));
        List<DeliveryDetails> rows = db.query(statement.sql(), MessageQueries::toDetails, statement.bind(values));

        List<DeliveryDetails> subscribers = rows.stream().filter(row -> row.subscriber() != null).toList();
        return rows.stream().findFirst().map(first -> new MessageDetails(first, subscribers));
    }

    static MessagePage list(Database db, MessageFilter filter) throws SQLException {
        var statement = SharedQueries.of(db, "list-messages", LIST);
        List<Listed> rows = db.query(statement.sql(), row -> new Listed(text(row, 1) == null ? null : toDetails(row), text(row, 18)),
            statement.bind(filter.parameters));

        return new MessagePage(rows.stream().map(Listed::details).filter(Objects::nonNull).toList(), rows.get(0).next());
    }

    static MessageCounts count(Database db, MessageFilter filter) throws SQLException {
        var statement = SharedQueries.of(db, "count-messages", COUNT);
        List<Count> rows = db.query(statement.sql(), row -> new Count(text(row, 1), row.getLong(2), row.getInt(3) == 1),
            statement.bind(filter.parameters));

        var counts = new LinkedHashMap<String, Long>();
        var capped = new LinkedHashSet<String>();
        for (Count row : rows) {
            counts.put(row.state(), row.messages());
            if (row.isCapped()) capped.add(row.state());
        }
        return new MessageCounts(Collections.unmodifiableMap(counts), Collections.unmodifiableSet(capped));
    }

    private static DeliveryDetails toDetails(ResultSet row) throws SQLException {
        int attempts = (int) Math.min(row.getLong(7), Integer.MAX_VALUE);

        return new DeliveryDetails(text(row, 1), text(row, 2), text(row, 3), text(row, 4), text(row, 5), text(row, 6), attempts,
            text(row, 8), time(row, 9), time(row, 10), time(row, 11), time(row, 12), time(row, 13), time(row, 14),
            text(row, 15), headers(text(row, 16)), row.getBytes(17));
    }

    private static Instant time(ResultSet row, int column) throws SQLException {
        long microseconds = row.getLong(column);
        return row.wasNull() ? null : Database.instant(microseconds);
    }

    /** Unreadable headers are left out, so that one damaged row cannot hide the rest of a page. */
    private static Map<String, String> headers(String json) {
        if (json == null) return null;

        try {
            return Json.read(json) instanceof Map<?, ?> stored ? Map.copyOf(Outbox.headers(stored)) : Map.of();
        } catch (SendoffException malformed) {
            return Map.of();
        }
    }
}
