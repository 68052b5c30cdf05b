package sendoff;

import java.time.Duration;

/** Throw this in a handler to be called again later, at most in a day, without using an attempt. */
public final class RetryAfter extends RuntimeException {
    private static final long serialVersionUID = 1;
    final long delayMs;
    final boolean isPause;

    public RetryAfter(Duration delay) {
        this(delay, false);
    }

    private RetryAfter(Duration delay, boolean isPause) {
        super("the handler asked for a " + (isPause ? "pause of " : "retry after ") + delay.toMillis() + " ms");
        delayMs = Math.max(0, delay.toMillis()); // A date in Retry-After may have passed.
        this.isPause = isPause;
    }

    /** Also stops the whole subscriber for that time. */
    public static RetryAfter pause(Duration delay) {
        return new RetryAfter(delay, true);
    }
}
