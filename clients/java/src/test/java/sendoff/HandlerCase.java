package sendoff;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.fasterxml.jackson.databind.JsonNode;
import com.zaxxer.hikari.HikariDataSource;
import jakarta.persistence.EntityManager;
import java.io.InputStream;
import java.net.SocketException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.hibernate.dialect.MySQLDialect;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.AbstractPlatformTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;
import sendoff.spring.SpringTransactions;

/** Runs one case of handler-cases.json, with a table and a pool of its own. */
class HandlerCase {
    enum Access { PLAIN, JDBC, JPA }

    /** Less than the minute that a slow statement would take. */
    static final int LIMIT_SECONDS = 45;
    private static final int POOL_SIZE = 2;
    final String table = "case_" + UUID.randomUUID().toString().replace("-", "");
    final HikariDataSource pool = new HikariDataSource();
    private final ExecutorService threads = Executors.newCachedThreadPool();
    private final CompletableFuture<Void> stuck = new CompletableFuture<>();
    final CompletableFuture<Void> retried = new CompletableFuture<>();
    final Fixture fixture;
    final Access access;
    final JsonNode spec;
    final JdbcTemplate observer;
    AbstractPlatformTransactionManager manager;
    private Sendoff sendoff;
    private EntityManager entities;
    JdbcTemplate jdbc;

    HandlerCase(Fixture fixture, Access access, JsonNode spec) {
        this.fixture = fixture;
        this.access = access;
        this.spec = spec;
        observer = new JdbcTemplate(new DriverManagerDataSource(fixture.url));
        observer.setQueryTimeout(LIMIT_SECONDS);
    }

    boolean applies() {
        boolean takesRealTime = list("needs").contains("timeout") || list("steps").contains("take 6 s");
        return !list("needs").stream().map(this::has).toList().contains(false) && (Fixture.IS_FULL || !takesRealTime);
    }

    boolean has(String need) {
        return switch (need) {
            case "postgres" -> fixture.isPostgres;
            case "not postgres" -> !fixture.isPostgres;
            case "server", "reject", "outer transaction" -> true;
            case "timeout", "commit callbacks" -> access != Access.PLAIN;
            case "deferred commits", "batches", "worker", "serializable", "context" -> false;
            default -> throw new AssertionError("unknown need: " + need);
        };
    }

    Void run() throws Exception {
        String deferred = fixture.isPostgres ? ", n int UNIQUE DEFERRABLE INITIALLY DEFERRED" : "";
        observer.execute("CREATE TABLE " + table + " (name varchar(20) NOT NULL" + deferred + ")");
        if (!fixture.isPostgres) {
            // These rows keep the gap locks of concurrent cases apart.
            observer.update("INSERT INTO sendoff_inbox (consumer, source, id) VALUES (?, 'a', ''), (?, 'z', '')", table, table);
        }
        try (pool) {
            connect();
            check();
            observer.execute("DROP TABLE " + table); // Waits for any transaction that is left.
            assertEquals(1, new JdbcTemplate(pool).queryForObject("SELECT 1", int.class));
        } finally {
            retried.complete(null);
            threads.shutdown();
        }
        return null;
    }

    private void connect() {
        pool.setJdbcUrl(fixture.url);
        pool.setMaximumPoolSize(POOL_SIZE);
        jdbc = new JdbcTemplate(pool);
        manager = new JdbcTransactionManager(pool);
        if (access == Access.JPA) {
            var factory = new LocalContainerEntityManagerFactoryBean();
            factory.setDataSource(pool);
            factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
            factory.setManagedTypes(PersistenceManagedTypes.of());
            // Hibernate cannot detect MariaDB through MySQL's driver.
            if (fixture.url.startsWith("jdbc:mysql")) factory.setJpaPropertyMap(Map.of("hibernate.dialect", MySQLDialect.class.getName()));
            factory.afterPropertiesSet();
            manager = new JpaTransactionManager(factory.getObject());
            entities = SharedEntityManagerCreator.createSharedEntityManager(factory.getObject());
        }
        sendoff = new Sendoff(new SpringTransactions(manager), "shop", "sendoff");
    }

    void check() throws Exception {
        String expected = expected();
        if (list("needs").contains("timeout")) manager.setDefaultTimeout(3);
        var first = CompletableFuture.supplyAsync(this::deliverFirst, threads);
        CompletableFuture.anyOf(first, stuck).get(LIMIT_SECONDS, SECONDS);
        manager.setDefaultTimeout(TransactionDefinition.TIMEOUT_DEFAULT);
        if (expected.equals("failed")) {
            assertEquals(retry(), threads.submit(() -> deliver(List.of("write retry"))).get(LIMIT_SECONDS, SECONDS));
        }
        retried.complete(null);
        assertEquals(expected, first.get(LIMIT_SECONDS, SECONDS));
        if (!expected.equals("rejected")) assertEquals(retry(), deliver(List.of("throw")));
        assertRows();
    }

    /** The one exception to the table: JPA requires a rollback after any failed statement. */
    private boolean isDoomedByJpa() {
        return access == Access.JPA && list("steps").contains("swallow error");
    }

    /** Whether the case has its outcome {@code alone}. Spring's usual rollback only marks the transaction. */
    private boolean endsTransaction() {
        return spec.has("alone") && (access == Access.PLAIN || !list("steps").contains("rollback"));
    }

    String expected() {
        if (endsTransaction()) return "rejected";
        return isDoomedByJpa() ? "failed" : spec.get("first").asText();
    }

