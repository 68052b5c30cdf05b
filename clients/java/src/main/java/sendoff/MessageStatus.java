package sendoff;

import java.util.List;

/**
 * What has become of a message. The first three components describe the message as a whole, and the error may be null.
 * The state is {@code quarantined}, {@code retrying}, {@code running}, {@code waiting}, {@code delayed}, {@code discarded},
 * {@code skipped}, {@code superseded} or {@code handled}. A later schema may add others.
 * It is {@code unknown} if there is no such message, or if its records have expired.
 */
public record MessageStatus(String state, int attempts, String error, List<DeliveryStatus> subscribers) {}
