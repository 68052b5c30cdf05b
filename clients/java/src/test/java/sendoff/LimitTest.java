package sendoff;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.api.function.Executable;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.PropertySource;
import org.springframework.core.env.SystemEnvironmentPropertySource;
import sendoff.spring.SendoffListener;
import sendoff.spring.SendoffSchedule;
import sendoff.spring.SendoffWorkerAutoConfiguration;

/** Limits that all workers share, and groups that take turns. */
@EnabledIfEnvironmentVariable(named = "SENDOFF_TEST_BINARY", matches = ".+", disabledReason = "needs the servers of ./test clients")
@Timeout(value = 180, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class LimitTest extends WorkerFixture {
    private static final Limit ONE_AT_ONCE = Limit.named("crm").running(1);

    /** Notes the most calls that each tenant had at once. A call waits until every tenant has made one. */
    private static final class Service implements Worker.Handler {
        final Map<String, Integer> peaks = new ConcurrentHashMap<>();
        private final Map<String, Integer> running = new ConcurrentHashMap<>();
        private final int tenantCount;

        Service(int tenantCount) {
            this.tenantCount = tenantCount;
        }

        @Override
        public void apply(Delivery delivery) throws InterruptedException {
            String tenant = delivery.message().headers().get("tenant");
            peaks.merge(tenant, running.merge(tenant, 1, Integer::sum), Math::max);

            await(() -> peaks.size() == tenantCount);
            Thread.sleep(30);
            running.merge(tenant, -1, Integer::sum);
        }
    }

    private static final class Report {
        @SendoffSchedule(name = "report", cron = "0 3 1 1 *", limit = "crm")
        void report() {}
    }

    LimitTest() {
        super("POSTGRES", "postgresql", Manager.JDBC);
    }

    @Test
    void twoWorkersShareALimit() throws Exception {
        var service = new Service(1);
        try (var other = newWorker()) {
            for (Worker replica : List.of(worker, other)) {
                replica.subscribe("sync", "jobs", service).withoutTransaction().concurrency(4).limit(ONE_AT_ONCE);
                replica.start();
            }

            sendFor("a", 8);
            awaitHandled();
        }
        assertEquals(Map.of("a", 1), service.peaks);
    }

    @Test
    void aRateSpacesStarts() throws Exception {
        worker.subscribe("sync", "jobs", _ -> { }).limit(Limit.named("spaced").rate(10, Duration.ofSeconds(2)));
        worker.start();

        long began = System.nanoTime();
        sendFor("a", 6);
        awaitHandled();

        // Five gaps of 200 ms, less one for the difference between the clocks.
        var elapsed = Duration.ofNanos(System.nanoTime() - began);
        assertTrue(elapsed.toMillis() >= 800, elapsed::toString);
    }

    @Test
    void aSecondTenantDoesNotWaitForTheFirstsBacklog() throws Exception {
        var handled = new CopyOnWriteArrayList<String>();
        var allAreWaiting = new CountDownLatch(1);
        worker.subscribe("sync", "jobs", delivery -> {
            allAreWaiting.await();
            handled.add(delivery.message().id());
        }).withoutTransaction().concurrency(1).groupBy("tenant");
        worker.start();

        // Messages that become deliveries together have no order, so the second tenant's must come later.
        sendFor("a", 30);
        awaitDeliveries(30);
        sendFor("b", 1);
        awaitDeliveries(31);

        allAreWaiting.countDown();
        awaitHandled();
        assertTrue(handled.subList(0, 30).contains("b0"), handled::toString);
    }

    @Test
    void aGroupLimitHoldsForEachTenant() throws Exception {
        var service = new Service(2);
        worker.subscribe("sync", "jobs", service).withoutTransaction().groupBy("tenant").groupLimit(Limit.named("each").running(1));
        sendFor("a", 4);
        sendFor("b", 4);

        worker.start();
        awaitHandled();
        assertEquals(Map.of("a", 1, "b", 1), service.peaks);
    }

    @Test
    void aNonsensicalLimitIsRefusedAtTheStart() {
        Map<String, Limit> limitsByField = Map.of(
            "rate", ONE_AT_ONCE.rate(0, Duration.ofSeconds(1)),
            "per_ms", ONE_AT_ONCE.rate(1, Duration.ZERO),
            "running", ONE_AT_ONCE.rate(1, Duration.ofSeconds(1)).running(0));

        limitsByField.forEach((field, limit) -> {
            try (var refusing = newWorker()) {
                refusing.subscribe("sync", "jobs", _ -> { }).limit(limit);
                assertRefused(refusing::start, "sync", field);
            }
        });
    }

    @Test
    void annotationsShareTheLimitsThatPropertiesDefine() {
        class Sync {
            @SendoffListener(name = "sync", topics = "jobs", limit = "crm", groupBy = "${header:tenant}", groupLimit = "crm_Tenant")
            void sync() {}
        }
        var properties = new MapPropertySource("limits", Map.of("sendoff.limits.crm.rate", "100", "sendoff.limits.crm.per", "10s",
            "sendoff.limits.crm.running", "20", "sendoff.limits.crm_Tenant.rate", "3"));

        try (var beans = startApplication(properties, new Sync(), new Report())) {
            Map<String, Subscriber> subscribers = beans.getBean(Worker.class).subscribers;
            var crm = Map.of("name", "crm", "rate", 100, "per_ms", 10_000L, "running", 20);
            assertEquals(crm, subscribers.get("report").options.get("limit"));

            Map<String, Object> options = subscribers.get("sync").options;
            assertEquals(crm, options.get("limit"));
            assertEquals("tenant", options.get("group_by"));
            assertEquals(Map.of("name", "crm_Tenant", "rate", 3, "per_ms", 1000L), options.get("group_limit"));
        }
    }

    @Test
    void anEnvironmentVariableCanDefineALimit() {
        var variables = new SystemEnvironmentPropertySource("test-systemEnvironment", Map.of("SENDOFF_LIMITS_CRM_RUNNING", "1"));

        try (var beans = startApplication(variables, new Report())) {
            assertEquals(ONE_AT_ONCE.fields, beans.getBean(Worker.class).subscribers.get("report").options.get("limit"));
        }
    }

    @Test
    void aMistakeInALimitsPropertiesFailsTheStart() {
        Map<String, Map<String, Object>> propertiesByReason = Map.of(
            "the limit crm is not defined", Map.of("sendoff.limits.other.rate", "1"),
            "sendoff.limits.crm.runing", Map.of("sendoff.limits.crm.rate", "1", "sendoff.limits.crm.runing", "1"),
            "cannot read sendoff.limits.crm.rate", Map.of("sendoff.limits.crm.rate", "0.5"),
            "sendoff.limits.crm.per needs", Map.of("sendoff.limits.crm.running", "1", "sendoff.limits.crm.per", "1s"));

        propertiesByReason.forEach((reason, properties) ->
            assertRefused(() -> startApplication(new MapPropertySource("limits", properties), new Report()).close(), "report", reason));
    }

    private AnnotationConfigApplicationContext startApplication(PropertySource<?> limits, Object... listeners) {
        var beans = new AnnotationConfigApplicationContext();
        beans.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", Map.of("sendoff.worker.binary", BINARY)));
        beans.getEnvironment().getPropertySources().addFirst(limits);

        beans.getBeanFactory().registerSingleton("sendoff", sendoff);
        for (Object listener : listeners) beans.getBeanFactory().registerSingleton(listener.getClass().getSimpleName(), listener);
        beans.register(SendoffWorkerAutoConfiguration.class);
        beans.refresh();
        return beans;
    }

    private void sendFor(String tenant, int count) {
        Message job = Message.to("jobs").header("tenant", tenant);
        commitAll(IntStream.range(0, count).mapToObj(n -> job.id(tenant + n)).toArray(Message[]::new));
    }

    private void awaitDeliveries(int count) throws InterruptedException {
        await(() -> jdbc.queryForList("SELECT 1 FROM " + outbox + "_delivery").size() == count);
    }

    private void awaitHandled() throws InterruptedException {
        await(() -> jdbc.queryForList("SELECT 1 FROM " + outbox + " UNION SELECT 1 FROM " + outbox + "_delivery").isEmpty());
    }

    private static void assertRefused(Executable start, String subscriber, String reason) {
        String message = assertThrows(SendoffException.class, start).getMessage();
        assertTrue(message.contains(subscriber) && message.contains(reason), message);
    }
}
