package sendoff;

import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/** Starts the worker's daemon threads. */
final class Threads {
    private Threads() {}

    /** The thread inherits no thread-local values, such as the span or the user of whatever started the worker. */
    static Thread start(String name, Runnable task) {
        var thread = new Thread(null, task, "sendoff-" + name, 0, false);
        thread.setDaemon(true);
        thread.start();
        return thread;
    }

    static <T> CompletableFuture<T> supply(String name, Supplier<T> task) {
        return CompletableFuture.supplyAsync(task, work -> start(name, work));
    }
}
