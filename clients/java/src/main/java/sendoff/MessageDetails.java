package sendoff;

import java.util.List;

/**
 * What is known of one message.
 *
 * @param message the message as a whole: the subscriber that needs the most attention, or the message in the outbox
 * @param subscribers empty until a relay has made the deliveries
 */
public record MessageDetails(DeliveryDetails message, List<DeliveryDetails> subscribers) {}
