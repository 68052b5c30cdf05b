package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;
import static sendoff.VectorsTest.refused;

import io.micrometer.tracing.Tracer;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanKind;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.sdk.trace.ReadableSpan;
import jakarta.annotation.Nullable;
import jakarta.persistence.EntityManagerFactory;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Stream;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.AutoConfigurationPackage;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.env.MapPropertySource;
import org.springframework.dao.DataAccessException;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.samples.Clinic;
import org.springframework.scheduling.annotation.Async;
import org.springframework.test.context.TestContextManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.util.ClassUtils;
import sendoff.Shop.OrderPlaced;
import sendoff.spring.SendoffListener;
import sendoff.spring.SendoffSchedule;
import sendoff.spring.SendoffWorkerAutoConfiguration;

/** Listeners in a whole Spring Boot application, whose beans are lazy and whose schema does not exist before it starts. */
@Timeout(value = 180, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
abstract class ListenerSuite extends Fixture {
    private static final BlockingQueue<Object> SEEN = new LinkedBlockingQueue<>();
    private static volatile Worker.Handler work;
    private Worker worker;

    static class Listening {
        @Transactional
        @SendoffListener(name = "proxied", topics = {"work", "${more:more.>}"}, backoffFirst = "1d", backoffMax = "1d", concurrency = 1)
        public void proxied(Delivery delivery) throws Exception {
            work.apply(delivery);
        }

        @SendoffListener(name = "call", topics = "call", transaction = false, attemptsMax = 1, onGiveUp = "gaveUp")
        public void call(Delivery delivery) throws Exception {
            work.apply(delivery);
        }

        @SendoffListener(name = "typed", topics = "typed", onGiveUp = "gaveUp")
        public void typed(Message message, List<OrderPlaced> orders) {
            SEEN.add(message.id() + " " + orders.get(0).item());
        }

        @SendoffListener(name = "text", topics = "text")
        public void text(String body) {
            SEEN.add(Optional.ofNullable(body));
        }

        @SendoffListener(name = "bytes", topics = "bytes")
        public void bytes(byte[] body) {
            SEEN.add(HexFormat.of().formatHex(body));
        }

        @SendoffListener(name = "nullable", topics = "nullable", onGiveUp = "gaveUpOnOrder", isolation = Isolation.SERIALIZABLE)
        public void nullable(@Nullable OrderPlaced order) {
            SEEN.add(Optional.ofNullable(order));
        }

        public void gaveUpOnOrder(OrderPlaced order, Delivery delivery) throws SQLException {
            SEEN.add(order + " at level " + delivery.connection().getTransactionIsolation());
        }

        public void gaveUp(String body, Delivery delivery) {
            SEEN.add(body + " " + delivery.giveUp().reason());
            SEEN.add(delivery.giveUp().error());
        }

        /** Asks for each bean's type, as Spring Modulith does. */
        @Bean
        static BeanPostProcessor typeReader(BeanFactory beans) {
            return new BeanPostProcessor() {
                @Override
                public Object postProcessAfterInitialization(Object bean, String name) {
                    if (name.startsWith("sendoff")) assertNotNull(beans.getType(name), name);
                    return bean;
                }
            };
        }

        @Bean
        static Worker.AroundTransaction transactionWrapper() {
            return (delivery, transaction) -> {
                if (delivery.message().topic().equals("more.wrapped")) SEEN.add("outside");
                transaction.run();
            };
        }

        @Bean
        static Worker.Around wrapper() {
            return (delivery, handler) -> {
                if (delivery.message().topic().equals("more.wrapped")) SEEN.add("wrapped");
                try {
                    handler.run();
                } catch (DataAccessException error) {
                    SEEN.add("the wrapper saw the error");
                    throw error;
                }
            };
        }
    }

    ListenerSuite(String server, String driver, Manager manager, String tool) {
        super(server, driver, manager, tool);
    }

    @Override
    SpringApplicationBuilder application() {
        return new SpringApplicationBuilder(Shop.class, Billing.class, Listening.class).lazyInitialization(true).properties(
            "sendoff.worker.binary=" + BINARY, "management.endpoint.health.show-components=always",
            "management.tracing.sampling.probability=1", "spring.jackson.property-naming-strategy=UPPER_CAMEL_CASE");
    }

    @BeforeEach
    void prepare() {
        SEEN.clear();
        worker = context.getBean(Worker.class);
    }

    /** Another application on the same pool, with only this listener. */
    private AnnotationConfigApplicationContext other(Object bean, Map<String, Object> properties, Class<?>... more) {
        var beans = new AnnotationConfigApplicationContext();
        beans.getEnvironment().getPropertySources().addLast(new MapPropertySource("given", properties));
        beans.getEnvironment().getPropertySources().addLast(new MapPropertySource("usual", Map.of("sendoff.worker.binary", BINARY)));
        beans.getBeanFactory().registerSingleton("sendoff", sendoff);
        beans.getBeanFactory().registerSingleton("listener", bean);
        beans.register(SendoffWorkerAutoConfiguration.class);
        Stream.of(more).forEach(beans::register);
        beans.refresh();
        return beans;
    }

    private void assertStartFails(String reason, Object bean, Map<String, Object> properties) {
        var error = NestedExceptionUtils.getMostSpecificCause(assertThrows(RuntimeException.class, () -> other(bean, properties)));
        assertTrue(error.getMessage().contains(reason), error.getMessage());
    }

    private String health() {
        var request = HttpRequest.newBuilder(URI.create(address("/actuator/health"))).build();
        String body = assertDoesNotThrow(() -> HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.ofString()).body());
        return assertDoesNotThrow(() -> VectorsTest.JSON.readTree(body)).at("/components/sendoffWorker/status").asText();
    }

    @Test
    void anObjectIsSentAndReceived() throws Exception {
        shop.place(new OrderPlaced(7, "tent"));
        worker.drain();
        assertEquals(List.of("tent"), jdbc.queryForList("SELECT topic FROM invoices", String.class));
    }

    @Test
    void theApplicationsMapperDecodesAndABadBodyIsRejected() throws Exception {
        String json = sendoff.toJson(List.of(new OrderPlaced(7, "tent")));
        assertEquals("[{\"Id\":7,\"Item\":\"tent\"}]", json);
        commitAll(Message.to("typed").id("good").json(json));
        worker.drain();
        assertEquals("good tent", SEEN.remove());
        for (String body : List.of("[{\"Id\":\"hush\"}]", "null", "")) {
            commitAll(Message.to("typed").json(body));
            refused("rejected", worker::drain);
            assertEquals(body + " permanent", SEEN.poll(60, SECONDS));
            String error = (String) SEEN.poll(60, SECONDS);
            assertTrue(error.contains("not JSON for") && !error.contains("hush"), error);
        }
    }

    private Object received(Callable<String> send) throws Exception {
        shop.transactional(send);
        return SEEN.poll(60, SECONDS);
    }

    @Test
    void aListenerGetsWhatWasSent() throws Exception {
        for (String sent : new String[] {"u-1", "", "null", "\"é\n\\\"", null}) {
            assertEquals(Optional.ofNullable(sent), received(() -> sendoff.sendJson("text", null, sent)));
        }
        assertEquals(Optional.of("{\"a\":1}"), received(() -> sendoff.sendJson("text", null, Map.of("a", 1))));
        assertEquals(Optional.of("\"raw\""), received(() -> sendoff.send(Message.to("text").body("\"raw\"".getBytes(UTF_8)))));
        assertEquals("00ff", received(() -> sendoff.sendJson("bytes", null, new byte[] {0, -1})));
        assertEquals("226161616122", received(() -> sendoff.sendJson("bytes", null, "aaaa")));
        for (var sent : new OrderPlaced[] {new OrderPlaced(Long.MAX_VALUE, "tent"), null}) {
            assertEquals(Optional.ofNullable(sent), received(() -> sendoff.sendJson("nullable", null, sent)));
        }
        assertEquals(Optional.empty(), received(() -> sendoff.send(Message.to("nullable").header("kafka-tombstone", "true"))));
        assertEquals(Optional.of(new OrderPlaced(0, "old")), received(() -> sendoff.sendJson("nullable", null, Map.of("Item", "old"))));
        worker.drain();
    }

    @Test
    void aGiveUpHandlerRunsWithoutItsBodyAndAtItsSubscribersLevel() throws Exception {
        assertEquals("null at level " + Connection.TRANSACTION_SERIALIZABLE, received(() -> sendoff.sendJson("nullable", null, List.of())));
        refused("rejected", worker::drain);
        worker.drain();
    }

    @Test
    void aWrapperAndTheSpanSeeAFailedFlush() {
        assumeTrue(manager == Manager.JPA);
        jdbc.update("INSERT INTO orders (id) VALUES (0)");
        work = delivery -> {
            SEEN.add(Span.current());
            SharedEntityManagerCreator.createSharedEntityManager(context.getBean(EntityManagerFactory.class)).persist(new Shop.Order());
        };
        commitAll(Message.to("work"));
        assertThrows(DataAccessException.class, worker::drain);
        assertEquals(StatusCode.ERROR, ((ReadableSpan) SEEN.remove()).toSpanData().getStatus().getStatusCode());
        assertEquals("the wrapper saw the error", SEEN.remove());
    }

    @Test
    void theWorkerRunsOnlyWhileItsListenersDependenciesDo() {
        try (var beans = other(new Object(), Map.of(), Clinic.class, Clinic.Reminders.class, Clinic.Gateway.class)) {
            assertTrue(beans.getBean(Worker.class).isReady());
            var gateway = beans.getBean(Clinic.Gateway.class);
            beans.stop();
            assertEquals(List.of(false, false), gateway.wasWorkerReady);
        }
    }

    @Test
    void theWorkerCanWaitUntilTheApplicationIsReadyAndStopsFirst() {
        try (var beans = other(new Clinic(null), Map.of("sendoff.worker.start-when-ready", true))) {
            Worker waiting = beans.getBean(Worker.class);
            assertFalse(waiting.isReady());
            beans.publishEvent(new ApplicationReadyEvent(new SpringApplication(), new String[0], beans, Duration.ZERO));
            assertTrue(waiting.isReady());
            beans.addApplicationListener(closed -> SEEN.add(waiting.isReady()));
        }
        assertEquals(List.of(false), List.copyOf(SEEN));
    }

    @Test
    void helpersAndEntitiesJoinTheHandlersTransaction() throws Exception {
        work = delivery -> {
            long id = Long.parseLong(delivery.message().id());
            shop.place(new OrderPlaced(id, "tent"));
            var order = new Shop.Order();
            order.id = -id;
            if (manager == Manager.JDBC) jdbc.update("INSERT INTO orders (id) VALUES (?)", order.id);
            else SharedEntityManagerCreator.createSharedEntityManager(context.getBean(EntityManagerFactory.class)).persist(order);
            if (id == 1) throw new IOException("checked, so @Transactional alone would commit");
        };
        commitAll(Message.to("work").id(1));
        assertThrows(IOException.class, worker::drain);
        commitAll(Message.to("more.wrapped").id(2));
        worker.drain();
        assertEquals(List.of(-2L, 2L), jdbc.queryForList("SELECT id FROM orders ORDER BY id", Long.class));
        assertRows(1, "invoices");
        assertEquals(List.of("outside", "wrapped"), List.copyOf(SEEN));
    }

    @Test
    void aCallCompletesInSpringsTransactionButNotInsideAnother() throws Exception {
        work = delivery -> {
            refused("no_transaction", () -> sendoff.send(Message.to("t")));
            refused("invalid", () -> shop.transactional(() -> {
                delivery.transaction(() -> SEEN.add("nested"));
                return null;
            }));
            delivery.transaction(() -> {
                shop.bill(delivery.message());
                if (delivery.message().text().equals("bad")) throw new IOException();
            });
        };
        commitAll(Message.to("call"), Message.to("call").body("bad".getBytes(UTF_8)));
        assertEquals("bad attempts", SEEN.poll(60, SECONDS));
        assertThrows(IOException.class, worker::drain);
        worker.drain();
        assertRows(1, "invoices");
    }

    @Test
    @SuppressWarnings("try")
    void theHandlersSpanIsAChildOfTheSenders() throws Exception {
        work = delivery -> {
            SEEN.add(Span.current());
            if (delivery.message().topic().equals("work")) sendoff.send(Message.to("more.traced"));
        };
        Tracer tracer = context.getBean(Tracer.class);
        var sender = tracer.nextSpan().start();
        try (var scope = tracer.withSpan(sender)) {
            commitAll(Message.to("work"));
        }
        worker.drain();
        var first = (ReadableSpan) SEEN.remove();
        assertEquals(List.of("process work", SpanKind.CONSUMER, true), List.of(first.getName(), first.getKind(), first.hasEnded()));
        assertEquals(sender.context().traceId(), first.getSpanContext().getTraceId());
        assertEquals(sender.context().spanId(), first.getParentSpanContext().getSpanId());
        assertEquals(first.getSpanContext().getSpanId(), ((ReadableSpan) SEEN.remove()).getParentSpanContext().getSpanId());
    }

    @Test
    void theHealthIndicatorFollowsTheRelay() {
        assertEquals("UP", health());
        worker.close();
        assertEquals("DOWN", health());
        worker.start();
        assertEquals("UP", health());
    }

    @Test
    void aProxyOfAnInterfaceListensAndAShutdownWaitsForIt() throws Exception {
        var gate = new CompletableFuture<Void>();
        var proxy = new ProxyFactory(new Runnable() {
            @Override
            @SendoffListener(name = "slow", topics = "slow")
            public void run() {
                SEEN.add("running");
                gate.join();
                shop.bill(Message.to("slow"));
            }
        }).getProxy();
        var beans = other(proxy, Map.of());
        Worker closing = beans.getBean(Worker.class);
        commitAll(Message.to("slow").id("slow"));
        assertEquals("running", SEEN.poll(60, SECONDS));
        var closed = CompletableFuture.runAsync(beans::close);
        await(() -> !closing.isReady());
        gate.complete(null);
        closed.get();
        assertRows(1, "invoices");
        assertFalse(isPending("slow"));
    }

    @Test
    void aDisabledWorkerRunsOnlyInDrain() throws Exception {
        var listener = new Object() {
            @SendoffListener(name = "idle", topics = "idle")
            void listen(byte[] body) {
                SEEN.add(body.length);
            }
        };
        worker.close(); // It would quarantine the message, which has no subscriber yet.
        try (var beans = other(listener, Map.of("sendoff.worker.enabled", false))) {
            assertFalse(beans.getBean(Worker.class).isReady());
            assertTrue(beans.getBean("sendoffWorkerHealthIndicator").equals(null));
            commitAll(Message.to("idle").json("{}"));
            beans.getBean(Worker.class).drain();
            assertEquals(2, SEEN.remove());
        } finally {
            worker.start();
        }
        assertStartFails("cannot run /missing", listener, Map.of("sendoff.worker.binary", "/missing"));
        assertStartFails("pool's size", listener, Map.of("sendoff.worker.concurrency", 9));
    }

    @ParameterizedTest
    @CsvSource({"0 9 1-7 * MON", "0 9 13 * FRI"})
    void aScheduleWithBothDayFieldsFailsTheStart(String cron) {
        var monthly = new Object() {
            @SendoffSchedule(name = "monthly", cron = "${cron}")
            void run() {}
        };
        assertStartFails("either day field", monthly, Map.of("cron", cron, "sendoff.worker.enabled", false));
    }

    @Test
    void anInvalidListenerFailsTheStart() {
        Map.of("listen: it must return void", new Object() {
            @SendoffListener(name = "a", topics = "a")
            Object listen() {
                return null;
            }
        }, "@Async", new Object() {
            @Async
            @SendoffListener(name = "a", topics = "a")
            void listen() {}
        }, "must join", new Object() {
            @Transactional(propagation = Propagation.REQUIRES_NEW)
            @SendoffListener(name = "a", topics = "a")
            void listen() {}
        }, "only one body", new Object() {
            @SendoffListener(name = "a", topics = "a")
            void listen(String one, byte[] two) {}
        }, "Jackson", new Object() {
            @SendoffListener(name = "a", topics = "a")
            void listen(OrderPlaced order) {}
        }, "onGiveUp", new Object() {
            @SendoffListener(name = "a", topics = "a", onGiveUp = "missing")
            void listen() {}
        }, "a.>.b", new Object() {
            @SendoffListener(name = "a", topics = "a.>.b")
            void listen() {}
        }).forEach((reason, bean) -> assertStartFails(reason, bean, Map.of()));
    }

    /** The annotations moved in Boot 4, so the test class is compiled here. */
    @Tag("full")
    @ParameterizedTest
    @CsvSource({"DataJpaTest, orm.jpa, data.jpa", "JdbcTest, jdbc, jdbc", "DataJdbcTest, data.jdbc, data.jdbc", "JooqTest, jooq, jooq"})
    void aSliceSendsAndStartsNoWorker(String slice, String boot3, String boot4, @TempDir Path folder) throws Exception {
        String annotation = Stream.of("test.autoconfigure." + boot3, boot4 + ".test.autoconfigure")
            .map(place -> "org.springframework.boot." + place + "." + slice).filter(name -> ClassUtils.isPresent(name, null))
            .findFirst().orElseThrow();
        String name = slice + System.nanoTime();
        Path source = Files.writeString(folder.resolve(name + ".java"), """
            package sendoff;
            @%s(properties = {"spring.datasource.url=%s", "spring.test.database.replace=none", "spring.flyway.enabled=false",
                "spring.liquibase.enabled=false"})
            @org.springframework.test.context.ContextConfiguration(classes = {ListenerSuite.Sliced.class, ListenerSuite.Listening.class})
            class %s {}""".formatted(annotation, url, name));
        String classes = Path.of(getClass().getResource("/changelog.yaml").toURI()).getParent().toString();
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null, "-proc:none", "-d", classes, source.toString()));
        Class<?> test = Class.forName("sendoff." + name);
        var framework = new TestContextManager(test).getTestContext();
        var beans = (ConfigurableApplicationContext) framework.getApplicationContext();
        try {
            assertEquals(0, beans.getBeanNamesForType(Worker.class).length);
            Sendoff own = beans.getBean(Sendoff.class);
            var sent = new TransactionTemplate(beans.getBean(PlatformTransactionManager.class)).execute(status -> {
                status.setRollbackOnly();
                own.sendJson("sliced", null, new OrderPlaced(7, "tent"));
                return Testing.sent(own).stream().filter(message -> message.topic().equals("sliced")).map(Message::text).toList();
            });
            assertEquals(List.of("{\"id\":7,\"item\":\"tent\"}"), sent);
        } finally {
            framework.markApplicationContextDirty(null);
        }
    }

    @AutoConfigurationPackage
    static class Sliced {}
}
