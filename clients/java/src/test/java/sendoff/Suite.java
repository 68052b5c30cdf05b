package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTimeoutPreemptively;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeFalse;
import static org.junit.jupiter.api.Assumptions.assumeTrue;
import static sendoff.Database.text;
import static sendoff.VectorsTest.refused;

import com.zaxxer.hikari.HikariDataSource;
import jakarta.persistence.EntityManagerFactory;
import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Proxy;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Phaser;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.flywaydb.core.Flyway;
import org.flywaydb.core.api.FlywayException;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.aop.MethodBeforeAdvice;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.BeanCreationException;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.dao.ConcurrencyFailureException;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.support.TransactionTemplate;
import sendoff.spring.SendoffAutoConfiguration;
import sendoff.spring.SpringTransactions;

/** What must hold on every database and transaction manager. */
abstract class Suite extends Fixture {
    Suite(String server, String driver, Manager manager, String tool) {
        super(server, driver, manager, tool);
    }

    /** These tests relay messages to the application's controllers. */
    @Override
    SpringApplicationBuilder application() {
        return super.application().sources(ReleasedController.class).lazyInitialization(false)
            .properties("spring.main.web-application-type=servlet");
    }

    private void relay(int status) throws Exception {
        run(status, "relay", "--once", "--max-wait", "60s", "--to", address("/messages"));
    }

    private static Message unique() {
        return Message.to("t").source("shop").id(UUID.randomUUID());
    }

    private TransactionTemplate template(Propagation propagation) {
        var template = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
        template.setPropagationBehavior(propagation.value());
        return template;
    }

    private void commit(Runnable work) {
        template(Propagation.REQUIRED).executeWithoutResult(status -> work.run());
    }

    private void billAndFail(Message message) throws IOException {
        shop.bill(message);
        throw new IOException();
    }

    private void assertWritesAreRefused() {
        refused("no_transaction", () -> sendoff.send(Message.to("t")));
        refused("no_transaction", () -> sendoff.admit("billing", "shop", 1));
        refused("no_transaction", () -> sendoff.barrier("b").seal());
    }

    private void assertAppliedOnceOnRetry(Message message) {
        assertRows(0, "invoices");
        assertTrue(sendoff.handle("billing", message, shop::bill));
        assertFalse(sendoff.handle("billing", message, shop::bill));
        assertRows(1, "invoices");
    }

    @Test
    void theMigrationToolAppliedTheWholeSchema() throws Exception {
        assertTrue(run(0, "migrate").contains("already"));
    }

    @Test
    void aMessageSharesItsTransaction() {
        template(Propagation.REQUIRED).executeWithoutResult(status -> {
            shop.place(1, "{}");
            template(Propagation.REQUIRES_NEW).executeWithoutResult(inner -> shop.place(2, "{}"));
            shop.place(3, "{}");
            status.setRollbackOnly();
        });
        assertRows(1, "orders", outbox, outbox + " o WHERE o.key = '2' AND source = 'shop'");
    }

    @Test
    void aStatusNeedsNoWritableTransaction() throws Exception {
        String id = sendoff.sendInOwnTransaction(Message.to("orders").id("é?'😀"));
        var waiting = new MessageStatus("waiting", 0, null, List.of());
        assertEquals(waiting, sendoff.messageStatus(id));

        var readOnly = template(Propagation.REQUIRED);
        readOnly.setReadOnly(true);
        assertEquals(waiting, readOnly.execute(status -> sendoff.messageStatus(id)));
        try (var connection = jdbc.getDataSource().getConnection()) {
            assertEquals(waiting, Sendoff.on(connection, "other").messageStatus(id, "shop"));
            assertEquals("unknown", Sendoff.on(connection, "other").messageStatus(id).state());
        }

        for (Object unused : List.of("", "x".repeat(256), "a\0", "\ud800", id + " ", -7L)) {
            assertEquals(new MessageStatus("unknown", 0, null, List.of()), sendoff.messageStatus(unused));
        }
        refused("invalid", () -> sendoff.messageStatus(1.5));
    }

