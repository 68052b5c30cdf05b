package sendoff;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.regex.Pattern;

/** The options of a new barrier. Each method changes this plan and returns it. */
public final class Plan {
    private static final Duration DEADLINE_MAX = Duration.ofHours(167);
    private static final int ANSWER_TOPICS_MAX = 100;
    /** A continuation's own headers are accepted, so that its handler can pass them on to the next barrier. */
    private static final Pattern RESERVED_HEADER = Pattern.compile("(?i)sendoff-(?!barrier(-epoch|-reason)?\\z)");
    final Map<String, Object> options = new TreeMap<>();

    /** The topic that gets a message when the barrier completes. */
    public Plan continueWith(String topic) {
        return set("continue_with", Check.topic(topic));
    }

    /**
     * The headers that the continuation carries. A batch's members do not get them.
     * Sendoff's own headers of a continuation are ignored, and other names that begin with {@code sendoff-} are reserved.
     */
    public Plan headers(Map<String, String> headers) {
        headers.forEach((name, value) -> {
            Check.that(name != null && value != null, "a header's name or value is null");
            Check.that(!RESERVED_HEADER.matcher(name).lookingAt(), "the header " + name + " is reserved");
        });
        Check.headers(headers);

        options.remove("headers");
        return headers.isEmpty() ? this : set("headers", new TreeMap<>(headers));
    }

    /** JSON for the continuation to read with {@link Barrier#status}. */
    public Plan state(String json) {
        Check.size("state", Check.utf8("state", json).length, 256 << 10);
        return set("state", Json.parse(json));
    }

    /** Marks the barrier as overdue after this long, and keeps waiting. */
    public Plan deadline(Duration wait) {
        Check.that(wait.compareTo(Duration.ZERO) > 0 && wait.compareTo(DEADLINE_MAX) <= 0, "the deadline must be within 167 hours");
        return set("deadline_s", wait.minusNanos(1).toSeconds() + 1);
    }

    /** Sets a deadline at which the barrier continues without its missing members. */
    public Plan continueAfter(Duration wait) {
        return deadline(wait).set("on_deadline", "continue");
    }

    /** The topics whose handlers acknowledge the members. The deadline then waits only for their earlier messages. */
    public Plan answeredBy(String... topics) {
        Check.that(topics.length > 0 && topics.length <= ANSWER_TOPICS_MAX, "answeredBy needs 1 to " + ANSWER_TOPICS_MAX + " topics");
        for (String topic : topics) Check.pattern(topic);
        return set("answered_by", List.of(topics));
    }

    public Plan atLeast(int members) {
        Check.that(members > 0, "atLeast must be positive");
        return set("at_least", members);
    }

    public Plan countingSuccessful() {
        return set("counting", "successful");
    }

    public Plan firstFailureEnds() {
        return set("first_failure_ends", true);
    }

    /** Lets the barrier grow. It cannot complete until it is sealed. */
    public Plan unsealed() {
        return set("sealed", false);
    }

    private Plan set(String name, Object value) {
        options.put(name, value);
        return this;
    }
}
