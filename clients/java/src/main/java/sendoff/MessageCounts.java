package sendoff;

import java.util.Map;
import java.util.Set;

/**
 * How many messages are in each state. A message counts once for each subscriber.
 *
 * @param counts has every state of {@link MessageStatus} but {@code unknown}
 * @param capped the states whose count is only a lower bound
 */
public record MessageCounts(Map<String, Long> counts, Set<String> capped) {}