    @Test
    void writesNeedAWritableTransaction() {
        assertWritesAreRefused();
        template(Propagation.SUPPORTS).executeWithoutResult(status -> assertWritesAreRefused());
        commit(() -> template(Propagation.NOT_SUPPORTED).executeWithoutResult(status -> assertWritesAreRefused()));
        var readOnly = template(Propagation.REQUIRED);
        readOnly.setReadOnly(true);
        readOnly.executeWithoutResult(status -> commit(this::assertWritesAreRefused));
    }

    @Test
    void anotherDatabasesTransactionIsRefused() {
        var other = new DataSourceTransactionManager(admin.getDataSource());
        new SpringTransactions(other);
        Runnable elsewhere = () -> new TransactionTemplate(other).executeWithoutResult(status -> {
            assertRows(0, outbox); // This binds a connection of our database to the thread.
            assertWritesAreRefused();
        });
        elsewhere.run();
        commit(elsewhere);
    }

    private void sendWith(Map<String, PlatformTransactionManager> managers) {
        try (var beans = new AnnotationConfigApplicationContext()) {
            managers.forEach((name, each) ->
                beans.registerBean(name, PlatformTransactionManager.class, () -> each, bean -> bean.setPrimary(name.equals("primary"))));
            beans.register(SendoffAutoConfiguration.class);
            beans.refresh();
            commit(() -> beans.getBean(Sendoff.class).send(unique()));
        }
    }

    @Test
    void theBeanUsesTheOnlyOrPrimaryDatabaseManager() {
        var ours = context.getBean(PlatformTransactionManager.class);
        var other = new DataSourceTransactionManager(admin.getDataSource());
        sendWith(Map.of("ours", ours, "kafka", new BrokerManager()));
        sendWith(Map.of("ours", ours, "primary", new BrokerManager()));
        sendWith(Map.of("primary", ours, "other", other));
        var error = assertThrows(BeanCreationException.class, () -> sendWith(Map.of("ours", ours, "other", other)));
        assertTrue(error.getMessage().contains("found 2"));
        assertRows(3, outbox);
    }

    @Test
    void aBrokersTransactionMustNotBeTheInnermost() {
        var kafka = new TransactionTemplate(new BrokerManager());
        kafka.executeWithoutResult(status -> shop.place(1, "{}"));
        commit(() -> {
            var error = kafka.execute(status -> refused("no_transaction", () -> sendoff.send(unique())));
            assertTrue(error.getMessage().contains("nested transaction"));
            shop.place(2, "{}");
        });
        assertRows(2, "orders", outbox);
    }

    @Test
    void theAdvisedListenerSendsForChainedEvents() {
        Runnable send = () -> sendoff.send(unique());
        assertTrue(refused("no_transaction", send::run).getMessage().contains("plain @EventListener"));
        commit(() -> context.publishEvent(new Shop.Plain(() -> context.publishEvent(new Shop.Plain(send)))));
        assertRows(1, outbox);
    }

    @Test
    void afterTheCommitOnlyAnExplicitlySeparateWriteIsAccepted() {
        Runnable late = () -> {
            // Spring only logs a listener's failure, so the assertions come before the sends that are counted.
            refused("no_transaction", () -> sendoff.admit("billing", "shop", 1));
            assertTrue(refused("no_transaction", () -> sendoff.send(unique())).getMessage().contains("AFTER_COMMIT"));
            var pool = context.getBean(HikariDataSource.class).getHikariPoolMXBean();
            assertEquals(1, sendoff.transactions.<Integer, RuntimeException>separately(
                () -> sendoff.write(db -> pool.getActiveConnections()), 10));
            sendoff.sendInOwnTransaction(unique());
            template(Propagation.REQUIRES_NEW).executeWithoutResult(status -> sendoff.send(unique()));
            sendoff.handle("billing", unique(), shop::bill);
        };
        commit(() -> context.publishEvent(new Shop.Event(() -> sendoff.send(unique()), late)));
        commit(() -> afterCommit(late));
        assertRows(5, outbox);
        assertRows(2, "invoices");
    }

