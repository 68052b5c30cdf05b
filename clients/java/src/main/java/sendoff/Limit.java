package sendoff;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;

/**
 * Limits handlers across all replicas, and across all subscribers that have a limit of this name. Give it a {@link #rate},
 * {@link #running} or both. Each of those returns a copy. The relay checks the values when the worker starts.
 *
 * <p>Waiting for a limit uses no attempt. {@link Subscriber#onGiveUp} is not limited, and a test's drain ignores limits.
 */
public final class Limit {
    /** The limit in the line {@code start}. */
    final Map<String, Object> fields;

    private Limit(Map<String, Object> fields) {
        this.fields = Map.copyOf(fields);
    }

    /** The name is 1 to 64 ASCII letters, digits, {@code -} and {@code _}. */
    public static Limit named(String name) {
        return new Limit(Map.of("name", name));
    }

    /** How many handlers may start in each period of up to a day. Starts are evenly spaced over it, and every attempt is a start. */
    public Limit rate(int starts, Duration per) {
        return with("rate", starts).with("per_ms", per.toMillis());
    }

    /** How many handlers may run at once. */
    public Limit running(int handlers) {
        return with("running", handlers);
    }

    private Limit with(String field, Object value) {
        var more = new HashMap<>(fields);
        more.put(field, value);
        return new Limit(more);
    }
}
