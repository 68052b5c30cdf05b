package sendoff;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;
import static sendoff.Narayana.MANAGER;
import static sendoff.VectorsTest.refused;

import com.arjuna.ats.arjuna.coordinator.TxControl;
import com.arjuna.ats.internal.jta.transaction.arjunacore.TransactionSynchronizationRegistryImple;
import com.zaxxer.hikari.HikariDataSource;
import io.agroal.api.AgroalDataSource;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.transaction.RollbackException;
import jakarta.transaction.Synchronization;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import org.hibernate.SessionFactory;
import org.hibernate.dialect.MySQLDialect;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.postgresql.xa.PGXADataSource;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.env.MapPropertySource;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.LocalContainerEntityManagerFactoryBean;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.orm.jpa.persistenceunit.PersistenceManagedTypes;
import org.springframework.orm.jpa.vendor.HibernateJpaVendorAdapter;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.jta.JtaTransactionManager;
import sendoff.spring.SendoffAutoConfiguration;
import sendoff.spring.SendoffListener;
import sendoff.spring.SendoffWorkerAutoConfiguration;

/** Tests {@link JtaTransactions} with Narayana, Agroal and Hibernate. */
@EnabledIfEnvironmentVariable(named = "SENDOFF_TEST_BINARY", matches = ".+", disabledReason = "needs the servers of ./test clients")
class JtaTest {
    private static final Message MAIL = Message.to("mail");
    private static final String ADVICE = "JtaTransactions";

    /** What goes wrong in a handler's first attempt, after its writes and its send. */
    enum Fault { CHECKED_EXCEPTION, ROLLBACK_ONLY, ROLLBACK, FLUSH, CALLBACK, LOST_CONNECTION, LOST_CLAIM }

    private record Callbacks(Worker.Step before, Worker.Step after) implements Synchronization {
        @Override
        public void beforeCompletion() {
            assertDoesNotThrow(before::run);
        }

        @Override
        public void afterCompletion(int status) {
            assertDoesNotThrow(after::run);
        }
    }

    @EnableTransactionManagement
    static class SpringBilling {
        private final EntityManager entities;
        private final Sendoff sendoff;

        SpringBilling(EntityManagerFactory factory, Sendoff sendoff) {
            entities = SharedEntityManagerCreator.createSharedEntityManager(factory);
            this.sendoff = sendoff;
        }

        @Transactional
        @SendoffListener(name = "spring", topics = "spring", backoffFirst = "50ms")
        public void bill(Delivery delivery) throws Exception {
            entities.persist(order(delivery.attempt()));
            sendoff.send(MAIL.id("mail" + delivery.attempt()));
            if (delivery.attempt() == 1) throw new Exception("Spring would commit after a checked exception");
        }
    }

    static Shop.Order order(long id) {
        var order = new Shop.Order();
        order.id = id;
        return order;
    }