    @Test
    void aSendAfterAReadOnlyTransactionNeedsItsOwn() {
        var readOnly = template(Propagation.REQUIRED);
        readOnly.setReadOnly(true);
        readOnly.executeWithoutResult(status -> context.publishEvent(new Shop.Event(() -> {}, () -> {
            refused("no_transaction", () -> sendoff.send(unique()));
            sendoff.sendInOwnTransaction(unique());
        })));
        assertRows(1, outbox);
    }

    @Test
    void jpaUpdatesPrecedeTheMessage() {
        assumeTrue(manager == Manager.JPA);
        var entities = SharedEntityManagerCreator.createSharedEntityManager(context.getBean(EntityManagerFactory.class));
        jdbc.update("INSERT INTO orders VALUES (1, 'tent')");
        // The trigger records what the order held when the message got its place in the outbox.
        String copy = "INSERT INTO invoices SELECT item, 0 FROM orders";
        if (isPostgres) jdbc.execute("CREATE FUNCTION spy() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN " + copy + "; RETURN NEW; END'");
        jdbc.execute("CREATE TRIGGER spy AFTER INSERT ON " + outbox + " FOR EACH ROW " + (isPostgres ? "EXECUTE FUNCTION spy()" : copy));
        commit(() -> {
            entities.find(Shop.Order.class, 1L).item = "stove";
            sendoff.send(Message.to("t").key(1L));
        });
        jdbc.execute("DROP TRIGGER spy" + (isPostgres ? " ON " + outbox : ""));
        assertRows(1, "invoices WHERE topic = 'stove'");
    }

    @Test
    void aRepeatedIdKeepsTheOtherWrites() {
        var message = unique();
        commit(() -> assertEquals(message.id(), sendoff.send(message)));
        commit(() -> {
            shop.bill(message);
            refused("duplicate", () -> sendoff.send(message));
            assertFalse(sendoff.sendOnce(message));
        });
        assertRows(1, "invoices", outbox);
    }

    @Test
    void aCaughtDatabaseErrorFailsTheCommitAndQuotesNothing() {
        jdbc.execute("ALTER TABLE " + outbox + " ADD CONSTRAINT picky CHECK (topic <> 'refused')");
        assertThrows(UnexpectedRollbackException.class, () -> commit(() -> {
            shop.place(1, "{}");
            var error = refused("database", () -> sendoff.send(Message.to("refused").header("token", "hush")));
            assertFalse((error + " " + error.getCause()).contains("hush"));
        }));
        assertRows(0, "orders", outbox);
    }

    @Test
    void anyExceptionRollsTheHandlerBack() {
        var message = unique();
        Callable<Boolean> failing = () -> sendoff.handle("billing", message, this::billAndFail);
        assertThrows(IOException.class, failing::call);
        assertThrows(UnexpectedRollbackException.class, () -> shop.transactional(failing));
        assertThrows(UnexpectedRollbackException.class, () -> commit(() -> assertThrows(IOException.class, failing::call)));
        assertThrows(StackOverflowError.class, () -> sendoff.handle("billing", message, same -> {
            throw new StackOverflowError();
        }));
        assertAppliedOnceOnRetry(message);
    }

    @Test
    void admitRefusesATransactionThatCommitsOnCheckedExceptions() throws Exception {
        Callable<Boolean> admit = () -> sendoff.admit("billing", "shop", 7L);
        refused("invalid", () -> shop.transactional(admit));
        assertTrue(shop.rollingBack(admit));
        assertFalse(shop.rollingBack(admit));
    }

