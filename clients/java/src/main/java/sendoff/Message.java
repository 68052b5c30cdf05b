package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Instant;
import java.util.HashMap;
import java.util.Map;

/** A message. Start with {@link #to}; each setter returns a copy. Source and id stay the same on redelivery. */
public record Message(String id, String source, String topic, String key, Map<String, String> headers, byte[] body, Instant dueAt) {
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

    public String text() {
        return new String(body, UTF_8);
    }

    @Override
    public String toString() {
        return "message " + source + "/" + id + " to " + topic;
    }

    /** Not in the constructor, because a delivery that was sent in SQL may break these rules. */
    Message checked() {
        if (id != null) Check.name("id", id);
        if (source != null) Check.name("source", source);
        if (key != null) Check.text("key", key, 1024);
        Check.topic(topic);
        Check.size("body", body.length, Check.BODY_BYTES_MAX);
        Check.that(dueAt == null || !dueAt.isBefore(EARLIEST) && dueAt.isBefore(TOO_LATE), "the due time is out of range");
        long size = 0;
        for (var header : headers.entrySet()) {
            Check.that(header.getKey().matches("[^\\p{Cc}\\p{Z}:]+"), "a header name is empty or has a space, colon or control character");
            Check.that(header.getValue().matches("[^\0\r\n]*"), "header " + header.getKey() + " has a NUL or a line break");
            size += Check.utf8("header name", header.getKey()).length + Check.utf8("header value", header.getValue()).length;
        }
        Check.size("set of headers", size, 64 << 10);
        return this;
    }
}
