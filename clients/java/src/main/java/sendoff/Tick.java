package sendoff;

import java.time.Instant;

/**
 * One run of a schedule.
 *
 * @param at when it was due, however late it runs
 * @param since the previous tick's {@code at}, so that a handler can cover the time between them
 */
public record Tick(Instant at, Instant since) {}