    @Test
    void aHandlerThatPassesOnARefusedCommitIsRejected() throws Exception {
        assumeTrue(isPostgres, "only PostgreSQL refuses a commit");

        try (var connection = jdbc.getDataSource().getConnection()) {
            refused("rejected", () -> Sendoff.on(connection, "shop").handle("billing", unique(), _ -> connection.commit()));
        }
    }

    @Test
    void aHandlerThatRollsBackAndTurnsAutoCommitOnIsRejected() throws Exception {
        try (var connection = jdbc.getDataSource().getConnection()) {
            var rejection = refused("rejected", () -> Sendoff.on(connection, "shop").handle("billing", unique(), _ -> {
                connection.rollback();
                connection.setAutoCommit(true);
            }));
            assertTrue(rejection.getMessage().contains("its later writes may have committed"));
            assertEquals(!isPostgres, rejection.getMessage().endsWith("for the consumer _running.billing"));
        }
    }

    @Test
    void aDeadlockAfterTheHandlerHasReturnedIsRetried() throws Exception {
        assumeFalse(isPostgres, "a deadlock does not end PostgreSQL's transaction");
        var message = unique();
        var hasReturned = new AtomicBoolean();

        try (var connection = jdbc.getDataSource().getConnection()) {
            // This imitates JPA, whose pending updates run before the guard's last statement.
            var flushing = new Transactions() {
                private final Transactions plain = new JdbcTransactions(connection);

                @Override
                public <T> T read(Call<Connection, T> call) throws SQLException {
                    return plain.read(call);
                }

                @Override
                public <T> T write(Call<Connection, T> call) throws SQLException {
                    if (!hasReturned.get()) return plain.write(call);
                    connection.rollback();
                    throw new SQLException("Deadlock found when trying to get lock", "40001");
                }

                @Override
                public <T, E extends Exception> T atomically(Work<T, E> work) throws E {
                    return plain.atomically(work);
                }
            };
            refused("database", () -> new Sendoff(flushing, "shop", "sendoff").handle("billing", message, _ -> hasReturned.set(true)));
        }

        assertAppliedOnceOnRetry(message);
    }

    @TestFactory
    List<DynamicTest> handlerCases() throws IOException {
        var threads = Executors.newFixedThreadPool(5);
        var tests = new ArrayList<DynamicTest>();
        for (var spec : VectorsTest.JSON.readTree(new File("../handler-cases.json")).get("cases")) {
            for (var access : HandlerCase.Access.values()) {
                var each = new HandlerCase(this, access, spec);
                if (!each.applies()) continue;
                var running = threads.submit(each::run);
                String name = access + " " + spec.get("name").asText();
                tests.add(DynamicTest.dynamicTest(name, () -> assertDoesNotThrow(() -> running.get(), name)));
            }
        }
        threads.shutdown();
        return tests;
    }

    @ParameterizedTest
    @CsvSource({"fine, 204", "reset, 500", "eof, 500", "caught, 500", "busy, 429", "unwanted, 422"})
    void theReleasedControllerReportsSuccessOnlyAfterACommit(String topic, int status) throws Exception {
        var request = HttpRequest.newBuilder(URI.create(address("/released"))).POST(HttpRequest.BodyPublishers.noBody());
        signed(topic).forEach((name, values) -> request.header(name, values.get(0)));
        assertEquals(status, HttpClient.newHttpClient().send(request.build(), HttpResponse.BodyHandlers.discarding()).statusCode());
        assertRows(status == 204 ? 1 : 0, outbox);
    }

    @Test
    void aWebhookPassesOnRetryAfter() {
        var delay = Duration.ofMillis(1500);
        for (var later : List.of(new RetryAfter(delay), RetryAfter.pause(delay))) {
            var response = context.getBean(Webhooks.class).respond(signed("t"), InputStream.nullInputStream(), message -> {
                throw later;
            });
            assertEquals(later.isPause ? 429 : 425, response.status());
            assertEquals("2", response.headers().get("Retry-After"));
        }
    }

