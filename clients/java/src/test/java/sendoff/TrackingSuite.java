package sendoff;

import static java.util.concurrent.TimeUnit.SECONDS;
import static java.util.stream.Collectors.joining;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static sendoff.VectorsTest.refused;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.sql.Connection;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import sendoff.spring.SendoffListener;
import sendoff.spring.SendoffSchedule;
import sendoff.spring.SendoffWorkerAutoConfiguration;
import shop.Invoices;

/** Lists, details, results, aborts and expiry, and what a failure leaves for operators. */
@Timeout(value = 180, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
abstract class TrackingSuite extends WorkerFixture {
    private static final Duration HOUR = Duration.ofHours(1);
    private final BlockingQueue<String> seen = new LinkedBlockingQueue<>();

    TrackingSuite(String server, String driver, Manager manager) {
        super(server, driver, manager);
    }

    @BeforeEach
    void forgetSeen() {
        seen.clear();
    }

    @Test
    void messagesAreListedAndCounted() throws Exception {
        assertEquals(new MessagePage(List.of(), null), sendoff.listMessages(new MessageFilter()));

        var later = Message.to("jobs").source("other").id("é?😀").header("tenant", "é").body(new byte[] {0, -1})
            .dueAt(Instant.parse("9999-01-02T03:04:05.678901Z"));
        commitAll(job("a"), job("b").key(7), job("bad"), later);
        assertEquals("é?😀 bad b | a", listed(new MessageFilter().limit(3)));
        assertEquals("b", listed(new MessageFilter().key(7).state(null)));
        assertEquals("", listed(new MessageFilter().topic("none")));
        assertEquals(List.of(), sendoff.messageDetails("a").orElseThrow().subscribers());
        for (String unused : List.of("", "'", later.id(), "x".repeat(256), "a\0", "\ud800")) {
            assertEquals(Optional.empty(), sendoff.messageDetails(unused));
            assertEquals("unknown", sendoff.messageStatus(unused).state());
        }

        DeliveryDetails delayed = sendoff.messageDetailsWithBodies(later.id(), "other").orElseThrow().message();
        assertEquals(new DeliveryDetails(later.id(), "other", "jobs", null, null, "delayed", 0, null, delayed.sentAt(), later.dueAt(),
            null, null, null, null, null, later.headers(), delayed.body()), delayed);
        assertArrayEquals(later.body(), delayed.body());
        assertEquals("message other/é?😀 to jobs is delayed", delayed.toString());
        assertNull(sendoff.listMessages(new MessageFilter().state("delayed")).messages().get(0).body());

        worker.subscribe("test", "jobs", delivery -> {
            if (delivery.message().id().equals("bad")) throw SendoffException.reject("declined");
        });
        worker.start();
        awaitState("a", "handled");
        awaitState("b", "handled");
        assertTrue(awaitState("bad", "quarantined").error().contains("declined"));
        assertEquals("quarantined", sendoff.messageStatus("bad").state());

        assertEquals("bad", listed(new MessageFilter().subscriber("test").state("quarantined")));
        assertEquals(later.id(), listed(new MessageFilter().subscriber("test").state("delayed")));
        assertEquals(new MessageCounts(Map.of("quarantined", 1L, "retrying", 0L, "running", 0L, "waiting", 0L, "delayed", 1L,
            "discarded", 0L, "skipped", 0L, "superseded", 0L, "handled", 2L), Set.of()),
            sendoff.countMessages(new MessageFilter().subscriber("test").topic("jobs")));
    }

    @Test
    @Tag("full")
    void aCappedCountSaysSo() {
        commitAll(IntStream.rangeClosed(0, 10_000).mapToObj(number -> job("m" + number)).toArray(Message[]::new));

        assertTrue(sendoff.countMessages(new MessageFilter()).capped().contains("waiting"));
        assertEquals(50, sendoff.listMessages(new MessageFilter()).messages().size());
    }

    @Test
    void aReadOnlyConnectionReadsOddHeaders() throws Exception {
        commitAll(job("m").json("7"));
        jdbc.update("UPDATE " + outbox + " SET headers = '{\"n\": 1.5, \"b\": true, \"none\": null}'");

        try (Connection connection = jdbc.getDataSource().getConnection()) {
            connection.setAutoCommit(false);
            connection.setReadOnly(true);
            Sendoff reader = Sendoff.on(connection, sendoff.source());

            DeliveryDetails listed = reader.listMessages(new MessageFilter().withBodies()).messages().get(0);
            assertEquals(Map.of("n", "1.5", "b", "true"), listed.headers());
            assertEquals("7", listed.text());
            assertEquals(1, reader.countMessages(new MessageFilter()).counts().get("waiting"));
            assertTrue(reader.messageDetails("m").isPresent());
            connection.rollback();
        }
    }

    @Test
    void filtersFollowTheVectors() throws IOException {
        JsonNode vectors = VectorsTest.vectors("list_filters");
        assertFalse(vectors.isEmpty());

        for (JsonNode vector : vectors) {
            JsonNode given = vector.get("filter");
            boolean isValid = vector.get("valid").asBoolean();

            if (given.has("limit") && !given.get("limit").isInt()) {
                assertFalse(isValid); // Java's types refuse it.
            } else if (isValid) {
                assertEquals(List.of(), sendoff.listMessages(toFilter(given)).messages());
            } else {
                refused("invalid", () -> toFilter(given));
            }
        }
    }

    @Test
    void aResultThatCannotBeStoredDoesNotFailItsHandler() throws Exception {
        worker.subscribe("test", "jobs", delivery -> {
            setResult(delivery);
            delivery.setResult(delivery.message().id().equals("large") ? '"' + "x".repeat(8192) + '"' : "{");
        }).attemptsMax(1);

        commitAll(job("large"), job("broken"));
        worker.start();

        for (String id : List.of("large", "broken")) {
            awaitState(id, "handled");
            assertNull(sendoff.messageDetails(id).orElseThrow().subscribers().getFirst().result());
        }
    }

    @Test
    void resultsAndTimesAreKept() throws Exception {
        worker.subscribe("test", "jobs", TrackingSuite::setResult);
        worker.subscribe("call", "jobs", delivery -> {
            setResult(delivery);
            if (delivery.message().id().equals("completed")) delivery.transaction(() -> { });
        }).withoutTransaction();
        worker.subscribe("retry", "retried", delivery -> {
            if (delivery.attempt() > 1) return;
            setResult(delivery);
            throw new IOException();
        }).backoffFirst(Duration.ofMillis(10));

        commitAll(job("plain"), job("completed"), Message.to("retried").id("retried"));
        shop.transactional(() -> sendoff.barrier("b").fanOut(List.of(job("member")), new Plan()));
        worker.start();

        for (String id : List.of("plain", "completed", "member")) {
            awaitState(id, "handled");
            List<DeliveryDetails> subscribers = sendoff.messageDetails(id).orElseThrow().subscribers();
            assertEquals(2, subscribers.size());

            for (DeliveryDetails each : subscribers) {
                assertEquals("\"é😀 " + each.sentAt() + "\"", each.result());
                assertTrue(Duration.between(each.sentAt(), Instant.now()).abs().compareTo(HOUR) < 0);
                assertFalse(each.startedAt().isBefore(each.sentAt()) || each.endedAt().isBefore(each.startedAt()));
            }
        }
        assertNull(awaitState("retried", "handled").result());
        await(() -> String.valueOf(sendoff.barrier("b").results().get(0).result()).contains("é😀"));

        worker.close();
        Testing.reset(sendoff);
        assertRows(0, outbox + "_result");
    }

    @Test
    void anAbortSkipsAMessageThatIsNotRunning() throws Exception {
        worker.subscribe("test", "jobs", delivery -> {
            if (delivery.message().id().equals("retrying")) throw new IOException();
            seen.add(delivery.message().id());
        }).backoffFirst(HOUR).backoffMax(HOUR);
        worker.drain(); // Only a subscriber's messages can be aborted once they are due.

        commitAll(job("waiting"), job("retrying").key("k"), job("behind").key("k"), job("delayed").dueAt(Instant.now().plus(HOUR)));
        assertEquals(List.of(true, true, false), List.of(abort("waiting"), abort("delayed"), abort("unknown")));
        refused("no_transaction", () -> sendoff.abort("behind"));

        worker.start();
        assertTrue(awaitState("retrying", "retrying").retryAt().isAfter(Instant.now()));
        assertTrue(abort("retrying"));

        awaitState("behind", "handled");
        for (String id : List.of("waiting", "retrying", "delayed")) assertNotNull(awaitState(id, "skipped").cancelledAt(), id);
        assertEquals(List.of("behind"), List.copyOf(seen));
    }

    @Test
    void anAbortInterruptsARunningHandler() throws Exception {
        worker.concurrency(2).subscribe("test", "jobs", delivery -> {
            seen.add(delivery.message().id());
            awaitInterrupt();
            if (delivery.message().id().equals("fails")) throw new InterruptedException();
            delivery.setResult("7");
        });
        commitAll(job("fails"), job("succeeds"));
        worker.start();

        assertTrue(abort(seen.take()));
        assertTrue(abort(seen.take()));
        assertNotNull(awaitState("fails", "skipped").cancelledAt());

        DeliveryDetails succeeded = awaitState("succeeds", "handled");
        assertEquals("7", succeeded.result());
        assertNotNull(succeeded.cancelledAt());
    }

    @Test
    void anAbortInterruptsOnlyItsMessageInASharedTransaction() throws Exception {
        var backlog = new CompletableFuture<Void>();
        var aborted = new CompletableFuture<List<String>>();
        var threads = new CopyOnWriteArrayList<Thread>();
        worker.concurrency(1).subscribe("test", "jobs", delivery -> {
            String id = delivery.message().id();
            seen.add(id);
            if (id.equals("busy")) {
                backlog.get(120, SECONDS);
                return;
            }

            threads.add(Thread.currentThread());
            if (aborted.join().contains(id)) awaitInterrupt();
            delivery.setResult(String.valueOf(Thread.currentThread().isInterrupted()));
        }).batchMax(4);

        // Only a backlog shares a transaction.
        commitAll(job("busy"));
        worker.start();
        assertEquals("busy", seen.take());
        commitAll(job("a"), job("b"), job("c"), job("d"));
        await(() -> jdbc.queryForObject("SELECT count(*) FROM " + outbox + "_delivery", int.class) == 5);
        backlog.complete(null);

        // Keys run in any order. One aborted message is running, and the other has not started.
        String running = seen.take();
        aborted.complete(List.of(running.equals("a") ? "b" : "a", running));
        for (String id : aborted.join()) assertTrue(abort(id));

        for (String id : List.of("a", "b", "c", "d")) {
            assertEquals(String.valueOf(aborted.join().contains(id)), awaitState(id, "handled").result(), id);
        }
        assertEquals(1, Set.copyOf(threads).size());
    }

    @Test
    void aListenersQuarantinedMessageExpires() throws Exception {
        class Expiring {
            @SendoffListener(name = "test", topics = "jobs", discardAfter = "1s")
            void reject() {
                throw SendoffException.reject("declined");
            }

            @SendoffSchedule(name = "report", cron = "0 3 1 1 *", discardAfter = "2s")
            void report() {}
        }

        try (var beans = new AnnotationConfigApplicationContext()) {
            beans.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", Map.of("sendoff.worker.binary", BINARY)));
            beans.getBeanFactory().registerSingleton("sendoff", sendoff);
            beans.getBeanFactory().registerSingleton("annotated", new Expiring());
            beans.register(SendoffWorkerAutoConfiguration.class);
            beans.refresh();

            Map<String, Subscriber> subscribers = beans.getBean(Worker.class).subscribers;
            assertEquals(2000L, subscribers.get("report").options.get("discard_after_ms"));
            assertEquals(1000L, subscribers.get("test").options.get("discard_after_ms"));

            commitAll(job("m"));
            awaitState("m", "discarded");
        }
    }

    @Test
    void aContinuationCarriesItsPlansHeaders() throws Exception {
        worker.subscribe("test", List.of("jobs", "done"), delivery -> {
            Map<String, String> headers = delivery.message().headers();
            seen.add(headers.get("sendoff-barrier") + ":" + headers.get("tenant"));
        });

        var plan = new Plan().continueWith("done").headers(Map.of("tenant", "é", "Sendoff-Barrier", "ignored"));
        shop.transactional(() -> sendoff.barrier("empty").create(List.of(), plan));
        shop.transactional(() -> sendoff.barrier("batch").fanOut(List.of(job("m")), plan));
        worker.drain();
        assertEquals(List.of("batch:é", "empty:é", "null:null"), seen.stream().sorted().toList());

        for (String name : List.of("Sendoff-Batch", "sendoff-barriers", "a b")) refused("invalid", () -> plan.headers(Map.of(name, "")));
        refused("too_large", () -> plan.headers(Map.of("a", "x".repeat(65_536))));
        assertTrue(plan.headers(Map.of("a", "x".repeat(65_535))).options.containsKey("headers"));
        assertFalse(plan.headers(Map.of()).options.containsKey("headers"));
    }

    @Test
    void aStoredStackHasTheRootCauseAndTheApplicationsFrames() throws Exception {
        worker.subscribe("test", "jobs", delivery -> Invoices.write(jdbc)).attemptsMax(1);
        worker.subscribe("slow", "slow", delivery -> Invoices.hang()).withoutTransaction().attemptsMax(1).timeout(Duration.ofSeconds(2));
        commitAll(job("failed"), Message.to("slow").id("late"));
        worker.start();
        awaitState("failed", "quarantined");
        awaitState("late", "quarantined");

        String shown = run(0, "messages", "show", "failed");
        String stack = shown.substring(shown.indexOf("root cause "));
        assertTrue(stack.matches("(?s)root cause \\S*SQL\\w*Exception\n.*shop.Invoices.insert.*shop.Invoices.write.*"), shown);
        assertFalse(stack.contains("secret"), stack);
        assertTrue(run(0, "messages", "show", "late").contains("shop.Invoices.hang"));
    }

    private static Message job(String id) {
        return Message.to("jobs").id(id);
    }

    private static void setResult(Delivery delivery) {
        delivery.setResult("\"é😀 " + delivery.sentAt() + "\"");
    }

    /** Leaves the thread interrupted, as a handler that passes the signal on does. */
    private static void awaitInterrupt() {
        try {
            Thread.sleep(HOUR.toMillis());
        } catch (InterruptedException signal) {
            Thread.currentThread().interrupt();
        }
    }

    private static MessageFilter toFilter(JsonNode given) {
        return new MessageFilter().subscriber(given.path("subscriber").textValue()).topic(given.path("topic").textValue())
            .key(given.path("key").textValue()).state(given.path("state").textValue()).after(given.path("after").textValue())
            .limit(given.path("limit").asInt(50));
    }

    /** Returns the ids on each page. */
    private String listed(MessageFilter filter) {
        return Stream.iterate(sendoff.listMessages(filter), page -> page != null,
                page -> page.next() == null ? null : sendoff.listMessages(filter.after(page.next())))
            .limit(10).map(page -> page.messages().stream().map(DeliveryDetails::id).collect(joining(" "))).collect(joining(" | "));
    }

    private boolean abort(String id) throws Exception {
        return shop.transactional(() -> sendoff.abort(id));
    }

    private DeliveryDetails awaitState(String id, String state) throws InterruptedException {
        await(() -> sendoff.messageDetails(id).filter(details -> details.message().state().equals(state)).isPresent());
        return sendoff.messageDetails(id).orElseThrow().message();
    }
}
