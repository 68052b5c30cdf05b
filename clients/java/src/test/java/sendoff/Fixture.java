package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.autoconfigure.orm.jpa.HibernateJpaAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** Starts the shop on a new database, which its migration tool fills. */
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
abstract class Fixture {
    enum Manager { JPA, JDBC }

    final Manager manager;
    final boolean isPostgres;
    final String outbox;
    final JdbcTemplate admin;
    ConfigurableApplicationContext context;
    Sendoff sendoff;
    Shop shop;
    JdbcTemplate jdbc;
    private final String database = "java_" + System.nanoTime();
    private final URI store;
    private final String url;
    private final String tool;

    Fixture(String server, String driver, Manager manager, String tool) {
        this.manager = manager;
        this.tool = tool;
        isPostgres = driver.equals("postgresql");
        outbox = isPostgres ? "sendoff.outbox" : "sendoff_outbox";
        var address = URI.create(System.getenv("SENDOFF_TEST_" + server + "_URL"));
        store = address.resolve("/" + database);
        url = "jdbc:" + driver + "://" + store.getHost() + ":" + store.getPort() + store.getPath() + "?user="
            + store.getUserInfo().replaceFirst(":", "&password=") + (server.equals("PGBOUNCER") ? "&prepareThreshold=0" : "");
        admin = new JdbcTemplate(new DriverManagerDataSource(url.replace(store.getPath(), address.getPath())));
    }

    @BeforeAll
    void start(@TempDir Path folder) throws Exception {
        admin.execute("CREATE DATABASE " + database);
        String schema = run(0, "migrate", "--print");
        Files.writeString(folder.resolve("V1__sendoff.sql"), schema);
        Files.writeString(Path.of(getClass().getResource("/changelog.yaml").toURI()).resolveSibling("sendoff.sql"), schema);
        context = new SpringApplicationBuilder(Shop.class).run(
            "--spring.datasource.url=" + url, "--sendoff.webhook.secrets=" + VectorsTest.vectors("secret").asText(),
            "--spring.flyway.enabled=" + tool.equals("flyway"), "--spring.flyway.locations=filesystem:" + folder,
            "--spring.liquibase.enabled=" + tool.equals("liquibase"), "--spring.liquibase.change-log=classpath:changelog.yaml",
            "--spring.liquibase.analytics-enabled=false", "--spring.data.jpa.repositories.enabled=false",
            "--spring.autoconfigure.exclude=" + (manager == Manager.JPA ? "" : HibernateJpaAutoConfiguration.class.getName()));
        sendoff = context.getBean(Sendoff.class);
        shop = context.getBean(Shop.class);
        jdbc = context.getBean(JdbcTemplate.class);
        jdbc.execute("CREATE TABLE orders (id bigint PRIMARY KEY, item text)");
        jdbc.execute("CREATE TABLE invoices (topic text, size int)");
    }

    @BeforeEach
    void empty() {
        for (String table : List.of("orders", "invoices", outbox)) jdbc.update("DELETE FROM " + table);
    }

    @AfterAll
    void stop() {
        if (context != null) context.close();
        admin.execute("DROP DATABASE " + database + (isPostgres ? " WITH (FORCE)" : ""));
    }

    void assertRows(int expected, String... tables) {
        for (String table : tables) assertEquals(expected, jdbc.queryForObject("SELECT count(*) FROM " + table, int.class), table);
    }

    void relay(int status) throws Exception {
        String port = context.getEnvironment().getProperty("local.server.port");
        run(status, "relay", "--once", "--max-wait", "60s", "--to", "http://127.0.0.1:" + port + "/messages");
    }

    String run(int status, String... arguments) throws Exception {
        var command = new ProcessBuilder(arguments).redirectErrorStream(true);
        command.command().add(0, System.getenv("SENDOFF_TEST_BINARY"));
        // A warning about a stray variable would end up in the printed schema.
        command.environment().keySet().removeIf(name -> name.startsWith("SENDOFF_"));
        command.environment().put("SENDOFF_STORE", store.toString());
        command.environment().put("SENDOFF_WEBHOOK_SECRETS", VectorsTest.vectors("secret").asText());
        Process process = command.start();
        String output = new String(process.getInputStream().readAllBytes(), UTF_8);
        assertEquals(status, process.waitFor(), output);
        return output;
    }
}