    @Test
    void aSilentRollbackFailsTheHandler() {
        var message = unique();
        assertThrows(UnexpectedRollbackException.class, () ->
            template(Propagation.REQUIRED).execute(outer -> sendoff.handle("billing", message, same -> outer.setRollbackOnly())));
        if (isPostgres) {
            var event = new Shop.Event(() -> assertThrows(DataAccessException.class, () -> jdbc.execute("SELECT 1 / 0")), () -> {});
            assertThrows(DataAccessException.class, () -> sendoff.handle("billing", message, same -> context.publishEvent(event)));
        }
        assertAppliedOnceOnRetry(message);
    }

    @Test
    void nestedHandlersUseAFixedSetOfStatements() {
        var statements = new HashSet<String>();
        var recording = new DelegatingDataSource(jdbc.getDataSource()) {
            @Override
            public Connection getConnection() throws SQLException {
                var proxy = new ProxyFactory(super.getConnection());
                proxy.addAdvice((MethodBeforeAdvice) (method, arguments, target) -> {
                    assertFalse(method.getName().matches("setSavepoint|createStatement"));
                    if (method.getName().equals("prepareStatement")) statements.add((String) arguments[0]);
                });
                return (Connection) proxy.getProxy();
            }
        };
        var recorded = new Sendoff(new SpringTransactions(new DataSourceTransactionManager(recording)), "shop", "sendoff");
        for (int round = 0; round < 20; round++) {
            recorded.handle("billing", unique(), message -> recorded.handle("shipping", message, recorded::send));
        }
        assertRows(20, outbox);
        assertTrue(statements.size() < 20, statements::toString);
    }

    @Test
    @Tag("full")
    void blockedStatementsEndAtTheTransactionsTimeout() throws SQLException {
        var message = unique();
        var hurried = template(Propagation.REQUIRED);
        hurried.setTimeout(1);
        try (var blocker = DriverManager.getConnection(url)) {
            blocker.setAutoCommit(false);
            for (var call : List.<Consumer<Sendoff>>of(on -> on.send(message), on -> on.admit("billing", "shop", message.id()))) {
                call.accept(Sendoff.on(blocker, "shop"));
                assertTimeoutPreemptively(Duration.ofSeconds(40), () ->
                    assertThrows(RuntimeException.class, () -> hurried.executeWithoutResult(status -> call.accept(sendoff))));
            }
        }
    }

    @Test
    void theServerLimitsAHandlerWithoutLooseningASetting() {
        assumeTrue(isPostgres);
        var limited = template(Propagation.REQUIRED);
        limited.setTimeout(600);
        String idle = "pg_settings WHERE name = 'idle_in_transaction_session_timeout' AND setting::int BETWEEN 500000 AND 602000";
        limited.executeWithoutResult(status -> {
            jdbc.execute("SET LOCAL statement_timeout = '1min'");
            sendoff.handle("billing", unique(),
                same -> assertRows(1, idle, "pg_settings WHERE name = 'statement_timeout' AND setting = '60000'"));
        });
        assertRows(0, idle);
    }

    @Test
    void aDeadlockHasSpringsRetryableType() {
        var bothHaveSent = new Phaser(2);
        var messages = List.of(unique(), unique());
        var senders = Stream.of(0, 1).map(first -> CompletableFuture.runAsync(() -> commit(() -> {
            sendoff.send(messages.get(first));
            bothHaveSent.arriveAndAwaitAdvance();
            sendoff.send(messages.get(1 - first));
        }), task -> new Thread(task).start())).toArray(CompletableFuture<?>[]::new);
        var error = assertThrows(ExecutionException.class, () -> CompletableFuture.allOf(senders).get(60, SECONDS)).getCause();
        assertInstanceOf(ConcurrencyFailureException.class, error);
        assertEquals("database", ((SendoffException) error.getCause()).code());
    }

