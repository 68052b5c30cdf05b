package sendoff;

import java.util.List;

/**
 * One page of messages, with an entry for each subscriber of a message.
 *
 * @param next the value for {@link MessageFilter#after}, or null on the last page. An earlier page can be short, or even empty
 */
public record MessagePage(List<DeliveryDetails> messages, String next) {}
