package sendoff;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;

/** When the ticks of {@link Worker#schedule} are due. The relay checks it when the worker starts. */
public final class Schedule {
    /** The field {@code schedule} of a subscriber in the line {@code start}. */
    final Map<String, Object> fields;

    private Schedule(Map<String, Object> fields) {
        this.fields = Map.copyOf(fields);
    }

    /** Takes five fields, such as {@code 0 3 * * MON-FRI}. Unlike in Spring and Quartz, there is none for seconds. */
    public static Schedule cron(String expression) {
        return new Schedule(Map.of("cron", expression));
    }

    /** Ticks at each multiple of the interval since the epoch. The shortest interval is a second. */
    public static Schedule every(Duration interval) {
        return new Schedule(Map.of("every_ms", interval.toMillis()));
    }

    /** Returns a copy whose cron expression is read in this zone, such as {@code Europe/Oslo}. The default is UTC. */
    public Schedule zone(String name) {
        var more = new HashMap<>(fields);
        more.put("zone", name);
        return new Schedule(more);
    }
}