    @Test
    void aSerializationFailureHasSpringsRetryableType() {
        assumeTrue(isPostgres);
        var message = unique();
        assertThrows(ConcurrencyFailureException.class, () -> commit(() -> {
            jdbc.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; SELECT 1");
            template(Propagation.REQUIRES_NEW).execute(status -> sendoff.handle("billing", message, shop::bill));
            sendoff.handle("billing", message, shop::bill);
        }));
    }

    @Test
    void flywayStartsAfterSendoffMigrateUnlessThatIsUnsafe(@TempDir Path folder) throws Exception {
        assumeTrue(url.startsWith("jdbc:mariadb"));
        String name = "java_" + System.nanoTime();
        admin.execute("CREATE DATABASE " + name);
        var database = new DriverManagerDataSource(url.replace(store.getPath(), "/" + name));
        Callable<Integer> migrate = () -> {
            var flyway = Flyway.configure().dataSource(database).locations("filesystem:" + folder).load();
            return ((Flyway) context.getBeanFactory().initializeBean(flyway, "another")).migrate().migrationsExecuted;
        };
        run(0, "migrate", "--store", store.resolve("/" + name).toString());
        Path script = Files.writeString(folder.resolve("V0__orders.sql"), "CREATE TABLE orders (id int)");
        assertThrows(FlywayException.class, migrate::call);
        Files.move(script, folder.resolve("V1__orders.sql"));
        admin.execute("CREATE TABLE " + name + ".legacy (id int)");
        assertThrows(FlywayException.class, migrate::call);
        admin.execute("DROP TABLE " + name + ".legacy");
        assertEquals(List.of(1, 0), List.of(migrate.call(), migrate.call()));
        admin.execute("DROP DATABASE " + name);
    }

    @Test
    void concurrentDeliveriesAreAppliedOnce() throws Exception {
        var message = unique();
        Callable<Boolean> deliver = () -> sendoff.handle("billing", message, same -> {
            shop.bill(same);
            Thread.sleep(200);
        });
        var threads = Executors.newCachedThreadPool();
        for (var delivery : threads.invokeAll(Collections.nCopies(4, deliver))) delivery.get();
        threads.shutdown();
        assertRows(1, "invoices");
    }

    /** One admission in a hundred sweeps, so this repeats one until an expired row is gone. */
    private void admitUntilSwept(Worker.Step admission) throws Exception {
        String inbox = outbox.replace("outbox", "inbox");
        jdbc.update("INSERT INTO " + inbox + " VALUES ('sweep', 'shop', 'expired', " + (isPostgres ? "'epoch')" : "1)"));
        int before = jdbc.queryForObject("SELECT count(*) FROM " + inbox, int.class);
        int admitted = 0;
        while (!jdbc.queryForList("SELECT 1 FROM " + inbox + " WHERE consumer = 'sweep'").isEmpty()) {
            assertTrue(++admitted < 3000, "the inbox was never swept");
            admission.run();
        }
        assertRows(before - 1 + admitted, inbox);
    }

