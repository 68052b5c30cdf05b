package sendoff;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static sendoff.VectorsTest.refused;

import com.zaxxer.hikari.HikariDataSource;
import java.lang.reflect.Proxy;
import java.net.URI;
import java.util.Map;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import sendoff.spring.SendoffAutoConfiguration;

/** Migrates through a pool that sets a role. */
@Tag("full")
@EnabledIfEnvironmentVariable(named = "SENDOFF_TEST_BINARY", matches = ".+", disabledReason = "needs the servers of ./test clients")
class PoolRoleTest extends Fixture {
    private HikariDataSource pool;
    private String schema;
    private String role;

    PoolRoleTest() {
        super("POSTGRES", "postgresql", Manager.JDBC, "flyway");
    }

    @BeforeEach
    void prepare() {
        schema = "s" + System.nanoTime();
        role = '"' + schema + " Own\\er&\"";
        jdbc.execute("CREATE ROLE " + role);

        pool = new HikariDataSource();
        pool.setJdbcUrl(url);
        pool.setMaximumPoolSize(2);
        pool.setConnectionInitSql("SET ROLE " + role);
    }

    @AfterEach
    void finish() {
        pool.close();
        jdbc.execute("DROP OWNED BY " + role + " CASCADE; DROP ROLE " + role);
    }

    private void letTheRoleCreate() {
        jdbc.execute("GRANT CREATE ON DATABASE " + store.getPath().substring(1) + " TO " + role);
    }

    private void migrate() {
        new Worker(pool, "shop", schema).binary(BINARY).migrate();
    }

    private String send() {
        return Sendoff.sendInOwnTransaction(pool, "shop", schema, Message.to("orders"));
    }

    @ParameterizedTest
    @CsvSource({"'', true", "&options=-c+work_mem%3D8MB&ApplicationName=shop, false"})
    void aRoleThatCanCreateTheTablesSendsAndHandles(String parameters, boolean autoCommit) throws Exception {
        letTheRoleCreate();
        pool.setJdbcUrl(url + parameters);
        pool.setAutoCommit(autoCommit);
        migrate();
        migrate();
        assertEquals(role, jdbc.queryForObject("SELECT nspowner::regrole::text FROM pg_namespace WHERE nspname = ?", String.class, schema));

        send();
        var worker = new Worker(pool, "shop", schema).binary(BINARY);
        worker.subscribe("billing", "orders", delivery -> shop.bill(delivery.message()));
        worker.drain();
        assertRows(1, "invoices");
    }

    @Test
    void springMigratesAsTheRoleOfAPoolBehindAProxy() {
        letTheRoleCreate();
        var proxy = (DataSource) Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {DataSource.class},
            (self, method, arguments) -> method.invoke(pool, arguments));

        try (var beans = new AnnotationConfigApplicationContext()) {
            beans.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test",
                Map.of("sendoff.migrate", true, "sendoff.schema", schema, "sendoff.worker.binary", BINARY)));
            beans.registerBean(JdbcTransactionManager.class, () -> new JdbcTransactionManager(proxy));
            beans.register(SendoffAutoConfiguration.class);
            beans.refresh();

            assertEquals("waiting", beans.getBean(Sendoff.class).messageStatus(send(), "shop").state());
        }
    }

    @Test
    void theLoginMigratesTablesThatTheRoleCannotOwn() {
        migrate();
        letTheRoleCreate();
        migrate();
        assertTrue(refused("database", this::send).getMessage().contains("permission denied"));
    }

    @Test
    void theLoginMigratesIfThePoolNeedsTheTables() throws Exception {
        pool.setConnectionInitSql("SELECT FROM " + schema + ".outbox");
        assertTrue(warnings(this::migrate).contains("could not be read"));

        send();
        assertRows(1, schema + ".outbox");
    }

    @Test
    void theLoginMigratesIfAPoolerRefusesTheRole() throws Exception {
        letTheRoleCreate();
        int port = URI.create(System.getenv("SENDOFF_TEST_PGBOUNCER_URL")).getPort();
        pool.setJdbcUrl(url.replace(":" + store.getPort(), ":" + port) + "&prepareThreshold=0");
        pool.setAutoCommit(false);
        pool.setConnectionInitSql("SET LOCAL ROLE " + role); // A lasting one would reach the pooler's other clients.
        pool.setMaximumPoolSize(1);

        assertTrue(warnings(this::migrate).contains("the pooler refuses"));
        assertRows(0, schema + ".outbox");
    }
}