    @Timeout(value = 180, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
    abstract static class Cases extends Fixture {
        private final AtomicInteger calls = new AtomicInteger();
        private final Class<?> provider;
        private AgroalDataSource pool;
        private JdbcTemplate enlisted;
        private SessionFactory sessions;
        private Sendoff jta;

        Cases(String server, String driver, Class<?> provider) {
            super(server, driver, Manager.JDBC, "flyway");
            this.provider = provider;
        }

        @BeforeAll
        void connect() throws Exception {
            pool = Narayana.managedPool(url, provider);
            enlisted = new JdbcTemplate(pool);

            var factory = new LocalContainerEntityManagerFactoryBean();
            factory.setJtaDataSource(pool);
            factory.setJpaVendorAdapter(new HibernateJpaVendorAdapter());
            factory.setManagedTypes(PersistenceManagedTypes.of(Shop.Order.class.getName()));
            factory.getJpaPropertyMap().put("hibernate.transaction.jta.platform",
                "org.hibernate.engine.transaction.jta.platform.internal.JBossStandAloneJtaPlatform");
            factory.getJpaPropertyMap().put("hibernate.current_session_context_class", "jta");
            // Hibernate cannot detect MariaDB through MySQL's driver.
            if (url.startsWith("jdbc:mysql")) factory.getJpaPropertyMap().put("hibernate.dialect", MySQLDialect.class.getName());
            factory.afterPropertiesSet();
            sessions = factory.getObject().unwrap(SessionFactory.class);

            jta = new Sendoff(new JtaTransactions(MANAGER, pool, () -> sessions.getCurrentSession().flush()), "shop", "sendoff");
        }

        @BeforeEach
        void forget() {
            Testing.reset(jta);
            calls.set(0);
        }

        @AfterAll
        void disconnect() {
            sessions.close();
            pool.close();
        }

        @ParameterizedTest
        @EnumSource
        void aFailedAttemptLeavesNothingAndItsRetryIsAppliedOnce(Fault fault) throws Exception {
            handle(worker -> worker.subscribe("billing", "orders", delivery -> {
                int call = bill();
                if (call == 1) cause(fault);
            }).backoffFirst(Duration.ofMillis(50)));

            assertOnlyCall(2);
        }

        private void cause(Fault fault) throws Exception {
            switch (fault) {
                case CHECKED_EXCEPTION -> throw new Exception("declined");
                case ROLLBACK_ONLY -> MANAGER.setRollbackOnly();
                case ROLLBACK -> {
                    MANAGER.rollback();
                    MANAGER.begin();
                }
                case FLUSH -> {
                    enlisted.update("INSERT INTO orders (id) VALUES (9)");
                    sessions.getCurrentSession().persist(order(9));
                }
                case CALLBACK -> beforeCommit(() -> {
                    throw new IllegalStateException();
                });
                case LOST_CONNECTION -> {
                    long id = enlisted.queryForObject(isPostgres ? "SELECT pg_backend_pid()" : "SELECT CONNECTION_ID()", long.class);
                    admin.execute(isPostgres ? "SELECT pg_terminate_backend(" + id + ")" : "KILL " + id);
                    String session = isPostgres ? "pg_stat_activity WHERE pid = " : "information_schema.processlist WHERE id = ";
                    await(() -> admin.queryForList("SELECT 1 FROM " + session + id).isEmpty());
                }
                // In the handler's transaction, so that the rollback gives the claim back.
                case LOST_CLAIM -> enlisted.update("UPDATE " + outbox + "_delivery SET claim = claim + 1 WHERE id = 'order'");
                default -> throw new AssertionError(fault);
            }
        }

        @ParameterizedTest
        @ValueSource(strings = {"deferred constraint", "early commit", "swallowed error", "interposed callback"})
        void aCommitThatPostgresRefusesIsRetried(String fault) throws Exception {
            assumeTrue(isPostgres, "MySQL refuses none of these");
            jdbc.execute("CREATE TABLE IF NOT EXISTS seats (seat int UNIQUE DEFERRABLE INITIALLY DEFERRED)");
            Worker.Step swallow = () -> {
                // Once Hibernate has nothing left to flush, no later statement reveals the error.
                sessions.getCurrentSession().flush();
                assertThrows(DataAccessException.class, () -> enlisted.execute("SELECT 1 / 0"));
            };

            handle(worker -> worker.subscribe("billing", "orders", delivery -> {
                if (bill() > 1) return;
                switch (fault) {
                    case "deferred constraint" -> enlisted.update("INSERT INTO seats VALUES (1), (1)");
                    case "early commit" -> assertThrows(RollbackException.class, MANAGER::commit);
                    case "swallowed error" -> beforeCommit(swallow);
                    default -> new TransactionSynchronizationRegistryImple()
                        .registerInterposedSynchronization(new Callbacks(swallow, () -> {}));
                }
            }).backoffFirst(Duration.ofMillis(50)));

            assertOnlyCall(2);
        }

        @Test
        void aMessageThatComesAgainIsNotApplied() throws Exception {
            for (int round = 0; round < 2; round++) {
                jdbc.update("DELETE FROM " + outbox.replace("outbox", "message_key"));
                handle(worker -> worker.subscribe("billing", "orders", delivery -> bill()));
            }

            assertOnlyCall(1);
        }

        @Test
        void aSendCommitsWithItsTransactionAndFollowsTheFlush() throws Exception {
            refused("no_transaction", () -> jta.send(MAIL));

            MANAGER.begin();
            sessions.getCurrentSession().persist(order(1));
            jta.send(MAIL.id("rolled back"));
            assertEquals(1, enlisted.queryForObject("SELECT count(*) FROM orders", int.class));
            MANAGER.rollback();

            MANAGER.begin();
            jta.send(MAIL.id("inside"));
            refused("duplicate", () -> jta.send(MAIL.id("inside")));
            refused("invalid", () -> jta.sendInOwnTransaction(MAIL));
            refused("invalid", () -> jta.admit("billing", "shop", 1));
            MANAGER.getTransaction().registerSynchronization(new Callbacks(() -> jta.send(MAIL.id("before")), () -> {
                refused("no_transaction", () -> jta.send(MAIL));
                jta.sendInOwnTransaction(MAIL.id("after"));
            }));
            MANAGER.commit();

            jta.sendInOwnTransaction(MAIL.id("alone"));
            assertEquals(List.of("inside", "before", "after", "alone"), sentIds());
        }

        @Test
        void aSendBelongsToTheInnermostTransaction() {
            assertThrows(IllegalStateException.class, () -> jta.handle("billing", MAIL.source("shop").id("order"), message -> {
                var outer = MANAGER.suspend();
                MANAGER.begin();
                jta.send(MAIL.id("inner"));
                MANAGER.commit();
                MANAGER.resume(outer);

                jta.send(MAIL.id("outer"));
                throw new IllegalStateException();
            }));

            assertEquals(List.of("inner"), sentIds());
        }

        @Test
        void theCallersTransactionCannotCommitAfterAFailure() throws Exception {
            MANAGER.begin();
            assertThrows(Exception.class, () -> jta.handle("billing", MAIL.source("shop").id("order"), message -> {
                throw new Exception("declined");
            }));
            assertThrows(RollbackException.class, MANAGER::commit);

            MANAGER.begin();
            refused("database", () -> jta.write(db -> db.update("DELETE FROM missing")));
            assertThrows(RollbackException.class, MANAGER::commit);
        }

        @ParameterizedTest
        @ValueSource(booleans = {true, false})
        void aPoolOutsideJtaIsRefused(boolean isAutoCommit) {
            try (var plain = new HikariDataSource()) {
                plain.setJdbcUrl(url);
                plain.setAutoCommit(isAutoCommit);
                var outside = new Sendoff(new JtaTransactions(MANAGER, plain), "shop", "sendoff");
                refused("invalid", () -> outside.sendInOwnTransaction(MAIL));
            }

            assertEquals(List.of(), sentIds());
        }

        @Test
        void aWorkerOutsideJtaIsRefusedOnAManagedPool() throws Exception {
            assertTrue(refused("invalid", () -> startAndStop(new Worker(pool, "shop"), true)).getMessage().contains(ADVICE));

            startAndStop(new Worker(pool, "shop"), false);
            try (var unmanaged = Narayana.unmanagedPool(url)) {
                startAndStop(new Worker(unmanaged, "shop"), true);
            }
        }

        private void startAndStop(Worker worker, boolean hasTransaction) {
            try (worker) {
                Subscriber subscriber = worker.subscribe("billing", "orders", delivery -> bill());
                if (!hasTransaction) subscriber.withoutTransaction();
                worker.binary(BINARY).store(store.toString()).start();
            }
        }

        @Test
        void springNamesTheBeanThatJtaNeeds() throws Exception {
            try (var beans = springWithJta()) {
                var error = assertThrows(RuntimeException.class, beans::refresh);
                assertTrue(NestedExceptionUtils.getMostSpecificCause(error).getMessage().contains(ADVICE));
            }

            try (var beans = springWithJta()) {
                beans.registerBean(JdbcTransactionManager.class, () -> new JdbcTransactionManager(pool));
                var error = assertThrows(RuntimeException.class, beans::refresh);
                assertTrue(NestedExceptionUtils.getMostSpecificCause(error).getMessage().contains(ADVICE));
            }
        }

        @Test
        void aSpringListenerIsAppliedOnceWithThatBean() throws Exception {
            try (var beans = springWithJta()) {
                var joined = new Sendoff(new JtaTransactions(MANAGER, pool), "shop", "sendoff");
                beans.getBeanFactory().registerSingleton("sendoff", joined);
                beans.registerBean(SpringBilling.class, () -> new SpringBilling(sessions, joined));
                beans.refresh();

                jta.sendInOwnTransaction(Message.to("spring").id("order"));
                await(() -> !isPending("order"));
            }

            assertEquals(List.of(2), jdbc.queryForList("SELECT id FROM orders", Integer.class));
            assertEquals(List.of("mail2"), sentIds());
        }

        private AnnotationConfigApplicationContext springWithJta() {
            var beans = new AnnotationConfigApplicationContext();
            Map<String, Object> settings = Map.of("sendoff.worker.binary", BINARY, "sendoff.worker.store", store.toString());
            beans.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", settings));
            beans.registerBean(JtaTransactionManager.class, () -> new JtaTransactionManager(MANAGER), bean -> bean.setPrimary(true));
            beans.register(SendoffAutoConfiguration.class, SendoffWorkerAutoConfiguration.class);
            return beans;
        }

        @Test
        void aHandlerHasItsIsolationLevel() throws Exception {
            var levels = new CopyOnWriteArrayList<String>();
            String mysql = "SELECT lower(trx_isolation_level) FROM information_schema.innodb_trx"
                + " WHERE trx_mysql_thread_id = CONNECTION_ID()";

            handle(worker -> worker.subscribe("billing", "orders", delivery -> {
                // MySQL refreshes that table only after a pause.
                await(() -> levels.addAll(isPostgres ? List.of(isolation(enlisted)) : readAfterPause(mysql)));
            }).isolation(Subscriber.Isolation.SERIALIZABLE));

            assertEquals(List.of("serializable"), levels);
        }

        private List<String> readAfterPause(String sql) {
            enlisted.execute("DO SLEEP(0.2)");
            return enlisted.queryForList(sql, String.class);
        }

        @Test
        @Tag("full")
        void aHandlerMayOutlastTheManagersDefaultTimeout() throws Exception {
            int usual = TxControl.getDefaultTimeout();
            try {
                handle(worker -> worker.aroundTransaction((delivery, transaction) -> {
                    TxControl.setDefaultTimeout(1);
                    transaction.run();
                }).subscribe("billing", "orders", delivery -> {
                    bill();
                    SECONDS.sleep(3);
                }));
            } finally {
                TxControl.setDefaultTimeout(usual);
            }

            assertOnlyCall(1);
        }

        @ParameterizedTest
        @ValueSource(booleans = {true, false})
        @Tag("full")
        void aHungHandlerLosesItsConnectionAndCannotCommitAfterItsGiveUp(boolean isJta) throws Exception {
            var resume = new CompletableFuture<Void>();
            var lateOutcome = new CompletableFuture<Exception>();

            try (var unmanaged = Narayana.unmanagedPool(url);
                    var worker = (isJta ? new Worker(jta) : new Worker(unmanaged, "shop")).binary(BINARY).store(store.toString())) {
                worker.aroundTransaction((delivery, transaction) -> {
                    try {
                        transaction.run();
                        if (delivery.giveUp() == null) lateOutcome.complete(null);
                    } catch (Exception error) {
                        lateOutcome.complete(error);
                        throw error;
                    }
                });
                worker.subscribe("billing", "orders", delivery -> {
                    delivery.connection().createStatement().execute("INSERT INTO orders VALUES (1, 'charged')");
                    resume.join();
                }).timeout(Duration.ofSeconds(5)).attemptsMax(1).onGiveUp(delivery -> {
                    // It waits for the hung handler's lock on this row.
                    delivery.connection().createStatement().execute("INSERT INTO orders VALUES (1, 'declined')");
                });
                worker.start();
                jta.sendInOwnTransaction(Message.to("orders"));

                await(() -> !jdbc.queryForList("SELECT 1 FROM orders").isEmpty());
                await(() -> (isJta ? pool : unmanaged).getMetrics().activeCount() == 0);
                resume.complete(null);
                assertNotNull(lateOutcome.join());
            } finally {
                resume.complete(null);
            }

            assertEquals(List.of("declined"), jdbc.queryForList("SELECT item FROM orders", String.class));
        }

        /** Writes through JDBC and JPA, and sends. Each row has the call's number. */
        private int bill() {
            int call = calls.incrementAndGet();
            enlisted.update("INSERT INTO invoices VALUES ('orders', ?)", call);
            jta.send(MAIL.id("mail" + call));
            sessions.getCurrentSession().persist(order(call));
            return call;
        }

        private void assertOnlyCall(int call) {
            assertEquals(call, calls.get());
            assertEquals(List.of(call), jdbc.queryForList("SELECT size FROM invoices", Integer.class));
            assertEquals(List.of(call), jdbc.queryForList("SELECT id FROM orders", Integer.class));
            assertEquals(List.of("mail" + call), sentIds());
        }

        private void handle(Consumer<Worker> subscribe) throws Exception {
            try (var worker = new Worker(jta).binary(BINARY).store(store.toString())) {
                subscribe.accept(worker);
                worker.start();
                jta.sendInOwnTransaction(Message.to("orders").id("order"));
                await(() -> !isPending("order"));
            }

            await(() -> pool.getMetrics().activeCount() == 0);
        }

        private List<String> sentIds() {
            return Testing.sent(sendoff).stream().map(Message::id).toList();
        }

        private static void beforeCommit(Worker.Step callback) throws Exception {
            MANAGER.getTransaction().registerSynchronization(new Callbacks(callback, () -> {}));
        }
    }

    @Nested
    class Postgres extends Cases {
        Postgres() {
            super("POSTGRES", "postgresql", null);
        }
    }

    @Nested
    @Tag("full")
    class PostgresXa extends Cases {
        PostgresXa() {
            super("POSTGRES", "postgresql", PGXADataSource.class);
        }
    }

    @Nested
    @Tag("full")
    class MariaDbDriver extends Cases {
        MariaDbDriver() {
            super("MYSQL", "mariadb", null);
        }
    }

    @Nested
    @Tag("full")
    class MySqlDriver extends Cases {
        MySqlDriver() {
            super("MYSQL", "mysql", null);
        }
    }
}