    @Test
    void everyEntryPointSweepsWithoutFixingTheSnapshotOrBlockingAnAdmission() throws Exception {
        jdbc.update("INSERT INTO invoices VALUES ('t', 0)");
        try (var connection = DriverManager.getConnection(url); var second = DriverManager.getConnection(url)) {
            var plain = Sendoff.on(connection, "shop");
            var own = new JdbcTemplate(new SingleConnectionDataSource(connection, true));
            var other = new JdbcTemplate(new SingleConnectionDataSource(second, true));
            var size = new AtomicInteger();
            Consumer<JdbcTemplate> seesLaterCommit = reader -> {
                other.update("UPDATE invoices SET size = ?", size.incrementAndGet());
                assertEquals(size.get(), reader.queryForObject("SELECT size FROM invoices", int.class));
            };
            admitUntilSwept(() -> sendoff.handle("billing", unique(), message -> {
                sendoff.send(message);
                seesLaterCommit.accept(jdbc);
                assertRows(1, outbox.replace("outbox", "inbox") + " WHERE consumer = 'sweep'");
            }));
            admitUntilSwept(() -> plain.handle("billing", unique(), message -> seesLaterCommit.accept(own)));
            admitUntilSwept(() -> commit(() -> {
                sendoff.admit("billing", "shop", UUID.randomUUID());
                seesLaterCommit.accept(jdbc);
            }));
            connection.setAutoCommit(false);
            admitUntilSwept(() -> {
                plain.admit("billing", "shop", UUID.randomUUID());
                seesLaterCommit.accept(own);
                template(Propagation.REQUIRED).executeWithoutResult(status -> {
                    assertTrue(sendoff.admit("billing", "shop", UUID.randomUUID()));
                    status.setRollbackOnly();
                });
                connection.commit();
            });
        }
    }

    @Test
    void aHandlerMayReadButNotWriteInAnotherDataSourcesTransaction() {
        var elsewhere = new Sendoff(new SpringTransactions(new JdbcTransactionManager(new DriverManagerDataSource(url))), "s", "sendoff");
        var message = unique();
        Sendoff.Handler<RuntimeException> write = manager == Manager.JDBC ? shop::bill : same ->
            SharedEntityManagerCreator.createSharedEntityManager(context.getBean(EntityManagerFactory.class)).persist(new Shop.Order());
        assertThrows(UnexpectedRollbackException.class,
            () -> commit(() -> refused("no_transaction", () -> elsewhere.handle("billing", message, write))));
        assertRows(0, "orders", "invoices");
        commit(() -> {
            shop.bill(message);
            assertTrue(elsewhere.handle("billing", message, same -> assertRows(1, "invoices")));
        });
    }

    @Test
    void aHandlerDoesNotRunInAWritableTransactionWhoseWritesCannotBeCounted() {
        var oracle = new DriverManagerDataSource(url) {
            @Override
            public Connection getConnection() throws SQLException {
                Connection real = super.getConnection();
                var metadata = answering(DatabaseMetaData.class, real.getMetaData(), "getDatabaseProductName", "Oracle");
                return answering(Connection.class, real, "getMetaData", metadata);
            }
        };
        var surrounding = new TransactionTemplate(new DataSourceTransactionManager(oracle));

        surrounding.executeWithoutResult(status -> refused("no_transaction", () -> sendoff.handle("billing", unique(), shop::bill)));
        assertRows(0, "invoices");

        surrounding.setReadOnly(true);
        surrounding.executeWithoutResult(status -> sendoff.handle("billing", unique(), shop::bill));
        assertRows(1, "invoices");
    }

