package sendoff;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import java.io.File;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.api.io.CleanupMode;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.jdbc.core.JdbcTemplate;

/** Restarts real servers under pools that have their default settings. */
@Tag("full")
@Timeout(600)
@EnabledIfEnvironmentVariable(named = "SENDOFF_TEST_BINARY", matches = ".+", disabledReason = "needs the binary of ./test full clients")
class RecoveryTest {
    /** Jars that only the other tests need, and that Spring Boot would configure. */
    private static final String UNUSED = ".*(flyway|liquibase|hibernate|jpa|jooq|-data-|spring-orm|persistence-api|aspects|actuator"
        + "|tracing|opentelemetry|test).*";
    private final HttpClient http = HttpClient.newHttpClient();
    /** After a failure, it keeps the shop's log. */
    @TempDir(cleanup = CleanupMode.ON_SUCCESS)
    private Path folder;
    private Process shop;
    private int port;

    @AfterEach
    void killShop() {
        if (shop != null) shop.destroyForcibly().onExit().join();
    }

    @ParameterizedTest
    @ValueSource(strings = {"postgresql", "mariadb", "mysql"})
    void theShopHasExactResultsAfterARestartAndAKill(String driver) throws Exception {
        assertEquals(0, ToolProvider.getSystemJavaCompiler()
            .run(null, null, null, "-proc:none", "-d", folder.toString(), "example/ShopApplication.java"));
        try (var server = new OwnServer(driver)) {
            server.start();
            startShop(server);
            interruptBilling(server, 0, server::stop);
            server.start();
            assertResults(server.admin, 30);
            interruptBilling(server, 30, this::killShop);
            startShop(server);
            assertResults(server.admin, 60);
            shop.destroy();
            assertTrue(shop.waitFor(120, SECONDS));
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"postgresql", "mariadb"})
    void theRelayFollowsThePoolsNewPassword(String driver) throws Exception {
        try (var server = new OwnServer(driver); var pool = new HikariDataSource(); var worker = new Worker(pool, "shop")) {
            server.start();
            String user = server.isPostgres ? "USER shop SUPERUSER PASSWORD " : "USER shop IDENTIFIED BY ";
            server.admin.execute("CREATE " + user + "'first'");
            if (!server.isPostgres) server.admin.execute("GRANT ALL ON *.* TO shop");
            pool.setJdbcUrl(server.url);
            pool.setUsername("shop");
            pool.setPassword("first");
            var handled = new CompletableFuture<Integer>();
            worker.subscribe("billing", "orders", delivery -> handled.complete(delivery.attempt()));
            worker.binary(Fixture.BINARY).migrate();
            worker.start();
            Fixture.await(worker::isReady);
            server.admin.execute("ALTER " + user + "'second @+'");
            server.stop();
            server.start();
            Fixture.await(() -> !worker.isReady());
            pool.getHikariConfigMXBean().setPassword("second @+");
            Fixture.await(worker::isReady);
            try (var connection = server.admin.getDataSource().getConnection()) {
                connection.setAutoCommit(false);
                Sendoff.on(connection, "shop").send(Message.to("orders"));
                connection.commit();
            }
            assertEquals(1, handled.get(120, SECONDS));
        }
    }

    private void startShop(OwnServer server) throws Exception {
        port = Fixture.freePort();
        var path = new ArrayList<>(List.of(folder.toString(), "example"));
        Stream.of(System.getProperty("java.class.path").split(File.pathSeparator))
            .filter(entry -> !new File(entry).getName().matches(UNUSED)).forEach(path::add);
        Path log = folder.resolve(port + ".log");
        var command = new ProcessBuilder(System.getProperty("java.home") + "/bin/java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
            "-cp", String.join(File.pathSeparator, path), "shop.ShopApplication", "--server.port=" + port, "--shop.report-every=1s",
            "--spring.datasource.url=" + server.url, "--spring.datasource.username=root", "--sendoff.worker.binary=" + Fixture.BINARY);
        command.environment().keySet().removeIf(name -> name.startsWith("SENDOFF_"));
        shop = command.redirectErrorStream(true).redirectOutput(log.toFile()).start();
        Fixture.await(() -> !shop.isAlive() || assertDoesNotThrow(() -> Files.readString(log)).contains("Started ShopApplication"));
        assertTrue(shop.isAlive(), Files.readString(log));
    }

    /** Places 30 orders. A lock makes the fault strike while handlers are between their two writes. */
    private void interruptBilling(OwnServer server, int first, Worker.Step fault) throws Exception {
        Connection blocker = server.admin.getDataSource().getConnection();
        try {
            blocker.setAutoCommit(false);
            blocker.createStatement().execute("SELECT cents FROM revenue FOR UPDATE");
            for (int id = first; id < first + 30; id++) {
                String order = Json.write(Map.of("id", id, "customer", "c" + id % 4, "cents", id % 10));
                var request = HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + "/orders"))
                    .header("content-type", "application/json").POST(HttpRequest.BodyPublishers.ofString(order)).build();
                assertEquals(200, http.send(request, HttpResponse.BodyHandlers.discarding()).statusCode());
            }
            String sessions = server.isPostgres ? "pg_stat_activity WHERE query" : "information_schema.processlist WHERE info";
            Fixture.await(() -> !server.admin.queryForList("SELECT 1 FROM " + sessions + " LIKE 'UPDATE revenue%'").isEmpty());
            fault.run();
        } finally {
            PoolTransactions.release(blocker);
        }
    }

    /** Every tenth order has no amount, and is declined. */
    private static void assertResults(JdbcTemplate jdbc, int orders) throws InterruptedException {
        Fixture.await(() -> jdbc.queryForList("SELECT order_id FROM receipts UNION SELECT order_id FROM declined").size() == orders);
        for (String table : List.of("invoices", "receipts", "declined")) {
            var expected = IntStream.range(0, orders).filter(id -> table.equals("declined") == (id % 10 == 0)).boxed().toList();
            assertEquals(expected, jdbc.queryForList("SELECT order_id FROM " + table + " ORDER BY order_id", Integer.class), table);
        }
        assertEquals(IntStream.range(0, orders).map(id -> id % 10).sum(), jdbc.queryForObject("SELECT cents FROM revenue", int.class));
        assertReports(jdbc);
    }

    /** Each report begins where the previous one ended, so no tick was lost or applied twice. */
    private static void assertReports(JdbcTemplate jdbc) throws InterruptedException {
        Fixture.await(() -> !jdbc.queryForList("SELECT 1 FROM reports JOIN revenue ON total_cents = cents").isEmpty());
        var reports = jdbc.queryForList("SELECT since_ms, at_ms FROM reports ORDER BY at_ms");
        for (int index = 1; index < reports.size(); index++) {
            assertEquals(reports.get(index - 1).get("at_ms"), reports.get(index).get("since_ms"), reports::toString);
        }
    }
}
