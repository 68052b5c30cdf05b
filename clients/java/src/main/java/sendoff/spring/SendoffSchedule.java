package sendoff.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.transaction.annotation.Isolation;

/**
 * Runs a bean's method on a schedule, in one replica at a time. It returns void, and takes any of a {@link sendoff.Tick}, a
 * {@link sendoff.Delivery} and a {@link sendoff.Message}. Set either {@link #cron} or {@link #every}.
 * Strings may have placeholders, and durations are written like {@code 30s}. See {@link sendoff.Subscriber} for the options.
 *
 * <p>It differs from Spring's {@code @Scheduled} in these ways:
 * <ul>
 * <li>It runs in one replica, not in every one.
 * <li>{@code cron} has five fields, without seconds: {@code 0 3 * * *} instead of {@code 0 0 3 * * *}.
 * <li>Only one of the day fields may be set. For the first Monday, use {@code 1-7 * *} and check the weekday of {@code tick.at()}.
 * <li>The default zone is UTC, not the JVM's.
 * <li>{@code every = "5s"} is counted from the epoch, whereas {@code fixedRate = 5000} is counted from the start.
 * <li>A run may take a minute, unless you set {@code timeout}. {@code @Scheduled} has no time limit.
 * </ul>
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.METHOD)
public @interface SendoffSchedule {
    /** Identifies the schedule in the database, so keep it across deploys. */
    String name();

    /**
     * Five fields, such as {@code 0 3 * * MON-FRI}. Unlike in {@code @Scheduled}, there is none for seconds.
     * The value {@code -} disables the schedule.
     *
     * <p>A placeholder may have that value too. Disabling a schedule is the same as deleting it from the code.
     */
    String cron() default "";

    /** The zone of {@link #cron}, such as {@code Europe/Oslo}. The default is UTC, not the JVM's zone. */
    String zone() default "";

    /** An interval of a second or more. */
    String every() default "";

    /** After an outage, each tick covers at most this long, but at least one scheduled interval. */
    String periodMax() default "";

    boolean transaction() default true;

    /** A level in the method's {@code @Transactional} overrides this one. */
    Isolation isolation() default Isolation.DEFAULT;

    /** The name of a limit that all replicas share. See {@link SendoffListener#limit}. */
    String limit() default "";

    int attemptsMax() default 0;

    String timeout() default "";

    String backoffFirst() default "";

    String backoffMax() default "";

    /** Discards a tick once it has been quarantined for this long. By default, it stays until an operator acts. */
    String discardAfter() default "";

    /** The name of another method of the bean, which takes the same kinds of parameters. */
    String onGiveUp() default "";
}
