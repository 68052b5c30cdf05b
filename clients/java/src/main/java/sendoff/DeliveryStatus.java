package sendoff;

/** What has become of a message for one subscriber. It has the states of {@link MessageStatus}, and the error may be null. */
public record DeliveryStatus(String subscriber, String state, int attempts, String error) {}
