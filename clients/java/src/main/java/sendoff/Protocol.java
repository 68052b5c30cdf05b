package sendoff;

import java.util.Collection;
import java.util.List;

/**
 * The oldest protocol that has every option in use. An older relay then refuses to start, instead of ignoring an option.
 *
 * @param reason why the version is needed, or null if every relay has it
 */
record Protocol(int version, String reason) {
    /** Newest first. */
    private static final List<Option> OPTIONS = List.of(
        new Option("discard_after_ms", "discardAfter", 5, "0.1.7"),
        new Option("limit", "limit", 5, "0.1.7"),
        new Option("group_by", "groupBy", 5, "0.1.7"),
        new Option("group_limit", "groupLimit", 5, "0.1.7"),
        new Option("broker", "broker", 4, "0.1.6"),
        new Option("period_max_ms", "periodMax", 4, "0.1.6"),
        new Option("schedule", "schedule", 3, "0.1.5"),
        new Option("latest", "latest", 3, "0.1.5"),
        new Option("wait_ms", "waitFor", 3, "0.1.5"),
        new Option("continue_after_give_up", "continueAfterGiveUp", 3, "0.1.5"));

    /** An option's names in the line {@code start} and in Java, and what added it. */
    private record Option(String field, String method, int protocol, String release) {}

    static Protocol neededBy(Collection<Subscriber> subscribers) {
        for (Option option : OPTIONS) {
            for (Subscriber subscriber : subscribers) {
                if (!subscriber.options.containsKey(option.field())) continue;
                return new Protocol(option.protocol(), "subscriber \"%s\" uses %s, which needs sendoff %s or later"
                    .formatted(subscriber.options.get("name"), option.method(), option.release()));
            }
        }
        return new Protocol(2, null);
    }

    /** An older relay's refusal has only the version numbers. */
    String explain(String relaysError) {
        return reason != null && relaysError.contains("it needs protocol " + version) ? reason + ": " + relaysError : relaysError;
    }
}
