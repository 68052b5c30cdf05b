package shop;

import java.util.concurrent.CompletableFuture;
import org.springframework.jdbc.core.JdbcTemplate;

/** Stands for an application's code in stack traces, where the package {@code sendoff} counts as a library's. */
public final class Invoices {
    private Invoices() {}

    /** Fails on another thread, so that only the causes have the frame of {@link #insert}. */
    public static void write(JdbcTemplate jdbc) {
        try {
            CompletableFuture.runAsync(() -> insert(jdbc)).join();
        } catch (RuntimeException error) {
            throw new IllegalStateException("secret", error);
        }
    }

    public static void hang() throws InterruptedException {
        Thread.sleep(Long.MAX_VALUE);
    }

    private static void insert(JdbcTemplate jdbc) {
        jdbc.update("INSERT INTO invoices (missing) VALUES (?)", "secret");
    }
}