    /** What a later delivery reports. */
    String retry() {
        return spec.path("retry").asText("applied");
    }

    void assertRows() {
        assertEquals(isDoomedByJpa() ? List.of("retry") : list(endsTransaction() ? "alone" : "rows"),
            observer.queryForList("SELECT name FROM " + table + " ORDER BY name", String.class));
    }

    private String deliverFirst() {
        if (!list("needs").contains("outer transaction")) return deliver(list("steps"));
        return new TransactionTemplate(new JdbcTransactionManager(fixture.admin.getDataSource())).execute(outer -> {
            outer.setRollbackOnly();
            return deliver(list("steps"));
        });
    }

    private String deliver(List<String> steps) {
        Sendoff.Handler<Exception> handler = message -> {
            for (String step : steps) perform(step);
        };
        var response = fixture.context.getBean(Webhooks.class).respond(Fixture.signed("t"), InputStream.nullInputStream(), message -> {
            if (access != Access.PLAIN) {
                sendoff.handle(table, message, handler);
                return;
            }
            try (var connection = pool.getConnection()) {
                jdbc = new JdbcTemplate(new SingleConnectionDataSource(connection, true));
                Sendoff.on(connection, "shop").handle(table, message, handler);
            }
        });
        return Map.of(204, "applied", 422, "rejected", 500, "failed").get(response.status());
    }

    void perform(String step) throws Exception {
        switch (step.startsWith("write ") ? "write" : step) {
            case "write" -> insert("(name) VALUES ('" + step.substring("write ".length()) + "')");
            case "throw" -> throw new IllegalStateException();
            case "throw connection error" -> throw new SocketException("Connection reset by peer");
            case "reject" -> throw SendoffException.reject("unwanted");
            case "reject, wrapped" -> CompletableFuture.failedFuture(SendoffException.reject("unwanted")).get();
            case "postpone, wrapped" -> CompletableFuture.failedFuture(new RetryAfter(Duration.ofMillis(50))).join();
            case "see a later commit" -> {
                observer.update("INSERT INTO " + table + " (name) VALUES ('other')");
                assertEquals(List.of("other"), jdbc.queryForList("SELECT name FROM " + table, String.class));
            }
            case "expect serializable" -> assertEquals("serializable", fixture.isolation(jdbc));
            case "lose every connection" -> {
                long idle;
                try (var other = pool.getConnection()) {
                    idle = session(new JdbcTemplate(new SingleConnectionDataSource(other, true)));
                }
                // A pooler may already have given that session to another case.
                if (!fixture.hasPooler) endSession(idle);
                endSession(session(jdbc));
            }
            case "rollback" -> {
                if (access == Access.PLAIN) jdbc.getDataSource().getConnection().rollback();
                else new TransactionTemplate(manager).executeWithoutResult(TransactionStatus::setRollbackOnly);
            }
            case "real begin" -> jdbc.execute("BEGIN");
            case "real commit" -> {
                try {
                    jdbc.execute("COMMIT");
                } catch (DataAccessException refusal) {
                    if (!fixture.isPostgres) throw refusal;
                }
            }
            case "real rollback" -> jdbc.execute("ROLLBACK");
            case "swallow error" -> assertThrows(RuntimeException.class, () -> insert("(name) VALUES (NULL)"));
            case "break deferred constraint" -> insert("VALUES ('x', 1), ('y', 1)");
            case "lose connection" -> endSession(session(jdbc));
            case "fail after commit" -> Fixture.afterCommit(() -> {
                throw new IllegalStateException();
            });
            case "take 6 s" -> SECONDS.sleep(6);
            case "outlast timeout" -> {
                JdbcTemplate own = jdbc; // A plain retry replaces it.
                stuck.complete(null);
                retried.join();
                jdbc = own;
            }
            case "outlast timeout in a statement" -> {
                String sql = fixture.isPostgres ? "SELECT 1 FROM pg_sleep(60)" : "SELECT SLEEP(60)";
                if (access == Access.JPA) entities.createNativeQuery(sql).getResultList();
                else jdbc.execute(sql);
            }
            case "fill pool" -> {
                var waiter = threads.submit(() -> new JdbcTemplate(pool).execute("ALTER TABLE " + table + " ADD waited int"));
                Fixture.await(() -> waiter.isDone() || pool.getHikariPoolMXBean().getActiveConnections() == POOL_SIZE);
            }
            default -> throw new AssertionError("unknown step: " + step);
        }
    }

    private void insert(String rows) {
        String sql = "INSERT INTO " + table + " " + rows;
        if (access == Access.JPA) entities.createNativeQuery(sql).executeUpdate();
        else jdbc.update(sql);
    }

    private long session(JdbcTemplate on) {
        return on.queryForObject(fixture.isPostgres ? "SELECT pg_backend_pid()" : "SELECT CONNECTION_ID()", long.class);
    }

    private void endSession(long id) throws InterruptedException {
        observer.execute(fixture.isPostgres ? "SELECT pg_terminate_backend(" + id + ")" : "KILL " + id);
        String session = fixture.isPostgres ? "pg_stat_activity WHERE pid = " : "information_schema.processlist WHERE id = ";
        Fixture.await(() -> observer.queryForList("SELECT 1 FROM " + session + id).isEmpty());
    }

    List<String> list(String field) {
        return List.of(VectorsTest.JSON.convertValue(spec.get(field), String[].class));
    }
}
