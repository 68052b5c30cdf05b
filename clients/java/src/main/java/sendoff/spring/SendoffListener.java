package sendoff.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.transaction.annotation.Isolation;

/**
 * Makes a bean's method the handler of a subscriber. It returns void, and takes any of a {@link sendoff.Delivery}, a
 * {@link sendoff.Message} and the body: a {@code byte[]}, a {@code String}, or another type that Jackson decodes.
 * Strings may have placeholders, and durations are written like {@code 30s}. See {@link sendoff.Subscriber} for the options.
 *
 * <h2>The body</h2>
 *
 * <ul>
 * <li>A {@code String} gets the body's text. A string or null that was sent as JSON is decoded.
 * <li>A {@code byte[]} gets the body's bytes, or the array that was passed to {@code sendJson}.
 * <li>Any other type gets the value from your Jackson mapper. To accept null, mark the parameter {@code @Nullable}.
 * </ul>
 *
 * <p>A body that does not decode is quarantined, and tried again after a deploy. A missing primitive field is zero, unless you set
 * {@code spring.jackson.deserialization.fail-on-null-for-primitives}.
 *
 * <h2>Running</h2>
 *
 * <p>Repositories and {@code @Transactional} helpers join the listener's transaction, unless they use {@code REQUIRES_NEW}. Any
 * exception rolls back, even a checked one.
 *
 * <p>A lazy {@code @Bean} method must declare the listener's class as its return type, or the listener is not found.
 *
 * <p>Spring's transaction timeout also applies to Sendoff's statements and handlers. A handler that outlasts it loses its connection
 * about two seconds later.
 *
 * <p>With Micrometer Tracing, sends and attempts have spans. Beans of type {@code Worker.Around} wrap every listener and its JPA
 * flush, inside the transaction.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface SendoffListener {
    /** Identifies the subscriber in the database, so keep it across deploys. */
    String name();

    String[] topics();

    /** The URL of a broker to receive from, usually as a placeholder. If it is empty, messages come from the outbox. */
    String broker() default "";

    boolean transaction() default true;

    /** A level in the method's {@code @Transactional} overrides this one. */
    Isolation isolation() default Isolation.DEFAULT;

    int concurrency() default 0;

    /**
     * The name of a {@link sendoff.Limit} that all replicas share, as do all listeners and schedules that name it. The properties
     * {@code sendoff.limits.NAME.rate}, {@code .per} and {@code .running} define it. The default of {@code per} is a second.
     */
    String limit() default "";

    /** A header whose values take turns. Messages without it form one group. */
    String groupBy() default "";

    /** With {@link #groupBy}, the name of a limit that applies to each value of the header. It is defined as for {@link #limit}. */
    String groupLimit() default "";

    int attemptsMax() default 0;

    /**
     * How many messages may share a transaction.
     *
     * <p>Each message starts with an empty JPA persistence context. A message that leaves work for the commit is the last of its
     * transaction. Such work includes a {@code @TransactionalEventListener} and an optimistic lock mode. With a JPA provider other
     * than Hibernate, each message has its own transaction.
     */
    int batchMax() default 0;

    String timeout() default "";

    String backoffFirst() default "";

    String backoffMax() default "";

    /** Runs only the newest of a key's waiting messages of one topic. */
    boolean latest() default false;

    /** With {@link #latest}, holds an idle key for this long after its first message. */
    String waitFor() default "";

    /** Lets a key's later messages run while one of its messages is quarantined. */
    boolean continueAfterGiveUp() default false;

    /** Discards a message once it has been quarantined for this long. By default, it stays until an operator acts. */
    String discardAfter() default "";

    /** The name of another method of the bean, which takes the same kinds of parameters. A body that does not decode is null. */
    String onGiveUp() default "";
}
