package sendoff;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.logging.Level;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.api.io.TempDir;

/** A relay that stops responding is replaced, and no other is. */
@Tag("full")
@Timeout(value = 180, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
@EnabledIfEnvironmentVariable(named = "SENDOFF_TEST_BINARY", matches = ".+", disabledReason = "needs the servers of ./test clients")
class FrozenRelayTest extends Fixture {
    /** The lease below allows a silence of 12 seconds. */
    private static final int PAST_THE_LIMIT_SECONDS = 15;
    private Path program;
    private Worker worker;

    FrozenRelayTest() {
        super("POSTGRES", "postgresql", Manager.JDBC, "flyway");
    }

    @BeforeEach
    void prepare(@TempDir Path folder) throws IOException {
        Testing.reset(sendoff);
        program = Files.writeString(folder.resolve("sendoff"), """
            #!/bin/sh
            echo $$ >"$0.pid"
            SENDOFF_RELAY_LEASE=4s SENDOFF_RELAY_PUBLISH_TIMEOUT=3s exec "$SENDOFF_TEST_BINARY" "$@"
            """);
        assertTrue(program.toFile().setExecutable(true));
        worker = new Worker(sendoff).binary(program.toString());
    }

    @AfterEach
    void finish() {
        worker.close();
    }

    private ProcessHandle relay() throws IOException {
        return ProcessHandle.of(Long.parseLong(Files.readString(Path.of(program + ".pid")).strip())).orElseThrow();
    }

    private ProcessHandle freeze() throws Exception {
        ProcessHandle relay = relay();
        assertEquals(0, new ProcessBuilder("sh", "-c", "kill -STOP " + relay.pid()).start().waitFor());
        return relay;
    }

    @Test
    void aFrozenRelayIsReplacedAndBlocksNeitherASendNorAStop() throws Exception {
        var frozen = new CompletableFuture<ProcessHandle>();
        worker.subscribe("billing", "orders", delivery -> {
            shop.bill(delivery.message());
            if (frozen.isDone()) return;

            frozen.complete(freeze());
            throw new IOException("this error fills the pipe ".repeat(50_000));
        });
        worker.start();

        String log = warnings(() -> {
            commitAll(Message.to("orders").id("first"));
            frozen.get(60, SECONDS);
            commitAll(Message.to("orders").id("second"));
            assertTrue(frozen.get().isAlive());
            await(() -> !isPending("first") && !isPending("second") && worker.isReady());
        });
        assertTrue(log.contains("relay_frozen"));
        assertFalse(frozen.get().isAlive());
        assertRows(2, "invoices");

        ProcessHandle replacement = freeze();
        worker.stop(Duration.ofDays(1));
        assertFalse(replacement.isAlive());
    }

    @Test
    void neitherIdlenessNorASlowLoggerEndsAHealthyRelay() throws Exception {
        worker.subscribe("billing", "orders", delivery -> shop.bill(delivery.message()));
        worker.start();
        ProcessHandle first = relay();
        SECONDS.sleep(PAST_THE_LIMIT_SECONDS);

        var released = new CompletableFuture<Boolean>();
        var logger = Logger.getLogger("sendoff");
        logger.setLevel(Level.WARNING);
        logger.setFilter(line -> released.completeOnTimeout(false, PAST_THE_LIMIT_SECONDS, SECONDS).join());
        try {
            commitAll(Message.to("unwanted"), Message.to("orders"));
            released.get(120, SECONDS);
        } finally {
            logger.setLevel(Level.OFF);
            logger.setFilter(null);
        }

        worker.drain();
        assertRows(1, "invoices");
        assertTrue(first.isAlive());
    }
}
