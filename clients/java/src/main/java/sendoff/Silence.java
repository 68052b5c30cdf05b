package sendoff;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.BufferedReader;
import java.io.IOException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;

/**
 * Measures how long the client has waited for the relay's next line.
 * It counts checks instead of reading a clock, so that a pause of the application is not held against the relay.
 */
final class Silence implements AutoCloseable {
    private static final long CHECK_INTERVAL_MS = 1000;
    private final AtomicLong countedMs = new AtomicLong();
    private final CountDownLatch closed = new CountDownLatch(1);
    /** Zero until the first heartbeat tells the limit. */
    private volatile long maxMs;
    /** False while the reader is busy with a line, as in the application's logger. */
    private volatile boolean isWaiting;

    void limitTo(long limitMs) {
        maxMs = limitMs;
    }

    String readLine(BufferedReader output) throws IOException {
        countedMs.set(0);
        isWaiting = true;
        try {
            return output.readLine();
        } finally {
            isWaiting = false;
        }
    }

    /** Runs the task on a daemon thread once a silence has lasted too long, unless this is closed first. */
    void watch(Runnable onFrozen) {
        Threads.start("heartbeat", () -> {
            try {
                while (!closed.await(CHECK_INTERVAL_MS, MILLISECONDS)) {
                    if (maxMs > 0 && isWaiting && countedMs.addAndGet(CHECK_INTERVAL_MS) > maxMs) {
                        onFrozen.run();
                        return;
                    }
                }
            } catch (InterruptedException error) {
                Thread.currentThread().interrupt();
            }
        });
    }

    @Override
    public void close() {
        closed.countDown();
    }
}
