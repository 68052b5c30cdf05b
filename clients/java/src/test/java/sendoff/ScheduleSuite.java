package sendoff;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static sendoff.VectorsTest.refused;

import java.io.IOException;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;
import org.springframework.context.Lifecycle;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.env.MapPropertySource;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.annotation.Isolation;
import sendoff.spring.SendoffListener;
import sendoff.spring.SendoffSchedule;
import sendoff.spring.SendoffWorkerAutoConfiguration;

/** Schedules, and the options that skip or pass a key's messages, with and without Spring. The manual quotes it. */
@Timeout(value = 180, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
abstract class ScheduleSuite extends Fixture {
    private static final Instant FRIDAY = Instant.parse("2027-01-01T02:00:00Z");
    private static final Instant MONDAY = Instant.parse("2027-01-04T02:00:00Z");
    private static final Schedule NIGHTLY = Schedule.cron("0 3 * * *").zone("Europe/Oslo");
    private final BlockingQueue<Object> seen = new LinkedBlockingQueue<>();
    private Worker worker;

    ScheduleSuite(String server, String driver, Manager manager) {
        super(server, driver, manager, "flyway");
    }

    @BeforeEach
    void prepare() {
        Testing.reset(sendoff);
        seen.clear();
        worker = newWorker();
    }

    @AfterEach
    void finish() {
        worker.close();
    }

    @Test
    void aTickWritesAndSendsInItsTransaction() throws Exception {
        var tracer = new RecordingTracer();
        worker.schedule("nightly", NIGHTLY, (delivery, tick) -> {
            bill(delivery);
            delivery.sendoff().send(Message.to("billed"));
            if (tick.at().equals(FRIDAY)) throw new IOException();
        });
        worker.subscribe("billed", "billed", delivery -> { });
        worker.tracer(tracer).around((delivery, handler) -> {
            seen.add(delivery.tick() == null ? delivery.message().topic() : delivery.tick());
            handler.run();
        });
        worker.runTick("nightly", MONDAY, FRIDAY);
        assertEquals(List.of(new Tick(MONDAY, FRIDAY), "billed"), List.copyOf(seen));
        assertEquals(2, tracer.spans.size());
        worker.runTick("nightly", MONDAY, FRIDAY);
        assertThrows(IOException.class, () -> worker.runTick("nightly", FRIDAY));
        assertRows(2, "invoices");
        refused("invalid", () -> worker.runTick("billed", MONDAY));
        refused("invalid", () -> worker.runTick("missing", MONDAY));
    }

    @Test
    @Tag("full")
    void twoWorkersShareTheTicksOfAnInterval() throws Exception {
        try (var second = newWorker()) {
            for (Worker each : List.of(worker, second)) {
                each.schedule("poll", Schedule.every(Duration.ofSeconds(1)), (delivery, tick) -> {
                    delivery.transaction(() -> bill(delivery));
                    seen.add(tick);
                }).withoutTransaction();
                each.start();
            }
            await(() -> seen.size() >= 4);
            worker.close();
        }
        var ticks = seen.stream().map(Tick.class::cast).toList();
        for (int index = 1; index < ticks.size(); index++) assertEquals(ticks.get(index - 1).at(), ticks.get(index).since());
        assertRows(ticks.size(), "invoices");
    }

    @Test
    void anAnnotatedScheduleGetsItsTickWithoutAMapper() throws Exception {
        var bean = new Object() {
            @SendoffSchedule(name = "report", cron = "0 3 * * MON-FRI", zone = "${shop.zone:Europe/Oslo}")
            public void report(Tick tick) {
                sendoff.sendJson("reports.due", null, "from " + tick.since() + " to " + tick.at());
            }

            @SendoffListener(name = "printer", topics = "reports.due")
            void print(String period) {
                seen.add(period);
            }
        };
        try (var beans = disabledApplication(bean)) {
            beans.getBean(Worker.class).runTick("report", MONDAY);
            assertEquals(List.of("from " + FRIDAY + " to " + MONDAY), List.copyOf(seen));
        }
    }

    @Test
    void anAnnotatedScheduleHasAListenersOptions() throws Exception {
        var bean = new Object() {
            @SendoffSchedule(name = "${name:failing}", every = "${every:1h}", transaction = false, attemptsMax = 1, onGiveUp = "gaveUp",
                isolation = Isolation.SERIALIZABLE)
            void call() throws IOException {
                seen.add(sendoff.transactions.isOpen());
                throw new IOException();
            }

            void gaveUp(Tick tick, Delivery delivery) throws SQLException {
                seen.addAll(List.of(tick, delivery.giveUp().reason(), delivery.connection().getTransactionIsolation()));
            }
        };
        try (var beans = disabledApplication(bean)) {
            assertThrows(IOException.class, () -> beans.getBean(Worker.class).runTick("failing", MONDAY, FRIDAY));
            beans.getBean(Worker.class).drain();
            assertEquals(List.of(false, new Tick(MONDAY, FRIDAY), "attempts", Isolation.SERIALIZABLE.value()), List.copyOf(seen));
        }
    }

    @Test
    void aListenerRunsTheLatestMessageAfterItsWaitAndGoesOnAfterGivingUp() throws Exception {
        var bean = new Object() {
            @SendoffListener(name = "search", topics = "changed", latest = true, waitFor = "${wait:500ms}")
            void reindex(Message message) {
                seen.add(message.id());
            }

            @SendoffListener(name = "mail", topics = "mail", continueAfterGiveUp = true)
            void mail(Message message) {
                if (message.id().equals("bad")) throw SendoffException.reject("no such address");
                seen.add(message.id());
            }
        };
        try (var beans = disabledApplication(bean)) {
            beans.getBean(Worker.class).start();
            var changed = Message.to("changed").key("tent");
            long sentAt = System.nanoTime();
            commitAll(changed.id(1), changed.id(2), changed.id(3));
            assertEquals("3", seen.poll(60, SECONDS));
            assertTrue(Duration.ofNanos(System.nanoTime() - sentAt).toMillis() >= 490);
            var mail = Message.to("mail").key("ada");
            commitAll(mail.id("bad"), mail.id("good"));
            assertEquals("good", seen.poll(60, SECONDS));
        }
    }

    @Test
    @Tag("full")
    void aHungTickIsRolledBackAndHoldsOnlyItsSchedule() throws Exception {
        var released = new CompletableFuture<Void>();
        worker.schedule("export", Schedule.every(Duration.ofSeconds(1)), (delivery, tick) -> {
            if (!released.isDone()) bill(delivery);
            seen.add(tick.since());
            released.join();
        }).timeout(Duration.ofSeconds(2));
        worker.subscribe("other", "other", delivery -> seen.add("other"));
        worker.concurrency(1).start();

        Object since = seen.take();
        try {
            commitAll(Message.to("other"));
            assertEquals("other", seen.poll(60, SECONDS));
            assertNull(seen.poll(Attempt.GRACE_SECONDS + 1, SECONDS));
        } finally {
            released.complete(null);
        }

        assertEquals(since, seen.poll(60, SECONDS));
        assertRows(0, "invoices");
    }

    @Test
    void periodMaxWorksOffAnOutageInSteps() throws Exception {
        var bean = new Object() {
            @SendoffSchedule(name = "capped", every = "1h", periodMax = "${step:2h}")
            void report(Tick tick) {
                seen.add(Duration.between(tick.since(), tick.at()));
            }
        };
        application(bean, true).close();

        long outageUs = Duration.ofHours(6).toMillis() * 1000;
        jdbc.update("UPDATE " + outbox + "_schedule SET next_at = next_at - ?, last_at = last_at - ?, since = since - ?"
            + " WHERE name = 'capped'", outageUs, outageUs, outageUs);
        try (var beans = disabledApplication(bean)) {
            beans.getBean(Worker.class).start();
            await(() -> Collections.frequency(seen, Duration.ofHours(2)) == 3);
        }
    }

    @Test
    void theRelayGetsAListenersBroker() {
        class Remote {
            @SendoffListener(name = "remote", topics = "orders", broker = "${orders.broker:stdout:}")
            void bill() {}
        }
        try (var beans = disabledApplication(new Remote())) {
            var error = assertThrows(SendoffException.class, beans.getBean(Worker.class)::start);
            assertTrue(error.getMessage().contains("the broker of subscriber"), error::getMessage);
        }
    }

    @Test
    void aDashDisablesOnlyThatSchedule() {
        class Disabled {
            @SendoffSchedule(name = "off", cron = "${report.cron:-}", zone = "Europe/Oslo")
            void off() {}
        }
        try (var beans = application(new Disabled(), true)) {
            assertFalse(beans.getBean("sendoffListeners", Lifecycle.class).isRunning());
        }

        var mixed = new Disabled() {
            @SendoffSchedule(name = "on", cron = "@yearly")
            void on() {}
        };
        try (var beans = disabledApplication(mixed)) {
            assertEquals(List.of("on"), List.copyOf(beans.getBean(Worker.class).subscribers.keySet()));
        }
    }

    @Test
    void anInvalidAnnotationFailsTheStart() {
        Map.of("no field for seconds", new Object() {
            @SendoffSchedule(name = "a", cron = "0 0 3 * * *")
            void run() {}
        }, "Europe/Olso", new Object() {
            @SendoffSchedule(name = "a", cron = "0 3 * * *", zone = "Europe/Olso")
            void run() {}
        }, "exactly one of cron and every", new Object() {
            @SendoffSchedule(name = "a", cron = "0 3 * * *", every = "1s")
            void run() {}
        }, "@SendoffSchedule on sendoff.ScheduleSuite", new Object() {
            @SendoffSchedule(name = "a")
            void run() {}
        }, "no.such.property", new Object() {
            @SendoffSchedule(name = "a", cron = "${no.such.property}")
            void run() {}
        }, "only a Tick", new Object() {
            @SendoffSchedule(name = "a", every = "1s")
            void run(String body) {}
        }, "@Async", new Object() {
            @Async
            @SendoffSchedule(name = "a", every = "1s")
            void run() {}
        }, "latest", new Object() {
            @SendoffListener(name = "a", topics = "a", waitFor = "1s")
            void listen() {}
        }).forEach((reason, bean) -> assertFails(reason, () -> {
            try (var beans = disabledApplication(bean)) {
                beans.getBean(Worker.class).start();
            }
        }));
    }

    private Worker newWorker() {
        return new Worker(jdbc.getDataSource(), "shop").binary(BINARY);
    }

    /** It has no JSON mapper, and the test starts its worker. */
    private AnnotationConfigApplicationContext disabledApplication(Object bean) {
        return application(bean, false);
    }

    private AnnotationConfigApplicationContext application(Object bean, boolean isEnabled) {
        var beans = new AnnotationConfigApplicationContext();
        beans.getEnvironment().getPropertySources()
            .addFirst(new MapPropertySource("test", Map.of("sendoff.worker.binary", BINARY, "sendoff.worker.enabled", isEnabled)));
        beans.getBeanFactory().registerSingleton("sendoff", sendoff);
        beans.getBeanFactory().registerSingleton("annotated", bean);
        beans.register(SendoffWorkerAutoConfiguration.class);
        beans.refresh();
        return beans;
    }

    private static void bill(Delivery delivery) throws SQLException {
        try (var statement = delivery.connection().createStatement()) {
            statement.executeUpdate("INSERT INTO invoices VALUES ('tick', 0)");
        }
    }

    private static void assertFails(String reason, Executable start) {
        String text = NestedExceptionUtils.getMostSpecificCause(assertThrows(RuntimeException.class, start, reason)).getMessage();
        assertTrue(text.contains(reason), text);
    }
}
