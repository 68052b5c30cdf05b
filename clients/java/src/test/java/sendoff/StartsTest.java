package sendoff;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.zaxxer.hikari.HikariDataSource;
import java.io.IOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Base64;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.io.TempDir;

/** What the client decides before it starts its relay. */
class StartsTest {
    @TestFactory
    Stream<DynamicTest> theStartLineIsThatOfEveryClient() throws IOException {
        return VectorsTest.each("starts", vector -> {
            try (var pool = newPool()) {
                pool.setMaximumPoolSize(vector.get("pool_size").asInt());

                var worker = new Worker(pool, "shop").binary("../echo-start");
                if (vector.has("concurrency")) worker.concurrency(vector.get("concurrency").asInt());
                if (vector.has("around_transaction")) worker.aroundTransaction((delivery, transaction) -> transaction.run());
                worker.subscribe("billing", "orders", delivery -> {}).batchMax(10);

                var refusal = assertThrows(SendoffException.class, worker::start);
                if (!refusal.code().equals("relay")) throw refusal;
                JsonNode line = VectorsTest.JSON.readTree(Base64.getDecoder().decode(refusal.getMessage().split("[<>]")[1]));
                assertEquals(vector.at("/start/concurrency"), line.get("concurrency"));
                assertEquals(vector.at("/start/batch_max"), line.at("/subscribers/0/batch_max"));
            }
        });
    }

    @Test
    void aBinaryOfAnotherProtocolFailsTheStart(@TempDir Path folder) throws IOException {
        // The real binary gets the line `start` with another version.
        Path other = Files.writeString(folder.resolve("sendoff"), """
            #!/bin/sh
            head -n 1 | sed 's/"protocol":6/"protocol":5/' | "$SENDOFF_TEST_BINARY" "$@"
            """);
        assertTrue(other.toFile().setExecutable(true));

        try (var pool = newPool()) {
            var worker = new Worker(pool, "shop").binary(other.toString());
            worker.subscribe("billing", "orders", delivery -> {});

            var refusal = assertThrows(SendoffException.class, worker::start);
            assertEquals("relay", refusal.code());
            assertTrue(refusal.getMessage().matches(".*speaks protocol 5, .* speaks 6; install version.*"), refusal::getMessage);
        }
    }

    private static HikariDataSource newPool() {
        var server = URI.create(System.getenv("SENDOFF_TEST_POSTGRES_URL"));
        var pool = new HikariDataSource();
        pool.setJdbcUrl("jdbc:postgresql://" + server.getHost() + ":" + server.getPort() + server.getPath());
        return pool;
    }
}
