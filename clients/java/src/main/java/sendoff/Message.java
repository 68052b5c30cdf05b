package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Instant;
import java.util.Base64;
import java.util.HashMap;
import java.util.Map;
import java.util.regex.Pattern;

/** A message. Start with {@link #to}; each setter returns a copy. Source and id stay the same on redelivery. */
public record Message(String id, String source, String topic, String key, Map<String, String> headers, byte[] body, Instant dueAt) {
    /** Jackson writes bytes as a Base64 string. This header tells them from an ordinary string. */
    static final String JSON_TYPE_HEADER = "sendoff-json-type";
    private static final Pattern JSON_CONTENT = Pattern.compile("(?i)\\s*application/([^;]*\\+)?json\\s*(;.*)?");
    private static final Instant EARLIEST = Instant.parse("0001-01-01T00:00:00Z");
    private static final Instant TOO_LATE = Instant.parse("9999-12-30T22:00:01Z");

    public Message {
        headers = Map.copyOf(headers);
    }

    public static Message to(String topic) {
        return new Message(null, null, topic, null, Map.of(), new byte[0], null);
    }

    /** A String, UUID, Long or Integer. The default is a new UUID. */
    public Message id(Object value) {
        return new Message(Check.name("id", value), source, topic, key, headers, body, dueAt);
    }

    public Message source(String value) {
        return new Message(id, value, topic, key, headers, body, dueAt);
    }

    /** A String, UUID, Long or Integer. Messages with the same key are delivered in order. */
    public Message key(Object value) {
        return new Message(id, source, topic, Check.text("key", value, 1024), headers, body, dueAt);
    }

    public Message header(String name, String value) {
        var more = new HashMap<>(headers);
        more.put(name, value);
        return new Message(id, source, topic, key, more, body, dueAt);
    }

    public Message body(byte[] value) {
        return new Message(id, source, topic, key, headers, value, dueAt);
    }

    /** Sends serialized JSON unchanged, with a content type unless there already is one. */
    public Message json(String value) {
        boolean hasType = headers.keySet().stream().anyMatch("content-type"::equalsIgnoreCase);
        return (hasType ? this : header("content-type", "application/json")).body(Check.utf8("body", value));
    }

    public Message dueAt(Instant value) {
        return new Message(id, source, topic, key, headers, body, value);
    }

    /** What the broker delivered, or null if the message came from no broker. */
    public BrokerRecord record() {
        return BrokerRecord.read(headers);
    }

    /** Whether this is a Kafka record with a null value. */
    public boolean isTombstone() {
        return body.length == 0 && "true".equals(headers.get("kafka-tombstone"));
    }

    public String text() {
        return new String(body, UTF_8);
    }

    /** Like {@link #text}, but decodes a string or null that was sent as JSON. */
    public String stringValue() {
        String text = text();
        boolean isJson = headers.entrySet().stream()
            .anyMatch(header -> header.getKey().equalsIgnoreCase("content-type") && JSON_CONTENT.matcher(header.getValue()).matches());
        if (!isJson || !text.strip().startsWith("\"") && !text.strip().equals("null")) return text;
        try {
            return (String) Json.read(text);
        } catch (SendoffException malformed) {
            return text;
        }
    }

    /** Like {@link #body}, but decodes the bytes that were sent with {@link Sendoff#sendJson}. */
    public byte[] bytesValue() {
        // A handler may have forwarded the header with another body.
        if (!"bytes".equals(headers.get(JSON_TYPE_HEADER)) || !text().startsWith("\"")) return body;
        try {
            return Base64.getDecoder().decode(stringValue());
        } catch (IllegalArgumentException malformed) {
            return body;
        }
    }

    @Override
    public String toString() {
        return "message " + source + "/" + id + " to " + topic;
    }

    /** Not in the constructor, because a delivery that was sent in SQL may break these rules. */
    Message checked() {
        // A handler may pass on its message's headers, but the record describes only that message.
        if (headers.containsKey(BrokerRecord.HEADER)) {
            var own = new HashMap<>(headers);
            own.remove(BrokerRecord.HEADER);
            return new Message(id, source, topic, key, own, body, dueAt).checked();
        }

        if (id != null) Check.name("id", id);
        if (source != null) Check.name("source", source);
        if (key != null) Check.text("key", key, 1024);
        Check.topic(topic);
        Check.size("body", body.length, Check.BODY_BYTES_MAX);
        Check.that(dueAt == null || !dueAt.isBefore(EARLIEST) && dueAt.isBefore(TOO_LATE), "the due time is out of range");
        Check.headers(headers);
        return this;
    }
}
