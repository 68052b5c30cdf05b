package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Instant;
import java.util.Map;

/**
 * A message's state for one subscriber, with its times and result. A component that does not apply is null.
 *
 * @param subscriber null while the message is in the outbox
 * @param state one of the states of {@link MessageStatus}
 * @param dueAt the due time of a message that was delayed
 * @param retryAt the earliest time of the next attempt
 * @param startedAt when the latest attempt started
 * @param endedAt when the message ended or was quarantined
 * @param cancelledAt when it was aborted; the state says whether that came in time
 * @param result the JSON that a successful handler gave to {@link Delivery#setResult}
 * @param headers null unless bodies were asked for and the message has not ended
 * @param body null whenever the headers are
 */
public record DeliveryDetails(String id, String source, String topic, String key, String subscriber, String state, int attempts,
        String error, Instant sentAt, Instant dueAt, Instant retryAt, Instant startedAt, Instant endedAt, Instant cancelledAt,
        String result, Map<String, String> headers, byte[] body) {
    /** The body as UTF-8, or null. */
    public String text() {
        return body == null ? null : new String(body, UTF_8);
    }

    /** Leaves out the content and the result, which must not be logged. */
    @Override
    public String toString() {
        return "message " + source + "/" + id + " to " + (subscriber == null ? topic : subscriber) + " is " + state;
    }
}
