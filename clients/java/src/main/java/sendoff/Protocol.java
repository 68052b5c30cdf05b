package sendoff;

import java.util.Collection;
import java.util.List;
import java.util.Map;

/**
 * The oldest protocol that has every option in use. An older relay then refuses to start, instead of ignoring an option.
 *
 * @param reason why the version is needed, or null if every relay has it
 */
record Protocol(int version, String reason) {
    /** Each option's name in the line {@code start}, and in Java. */
    private static final List<Map.Entry<String, String>> ADDED_IN_3 = List.of(Map.entry("schedule", "schedule"),
        Map.entry("latest", "latest"), Map.entry("wait_ms", "waitFor"), Map.entry("continue_after_give_up", "continueAfterGiveUp"));

    static Protocol neededBy(Collection<Subscriber> subscribers) {
        for (Subscriber subscriber : subscribers) {
            for (var option : ADDED_IN_3) {
                if (!subscriber.options.containsKey(option.getKey())) continue;
                return new Protocol(3, "subscriber \"%s\" uses %s, which needs sendoff 0.1.5 or later"
                    .formatted(subscriber.options.get("name"), option.getValue()));
            }
        }
        return new Protocol(2, null);
    }

    /** An older relay's refusal has only the version numbers. */
    String explain(String relaysError) {
        return reason != null && relaysError.contains("it needs protocol " + version) ? reason + ": " + relaysError : relaysError;
    }
}
