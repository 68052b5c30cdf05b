package sendoff;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;

/**
 * Selects the messages to list or count. A new filter selects all, from every source.
 * Each method changes this filter and returns it. Null removes a condition, so a request's optional parameters can be passed on.
 */
public final class MessageFilter {
    private static final int NAME_BYTES_MAX = 1024;
    private static final int LIMIT_MAX = 1000;
    private static final List<String> STATES =
        List.of("quarantined", "retrying", "running", "waiting", "delayed", "discarded", "skipped", "superseded", "handled");
    private static final Pattern CURSOR = Pattern.compile("(0|[1-9][0-9]{0,17})(-(0|[1-9][0-9]{0,17})){2}");
    final Map<String, String> parameters = new HashMap<>(Map.of("max_rows", "50", "with_bodies", "0"));

    /** Also selects the messages of its topics that are still in the outbox. */
    public MessageFilter subscriber(String name) {
        return setName("subscriber", name);
    }

    /** An exact name, not a pattern. */
    public MessageFilter topic(String name) {
        return setName("topic", name);
    }

    /** A String, UUID, Long or Integer. */
    public MessageFilter key(Object value) {
        // A wrong type is refused here, and wrong text by setName.
        String text = value == null || value instanceof String ? (String) value : Check.text("key", value, NAME_BYTES_MAX);
        return setName("key", text);
    }

    /** For a list: one of the states of {@link MessageStatus}, other than {@code unknown}. */
    public MessageFilter state(String name) {
        Check.that(name == null || STATES.contains(name), "the state must be one of " + STATES);
        return set("state", name);
    }

    /** For a list: continues after the page that had this {@link MessagePage#next}. */
    public MessageFilter after(String next) {
        Check.that(next == null || CURSOR.matcher(next).matches(), "after must be the next of an earlier page");
        return set("after", next);
    }

    /** For a list: the size of a page, from 1 to 1,000. The default is 50. */
    public MessageFilter limit(int messages) {
        Check.that(messages >= 1 && messages <= LIMIT_MAX, "the limit must be between 1 and " + LIMIT_MAX);
        return set("max_rows", String.valueOf(messages));
    }

    /** For a list: also reads headers and bodies. On PostgreSQL, that needs the privilege to select them. */
    public MessageFilter withBodies() {
        return set("with_bodies", "1");
    }

    private MessageFilter setName(String parameter, String name) {
        Check.that(name == null || name.indexOf(0) < 0 && Check.utf8(parameter, name).length <= NAME_BYTES_MAX,
            "the " + parameter + " must have at most " + NAME_BYTES_MAX + " bytes, and no NUL");
        return set(parameter, name);
    }

    private MessageFilter set(String parameter, String value) {
        parameters.put(parameter, value);
        return this;
    }
}