    private static <T> T answering(Class<T> type, T target, String name, Object answer) {
        return type.cast(Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type},
            (proxy, method, arguments) -> method.getName().equals(name) ? answer : method.invoke(target, arguments)));
    }

    @Test
    void plainJdbc() throws Exception {
        try (var connection = jdbc.getDataSource().getConnection()) {
            var plain = Sendoff.on(connection, "shop");
            var message = unique();
            refused("no_transaction", () -> plain.send(message));
            assertThrows(IOException.class, () -> plain.handle("billing", message, same -> {
                plain.send(same);
                throw new IOException();
            }));
            assertTrue(plain.handle("billing", message, plain::send));
            assertTrue(connection.getAutoCommit());
            connection.setAutoCommit(false);
            plain.send(unique());
            refused("duplicate", () -> plain.send(message));
            assertRows(1, outbox);
            connection.commit();
            assertRows(2, outbox);
        }
    }

    @Test
    void theRelayDeliversAnyBody() throws Exception {
        commit(() -> {
            sendoff.send(Message.to("empty"));
            sendoff.send(Message.to("binary").body(new byte[] {0, -1, -128}));
            sendoff.send(Message.to("form").header("content-type", "application/x-www-form-urlencoded").body("a=%20".getBytes(UTF_8)));
            sendoff.send(Message.to("unwanted"));
        });
        relay(3);
        assertEquals(List.of(0, 3, 5), jdbc.queryForList("SELECT size FROM invoices ORDER BY size", Integer.class));
        assertRows(1, outbox + " WHERE quarantined_at IS NOT NULL");
        assertRows(1, outbox.replace("outbox", "failure") + " WHERE last_response = 'unknown topic'");
    }

    @Test
    void aBarrierContinuesOnce() throws Exception {
        var barrier = sendoff.barrier(UUID.randomUUID());
        String odd = "pan 12\" \\ \ud83c\udfaa";
        refused("not_found", barrier::results);
        commit(() -> {
            barrier.create(List.of(1L), new Plan().continueWith("done").state("[7]").continueAfter(Duration.ofHours(1)).unsealed());
            barrier.grow(List.of(odd));
            barrier.seal();
            if (isPostgres) refused("unknown_member", () -> barrier.ack("stranger", Outcome.success()));
            barrier.ack(1, new Outcome(true, null, "[8]"));
            barrier.ack(odd, Outcome.failure(odd));
            assertEquals(isPostgres ? Optional.of(new Barrier.Reply(true, true)) : Optional.empty(), barrier.ack(1, Outcome.success()));
            sendoff.barrier(2).create(List.of(1, 2), new Plan().continueWith("done").atLeast(1).countingSuccessful().firstFailureEnds());
            sendoff.barrier(2).cancel();
        });
        relay(0);
        assertRows(1, "invoices WHERE topic = 'done'");
        assertEquals("[7]", barrier.status().orElseThrow().stateValue());
        assertEquals("cancelled", sendoff.barrier(2).status().orElseThrow().state());
        assertEquals(List.of(new Barrier.Result("1", "ok", null, "[8]"), new Barrier.Result(odd, "failed", odd, null)), barrier.results());
    }

    /** Sends a message, reads one value of its row, and rolls back. */
    private String stored(Message message, String expression) {
        return template(Propagation.REQUIRED).execute(status -> {
            status.setRollbackOnly();
            sendoff.send(message);
            return jdbc.queryForObject("SELECT " + expression + " FROM " + outbox + " o", (row, number) -> text(row, 1));
        });
    }

    @TestFactory
    Stream<DynamicTest> messageVectors() throws IOException {
        return VectorsTest.each("messages", vector -> {
            var message = VectorsTest.message(vector.get("message"), vector.at("/message/body").asText().getBytes(UTF_8));
            if (message.body().length == Check.BODY_BYTES_MAX) {
                message.checked(); // It exceeds MariaDB's default packet size.
                return;
            }
            assertEquals(message.id() + message.source() + message.topic(), stored(message, "CONCAT(id, source, topic)"));
            assertEquals(message.key(), stored(message, "o.key"));
            assertEquals(message.text(), stored(message, "body"));
            assertEquals(VectorsTest.JSON.valueToTree(message.headers()), VectorsTest.JSON.readTree(stored(message, "headers")));
        });
    }

    @TestFactory
    Stream<DynamicTest> timeVectors() throws IOException {
        String microseconds = isPostgres ? "(extract(epoch FROM due_at) * 1000000)::bigint" : "due_at";
        return VectorsTest.each("times", vector -> {
            var message = unique().dueAt(Instant.parse(vector.get("time").asText()));
            assertEquals(vector.path("microseconds").asText(), stored(message, microseconds));
        }).filter(test -> test.getDisplayName().matches(".*T.*[Z+-].*")); // An Instant cannot lack a zone.
    }
}
