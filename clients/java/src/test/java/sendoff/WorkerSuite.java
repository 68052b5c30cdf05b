package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static sendoff.VectorsTest.refused;

import com.zaxxer.hikari.HikariDataSource;
import java.io.File;
import java.io.IOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.jar.JarEntry;
import java.util.jar.JarOutputStream;
import java.util.logging.Level;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.slf4j.Logger;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;
import org.springframework.jdbc.datasource.UserCredentialsDataSourceAdapter;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import sendoff.spring.SpringTransactions;

/** The plain worker's options and life cycle, and the sends that go with it. */
@Timeout(value = 180, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
abstract class WorkerSuite extends Fixture {
    private static final Duration DAY = Duration.ofDays(1);
    private final BlockingQueue<Object> seen = new LinkedBlockingQueue<>();
    private HikariDataSource pool;
    private Worker worker;
    private CompletableFuture<Void> gate;
    /** A subscriber's name and topic, which no other test has. */
    private String name;

    WorkerSuite(String server, String driver, Manager manager) {
        super(server, driver, manager, "flyway");
    }

    @BeforeEach
    void prepare() {
        Testing.reset(sendoff);
        seen.clear();
        gate = new CompletableFuture<>();
        name = "s" + System.nanoTime();
        pool = context.getBean(HikariDataSource.class);
        worker = new Worker(pool, "handlers").binary(BINARY);
    }

    @AfterEach
    void finish() {
        gate.complete(null);
        worker.close();
    }

    private Subscriber subscribe(Worker.Handler handler) {
        return worker.subscribe(name, name, handler);
    }

    private Process launch(Class<?> program) throws IOException {
        return new ProcessBuilder(System.getProperty("java.home") + "/bin/java", "-XX:TieredStopAtLevel=1",
            "-cp", System.getProperty("java.class.path"), program.getName(), url, name)
            .redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.DISCARD).start();
    }

    private Message message(Object id) {
        return Message.to(name).id(id);
    }

    private List<Message> messages(int count) {
        return IntStream.range(0, count).mapToObj(this::message).toList();
    }

    private Object next() throws InterruptedException {
        return seen.poll(60, SECONDS);
    }

    private static void bill(Delivery delivery) throws SQLException {
        try (var statement = delivery.connection().createStatement()) {
            statement.executeUpdate("INSERT INTO invoices VALUES ('t', 0)");
        }
    }

    private void billAndWait(Delivery delivery) throws Exception {
        bill(delivery);
        seen.add("running");
        gate.get();
    }

    private static List<ProcessHandle> relays(ProcessHandle parent) {
        return parent.children().filter(child -> child.info().commandLine().orElse("").endsWith(" worker")).toList();
    }

    @Test
    void aHandlerGetsTheWholeMessageAndSendsInItsTransaction() throws Exception {
        byte[] body = new byte[3 << 20];
        body[7] = -1;
        worker.subscribe(name, List.of(name, name + ".*"), delivery -> {
            seen.add(delivery.message());
            if (delivery.message().key() != null) delivery.sendoff().send(Message.to(name + ".next"));
        });
        commitAll(message("é\"\\").key("k\u2028\n").header("a", "😀\t").body(body));
        worker.drain();
        Message first = (Message) seen.remove();
        assertEquals(new Message("é\"\\", "shop", name, "k\u2028\n", Map.of("a", "😀\t"), first.body(), null), first);
        assertArrayEquals(body, first.body());
        assertEquals("handlers", ((Message) seen.remove()).source());
        assertFalse(worker.isReady());
    }

    @Test
    void aStatusShowsEachSubscriber() throws Exception {
        subscribe(WorkerSuite::bill);
        worker.subscribe(name + "-mail", name, delivery -> {
            throw SendoffException.reject("déclined");
        });
        commitAll(message(1));
        worker.start();
        await(() -> sendoff.messageStatus(1).subscribers().stream().map(DeliveryStatus::state).toList()
            .equals(List.of("quarantined", "handled")));

        MessageStatus status = sendoff.messageStatus(1);
        assertTrue(status.error().contains("déclined"), status.error());
        String expected = """
            {"state": "quarantined", "attempts": 1, "error": "%2$s", "subscribers": [
                {"subscriber": "%1$s-mail", "state": "quarantined", "attempts": 1, "error": "%2$s"},
                {"subscriber": "%1$s", "state": "handled", "attempts": 1, "error": null}]}""".formatted(name, status.error());
        assertEquals(VectorsTest.JSON.readTree(expected), VectorsTest.JSON.readTree(sendoff.toJson(status)));
    }

    @Test
    @Tag("full")
    void drainWarnsOfAMisspeltTopic() throws Exception {
        subscribe(WorkerSuite::bill);
        commitAll(Message.to("odrers"));

        String log = warnings(worker::drain);
        assertTrue(log.contains("odrers") && log.contains("no subscriber"), log);
    }

    @Test
    void drainThrowsAHandlersErrorAndRefusesAnOpenTransaction() {
        var thrown = new StackOverflowError();
        subscribe(delivery -> {
            throw thrown;
        });
        commitAll(message(1));
        assertSame(thrown, assertThrows(Error.class, worker::drain));
        assertTrue(isPending("1"));
        var error = refused("invalid", () -> shop.transactional(() -> {
            new Worker(sendoff).drain();
            return null;
        }));
        assertTrue(error.getMessage().contains("committed"));
    }

    @Test
    void anErrorUsesAnAttemptAndTheLastOneGivesUp() throws Exception {
        subscribe(delivery -> {
            seen.add(delivery.attempt() + " " + delivery.isLastAttempt());
            throw new AssertionError("no amount\nsecret", new IOException("for 'secret'"));
        }).attemptsMax(2).backoffFirst(Duration.ofMillis(50)).onGiveUp(delivery -> {
            bill(delivery);
            seen.add(delivery.giveUp());
        });
        var tracer = new RecordingTracer();
        worker.tracer(tracer).start();
        commitAll(message(1));
        assertEquals(List.of("1 false", "2 true"), List.of(next(), next()));
        var why = (Delivery.GiveUp) next();
        assertEquals("attempts 2", why.reason() + " " + why.attempts());
        assertTrue(why.error().contains("java.lang.AssertionError: no amount; caused by java.io.IOException"), why.error());
        assertFalse(why.error().contains("secret"), why.error());
        worker.close();
        assertRows(1, "invoices");
        assertEquals(List.of("process " + name, "process " + name, "give_up " + name),
            tracer.spans.stream().map(RecordingTracer.Ended::name).toList());
        assertEquals("java.lang.AssertionError", tracer.spans.get(1).errorType());
        assertEquals(2L, tracer.spans.get(1).attributes().get("messaging.sendoff.attempt"));
        assertEquals("attempts", tracer.spans.get(2).attributes().get("messaging.sendoff.give_up.reason"));
    }

    @Test
    @Tag("full")
    void aLongBackoffKeepsTheRetryWaiting() throws Exception {
        subscribe(delivery -> {
            seen.add(delivery.attempt());
            throw new IOException();
        }).backoffFirst(DAY).backoffMax(DAY);
        commitAll(message(1));
        assertThrows(IOException.class, worker::drain);
        SECONDS.sleep(1); // The default would have passed.
        worker.drain();
        assertEquals(List.of(1), List.copyOf(seen));
    }

    @Test
    void aRetryAfterUsesNoAttemptAndAPauseStopsTheSubscriber() throws Exception {
        subscribe(delivery -> {
            seen.add(delivery.attempt());
            throw seen.size() == 1 ? new RetryAfter(Duration.ofMillis(-5)) : RetryAfter.pause(DAY);
        }).attemptsMax(1);
        worker.start();
        commitAll(message(1));
        await(() -> seen.size() == 2);
        worker.drain();
        commitAll(message(2));
        worker.drain();
        assertEquals(List.of(1, 1), List.copyOf(seen));
    }

    @Test
    void callsHoldNoConnectionAndCompleteOnce() throws Exception {
        var together = new CyclicBarrier(12);
        subscribe(delivery -> {
            refused("no_transaction", delivery::connection);
            refused("no_transaction", () -> delivery.sendoff().send(Message.to("t")));
            together.await(60, SECONDS);
            delivery.transaction(() -> bill(delivery));
            seen.add(refused("invalid", () -> delivery.transaction(() -> bill(delivery))));
            throw new IOException("after the commit");
        }).withoutTransaction().concurrency(12);
        commitAll(messages(12).toArray(Message[]::new));
        worker.drain();
        assertEquals(12, seen.size());
        assertRows(12, "invoices");
        assertRows(0, outbox + "_delivery");
    }

    @Test
    void aCallThatIgnoresItsFailedTransactionFails() {
        subscribe(delivery -> assertThrows(IOException.class, () -> delivery.transaction(() -> {
            bill(delivery);
            throw new IOException();
        }))).withoutTransaction();
        commitAll(message(1));
        assertThrows(IOException.class, worker::drain);
        assertRows(0, "invoices");
    }

    @Test
    @Tag("full")
    void anOverdueCallIsInterruptedAndKeepsItsKey() throws Exception {
        subscribe(delivery -> {
            if (delivery.attempt() == 1) {
                assertThrows(InterruptedException.class, gate::get);
                SECONDS.sleep(Attempt.GRACE_SECONDS + 1);
            }
            seen.add(delivery.attempt());
        }).withoutTransaction().timeout(Duration.ofSeconds(1)).backoffFirst(Duration.ofMillis(50));
        worker.start();
        commitAll(message(1));
        assertEquals(List.of(1, 2), List.of(next(), next()));
        refused("timeout", worker::drain);
    }

    @Test
    @Tag("full")
    void aHungLastAttemptGivesUpAndCannotCommit() throws Exception {
        subscribe(delivery -> {
            gate.join();
            assertThrows(Exception.class, () -> delivery.transaction(() -> bill(delivery)));
            seen.add("refused");
        }).withoutTransaction().timeout(Duration.ofSeconds(1)).attemptsMax(1).onGiveUp(delivery -> seen.add(delivery.giveUp().reason()));
        worker.start();
        commitAll(message(1));
        assertEquals("attempts", next());

        gate.complete(null);
        assertEquals("refused", next());
        assertRows(0, "invoices");
    }

    @Test
    @Tag("full")
    void hungCallsBlockNeitherOtherKeysNorAStop() throws Exception {
        // Together, these subscribers need more spare threads than one subscriber has.
        for (int index = 0; index < 8; index++) {
            worker.subscribe(name + "-" + index, name, delivery -> {
                seen.add(delivery.seq());
                gate.join();
            }).withoutTransaction().timeout(Duration.ofSeconds(1));
        }
        worker.start();
        commitAll(messages(30).toArray(Message[]::new));
        await(() -> seen.size() >= 240);
        worker.stop(Duration.ZERO);
        assertEquals(240, Set.copyOf(seen).size());
    }

    @Test
    @Tag("full")
    void aCallThatHangsInItsTransactionLosesItsTurn() throws Exception {
        subscribe(delivery -> delivery.transaction(() -> {
            seen.add(delivery.message().id());
            gate.join();
        })).withoutTransaction().timeout(Duration.ofSeconds(1)).backoffFirst(Duration.ofMillis(50));
        worker.concurrency(1).start();
        commitAll(message(1), message(2));
        assertEquals(Set.of("1", "2"), Set.of(next(), next()));
    }

    @Test
    @Tag("full")
    void handlersThatNeverReturnLeaveThePoolUsable() throws Exception {
        subscribe(delivery -> {
            bill(delivery);
            if (delivery.attempt() == 1) gate.join();
        }).timeout(Duration.ofSeconds(3));
        worker.concurrency(3).start();
        commitAll(messages(pool.getMaximumPoolSize()).toArray(Message[]::new));
        await(() -> jdbc.queryForObject("SELECT count(*) FROM invoices", int.class) == pool.getMaximumPoolSize());
        assertFalse(gate.isDone());
    }

    @Test
    void theWorkersConcurrencyLimitsTransactions() throws Exception {
        var running = new AtomicInteger();
        subscribe(delivery -> {
            seen.add(running.incrementAndGet());
            Thread.sleep(50);
            running.decrementAndGet();
        });
        assertTrue(refused("invalid", worker.concurrency(4)::start).getMessage().contains("pool's size"));
        commitAll(messages(6).toArray(Message[]::new));
        worker.concurrency(1).drain();
        assertEquals(Collections.nCopies(6, 1), List.copyOf(seen));
    }

    @Test
    void aroundNestsAndCannotHideAnErrorOrSkipTheHandler() {
        subscribe(delivery -> {
            throw new IOException();
        }).backoffFirst(DAY).backoffMax(DAY);
        worker.around((delivery, handler) -> {
            seen.add(delivery.subscriber());
            if (delivery.message().id().equals("1")) handler.run();
        }).around((delivery, handler) -> seen.add(assertThrows(IOException.class, handler::run).getClass()));
        commitAll(message(1));
        assertThrows(IOException.class, worker::drain);
        assertEquals(List.of(name, IOException.class), List.copyOf(seen));
        commitAll(message(2));
        refused("invalid", worker::drain);
    }

    @Test
    void aHandlerCannotCommitAfterItsClaimIsGone() throws Exception {
        subscribe(this::billAndWait);
        worker.start();
        commitAll(message(1));
        next();
        assertEquals(1, jdbc.update("DELETE FROM " + outbox + "_delivery"));
        gate.complete(null);
        worker.close();
        assertRows(0, "invoices");
    }

    @Test
    void aBatchGrowsAndEndsWithItsMembersResults() throws Exception {
        subscribe(delivery -> {
            String id = delivery.message().id();
            if (id.equals("0")) delivery.sendoff().barrier(delivery.batch()).add(List.of(message("added")));
            var found = List.of(message("added"), message("new"));
            if (id.equals("added")) assertEquals(List.of("new"), delivery.sendoff().barrier("b").addOnce(found));
            if (id.equals("1")) throw SendoffException.reject("unwanted");
            delivery.setResult("[\"" + id + "\"]");
        });
        worker.subscribe(name + "call", name + ".call", delivery -> delivery.setResult("7")).withoutTransaction();
        worker.subscribe(name + "done", name + ".done", delivery -> {
            seen.addAll(delivery.sendoff().barrier("b").results());
            delivery.sendoff().barrier("cancelled").ack("late", Outcome.success());
        });
        shop.transactional(() -> {
            sendoff.barrier("cancelled").create(List.of("late"), new Plan());
            sendoff.barrier("cancelled").cancel();
            var members = List.of(message(0), message(1), Message.to(name + ".call").id(2), message(3).dueAt(Instant.now().plus(DAY)));
            assertEquals(List.of("0", "1", "2", "3"), sendoff.barrier("b").fanOut(members, new Plan().continueWith(name + ".done")));
            refused("conflict", () -> sendoff.barrier("b").fanOut(List.of(message(9)), new Plan()));
            refused("duplicate", () -> sendoff.barrier("none").fanOut(List.of(message(8), message(0)), new Plan()));
            assertTrue(sendoff.cancel(3));
            return null;
        });
        worker.drain();
        assertEquals(List.of("0 ok [\"0\"]", "1 failed null", "2 ok 7", "3 failed null", "added ok [\"added\"]", "new ok [\"new\"]"),
            seen.stream().map(Barrier.Result.class::cast).map(one -> one.member() + " " + one.status() + " " + one.result()).toList());
        assertTrue(sendoff.barrier("none").status().isEmpty());
    }

    @Test
    void aCancelledBatchHasLateResults() throws Exception {
        var batch = sendoff.barrier("b");
        subscribe(delivery -> delivery.sendoff().barrier("b").cancel());
        shop.transactional(() -> batch.fanOut(List.of(message(1)), new Plan()));
        worker.drain();

        var skipped = List.of(message(3).key("k"), message(2).key("k"), message(3));
        assertEquals(List.of("3", "2"), shop.transactional(() -> batch.addOnce(skipped)));
        worker.drain();

        assertEquals(List.of("1 ok null", "2 failed cancelled", "3 failed cancelled"),
            batch.lateResults().stream().map(late -> late.member() + " " + late.status() + " " + late.error()).toList());
        assertEquals(1, batch.epoch());
    }

    @Test
    void anAbortInterruptsAHandlerAndLeavesItsTransactionOpen() throws Exception {
        subscribe(delivery -> {
            seen.add(delivery.message().id());
            if (delivery.batch() == null) return;
            try {
                Thread.sleep(DAY.toMillis());
            } catch (InterruptedException signal) {
                delivery.sendoff().send(message("committed"));
                Thread.currentThread().interrupt();
            }
        });
        worker.start();
        shop.transactional(() -> sendoff.barrier("b").fanOut(List.of(message(1)), new Plan().answeredBy("row.>")));
        assertEquals("1", next());
        shop.transactional(() -> sendoff.barrier("b").abort());
        assertEquals("committed", next());
    }

    @Test
    @Tag("full")
    void aBatchCanExceedOneCommand() throws Exception {
        subscribe(delivery -> seen.add(1)).batchMax(100);
        shop.transactional(() -> sendoff.barrier("b").fanOut(messages(1001), new Plan()));
        worker.drain(Duration.ofSeconds(150));
        assertEquals(1001, seen.size());
        assertEquals(1001, sendoff.barrier("b").results().stream().filter(result -> result.status().equals("ok")).count());
    }

    @Test
    void sendAllKeepsTheOrderAndSendsNothingWithARepeatedId() throws Exception {
        var all = new ArrayList<>(messages(2500));
        Instant due = Instant.parse("2100-01-01T00:00:00.000001Z");
        all.set(1, message(1).key("NULL").header("a", "{\"\\,}").body("\0\\'".getBytes(UTF_8)).dueAt(due));
        for (int index = 2; index < 7; index++) all.set(index, message(index).body(new byte[4 << 20]));
        var ids = shop.transactional(() -> {
            sendoff.send(message("used"));
            all.add(message("used"));
            refused("duplicate", () -> sendoff.sendAll(all));
            assertEquals(List.of(), sendoff.sendAll(List.of()));
            return sendoff.sendAll(all.subList(0, 2500));
        });
        var sent = Testing.sent(sendoff).subList(1, 2501);
        assertEquals(ids, sent.stream().map(Message::id).toList());
        assertEquals(new Message("1", "shop", name, "NULL", Map.of("a", "{\"\\,}"), sent.get(1).body(), due), sent.get(1));
        assertEquals("\0\\'", sent.get(1).text());
        assertNull(sent.get(0).key());
        Testing.reset(sendoff);
        assertTrue(shop.transactional(() -> sendoff.sendOnce(message("used"))));
    }

    @Test
    void aHandlersSendsDoNotFixItsSnapshot() throws Exception {
        subscribe(delivery -> {
            var barrier = delivery.sendoff().barrier("b");
            barrier.fanOut(List.of(message("member").dueAt(Instant.now().plus(DAY))), new Plan());
            barrier.ack("member", Outcome.success());
            shop.bill(delivery.message()); // On another connection.
            var own = new JdbcTemplate(new SingleConnectionDataSource(delivery.connection(), true));
            seen.add(own.queryForObject("SELECT count(*) FROM invoices", int.class));
        });
        commitAll(message(1));
        worker.drain();
        assertEquals(List.of(1), List.copyOf(seen));
    }

    @Test
    void onlyADelayedMessageIsCancelled() throws Exception {
        commitAll(message("due"), message("later").source("other").dueAt(Instant.now().plus(DAY)));
        refused("no_transaction", () -> sendoff.cancel("later", "other"));
        assertEquals(List.of(false, false, true, false), shop.transactional(() ->
            List.of(sendoff.cancel("due"), sendoff.cancel("later"), sendoff.cancel("later", "other"), sendoff.cancel("later", "other"))));
        assertEquals(List.of("due"), Testing.sent(sendoff).stream().map(Message::id).toList());
    }

    @Test
    void theRelayTakesItsOptions(@TempDir Path folder) throws Exception {
        var hidden = new UserCredentialsDataSourceAdapter();
        hidden.setTargetDataSource(pool);
        worker = new Worker(hidden, "handlers").binary(BINARY);
        subscribe(delivery -> seen.add(1));
        assertTrue(refused("relay", worker::start).getMessage().contains("sendoff.worker.store"));
        worker.config(Files.writeString(folder.resolve("c.toml"), "store = \"" + store + "\"\n").toString()).drain();
        String address = "127.0.0.1:" + freePort();
        Path file = folder.resolve("out.jsonl");
        worker.config(Files.writeString(folder.resolve("c.toml"), "").toString());
        worker.store(store.toString()).to("file:" + file).listen(address).start();
        commitAll(Message.to("elsewhere").id("for-the-file"));
        await(() -> !isPending("for-the-file"));
        assertTrue(Files.readString(file).contains("for-the-file"));
        try (var metrics = URI.create("http://" + address + "/metrics").toURL().openStream()) {
            assertTrue(new String(metrics.readAllBytes(), UTF_8).contains("sendoff_"));
        }
        worker.close();
        run(0, "subscribers", "remove", "sendoff.relay");
    }

    @Test
    @Tag("full")
    void theRelayIsNoLaxerAboutTlsThanThePool() throws Exception {
        var strict = new DriverManagerDataSource(url);
        strict.setConnectionProperties(new Properties());
        strict.getConnectionProperties().put(isPostgres ? "sslmode" : "sslMode", isPostgres ? "verify-full" : "VERIFY_IDENTITY");
        worker = new Worker(new DelegatingDataSource(strict), "handlers").binary(BINARY);
        subscribe(delivery -> seen.add(1));
        try {
            worker.start();
        } catch (SendoffException error) {
            assertTrue(error.getMessage().matches("(?is).*(tls|ssl|certificate).*"), error.getMessage());
        }
        assertFalse(worker.isReady());
    }

    @ParameterizedTest
    @CsvSource({"SERIALIZABLE, false", "REPEATABLE_READ, false", "SERIALIZABLE, true"})
    void concurrentHandlersHaveTheirIsolationLevelAndThePoolKeepsItsOwn(Subscriber.Isolation level, boolean beginsWithQuery)
            throws Exception {
        String usual = isolation(jdbc);
        if (beginsWithQuery) {
            var transactions = new JdbcTransactionManager(pool);
            transactions.addListener(new TransactionExecutionListener() {
                @Override
                public void afterBegin(TransactionExecution transaction, Throwable failure) {
                    jdbc.execute("SELECT 1");
                }
            });
            worker = new Worker(new Sendoff(new SpringTransactions(transactions), "shop", "sendoff")).binary(BINARY);
        }
        jdbc.update("INSERT INTO invoices VALUES ('t', 0)");
        subscribe(delivery -> delivery.transaction(() -> {
            var own = new JdbcTemplate(new SingleConnectionDataSource(delivery.connection(), true));
            seen.add(isolation(own));
            own.update("UPDATE invoices SET size = size + 1");
        })).withoutTransaction().isolation(level).backoffFirst(Duration.ofMillis(50));
        worker.start();
        commitAll(messages(12).toArray(Message[]::new));
        await(() -> messages(12).stream().map(Message::id).noneMatch(this::isPending));
        assertRows(1, "invoices WHERE size = 12");
        assertEquals(Set.of(level.name().toLowerCase(Locale.ROOT).replace('_', ' ')), Set.copyOf(seen));
        assertEquals(usual, isolation(jdbc));
    }

    @Test
    void migrateCreatesTheTablesAndAWorkerRefusesAnotherOutbox() throws Exception {
        var other = new Worker(new DriverManagerDataSource(url.replace(store.getPath(), "/" + name)), "shop").binary(BINARY);
        assertTrue(refused("migrate", other::migrate).getMessage().contains(name));
        admin.execute("CREATE DATABASE " + name);
        try (other) {
            other.migrate();
            other.subscribe(name, name, delivery -> seen.add(1));
            other.drain();
            commitAll(message(1));
            assertTrue(refused("relay", other.store(store.toString())::drain).getMessage().contains(name));
            assertTrue(refused("relay", other::start).getMessage().contains(name));
            assertTrue(seen.isEmpty() && isPending("1"));
            Testing.reset(sendoff);
        } finally {
            admin.execute("DROP DATABASE " + name + (isPostgres ? " WITH (FORCE)" : ""));
        }
    }

    @Test
    void theRelaysLogReachesALoggerThatThrows() throws Exception {
        var logger = java.util.logging.Logger.getLogger("sendoff");
        logger.setLevel(Level.WARNING);
        logger.setFilter(line -> {
            seen.add(line.getMessage());
            throw new IllegalStateException();
        });
        try {
            subscribe(delivery -> {
                throw new IOException();
            }).attemptsMax(2);
            worker.start();
            commitAll(message(1));
            await(() -> seen.toString().contains("event=\"quarantined\""));
            assertEquals(2, seen.stream().filter(line -> line.toString().matches("the handler .* failed|.*publish_failed.*")).count());
        } finally {
            logger.setLevel(Level.OFF);
            logger.setFilter(null);
        }
    }

    @Test
    void anUndecodableMessageIsTriedAgainByTheNextWorker() throws Exception {
        subscribe(delivery -> {
            if (gate.complete(null)) throw SendoffException.undecodable("an unknown status");
            seen.add(delivery.message().id());
        });
        commitAll(message(1).key("k"), message(2).key("k"));
        worker.start();
        gate.get();
        worker.close();
        worker.start();
        assertEquals(List.of("1", "2"), List.of(next(), next()));
    }

    @Test
    void aSendHasASpanAndARescheduledMessageStartsANewTrace() throws Exception {
        var tracer = new RecordingTracer();
        var traced = sendoff.withTracer(tracer).withTrace(() -> Map.of("traceparent", "parent"));
        worker = new Worker(traced).binary(BINARY);
        worker.subscribe(name, List.of(name, name + ".next"), delivery -> {
            if (delivery.message().headers().containsKey("traceparent")) seen.add(delivery.message().id());
            if (!delivery.message().id().equals("first")) return;
            var next = Message.to(name + ".next");
            traced.sendAll(List.of(message("same topic"), next.id("delayed").dueAt(Instant.EPOCH), next.id("next")));
        });
        shop.transactional(() -> traced.send(message("first")));
        worker.drain();
        assertEquals(List.of("first", "next"), List.copyOf(seen));
        assertEquals(new RecordingTracer.Ended("send " + name, Map.of("messaging.system", "sendoff", "messaging.operation.name", "send",
            "messaging.operation.type", "send", "messaging.destination.name", name, "messaging.message.id", "first",
            "server.address", store.getHost(), "server.port", (long) store.getPort()), null), tracer.spans.get(0));
        assertEquals("send", tracer.spans.get(1).name());
        assertEquals(3L, tracer.spans.get(1).attributes().get("messaging.batch.message_count"));
    }

    @Test
    void aStartFailsClearly() throws SQLException {
        refused("invalid", worker::start);
        subscribe(delivery -> seen.add(1)).batchMax(101);
        refused("invalid", () -> subscribe(delivery -> seen.add(2)));
        assertTrue(refused("relay", worker::start).getMessage().contains("batch_max"));
        assertTrue(refused("binary", worker.binary("/missing")::start).getMessage().contains("sendoff-cli"));
        try (var connection = pool.getConnection()) {
            var single = new Worker(Sendoff.on(connection, "shop"));
            single.subscribe(name, name, delivery -> seen.add(1));
            assertTrue(refused("invalid", single::start).getMessage().contains("DataSource"));
        }
    }

    @Test
    @Tag("full")
    void aStartDoesNotWaitForEverOnAnUnreachableDatabase() throws Exception {
        worker = new Worker(new DriverManagerDataSource(url.replace(":" + store.getPort(), ":" + freePort())), "handlers").binary(BINARY);
        subscribe(delivery -> seen.add(1));
        worker.start();
        assertFalse(worker.isReady());
        assertEquals(1, relays(ProcessHandle.current()).size());
        worker.close();
        await(() -> relays(ProcessHandle.current()).isEmpty());
    }

    @Test
    void aroundTransactionSurroundsEachMessagesOwnTransaction() throws Exception {
        worker = new Worker(sendoff).binary(BINARY).aroundTransaction((delivery, transaction) -> {
            if (delivery.message().id().equals("unknown")) throw new IOException();
            seen.add(sendoff.transactions.isOpen());
            transaction.run();
            seen.add(jdbc.queryForObject("SELECT count(*) FROM invoices", int.class));
        });
        subscribe(WorkerSuite::bill).batchMax(10).concurrency(1).attemptsMax(1);
        commitAll(message(1), message(2), message(3));
        assertTrue(warnings(worker::start).contains("batchMax"));
        worker.drain();
        assertEquals(List.of(false, 1, false, 2, false, 3), List.copyOf(seen));

        commitAll(message("unknown"));
        await(() -> !jdbc.queryForList("SELECT 1 FROM " + outbox + "_delivery WHERE quarantined_at IS NOT NULL").isEmpty());
    }

    @Tag("full")
    @ParameterizedTest
    @CsvSource({"handler", "completion", "pool"})
    void readOnlyConnectionsAreDiscardedWithoutUsingAttempts(String writer) throws Exception {
        if (writer.equals("completion")) worker = new Worker(sendoff).binary(BINARY);
        Subscriber subscriber = subscribe(delivery -> {
            seen.add(delivery.attempt());
            switch (writer) {
                case "handler" -> bill(delivery);
                case "completion" -> delivery.transaction(() -> bill(delivery));
                default -> shop.bill(delivery.message());
            }
        }).attemptsMax(1);
        if (!writer.equals("handler")) subscriber.withoutTransaction();
        commitAll(message(1));

        var stale = new ArrayList<Connection>();
        while (stale.size() < pool.getMaximumPoolSize()) stale.add(pool.getConnection());
        for (Connection connection : stale) {
            try (connection; var statement = connection.createStatement()) {
                statement.execute("SET SESSION " + (isPostgres ? "CHARACTERISTICS AS " : "") + "TRANSACTION READ ONLY");
            }
        }

        try {
            worker.start();
            var observer = new JdbcTemplate(new DriverManagerDataSource(url));
            await(() -> observer.queryForList("SELECT 1 FROM invoices").size() == 1);
            assertEquals(writer.equals("pool"), seen.size() > 1, "whether the handler ran again");
            assertEquals(Set.of(1), Set.copyOf(seen));
        } finally {
            pool.getHikariPoolMXBean().softEvictConnections();
        }
    }

    @Test
    @Tag("full")
    void aWriteToAReplicaUsesAttempts() throws Exception {
        subscribe(delivery -> {
            throw new SQLException("refused", "25006");
        }).attemptsMax(1).onGiveUp(delivery -> seen.add(delivery.giveUp().reason()));
        worker.start();
        commitAll(message(1));
        assertEquals("attempts", next());
    }

    @Test
    void aHandlerWithoutAConnectionUsesNoAttempt() throws Exception {
        var refusals = new AtomicInteger(2);
        worker = new Worker(new DelegatingDataSource(pool) {
            @Override
            public Connection getConnection() throws SQLException {
                if (Attempt.isOnThisThread() && refusals.getAndDecrement() > 0) throw new SQLException("the pool is empty");
                return super.getConnection();
            }
        }, "handlers").binary(BINARY).store(store.toString());
        subscribe(delivery -> seen.add(delivery.attempt())).attemptsMax(1);
        worker.start();
        commitAll(message(1));
        assertEquals(1, next());
    }

    @Test
    @Tag("full")
    void aKilledRelayIsRestartedAndItsMessageIsAppliedOnce() throws Exception {
        subscribe(this::billAndWait);
        worker.start();
        commitAll(message(1));
        next();
        relays(ProcessHandle.current()).get(0).destroyForcibly();
        assertEquals("running", next());
        gate.complete(null);
        await(() -> !isPending("1"));
        assertTrue(worker.isReady());
        assertRows(1, "invoices");
    }

    @ParameterizedTest
    @CsvSource({"other, 0", "handler, 1"})
    void anExitCountsAsACrashOnlyIfAHandlerCalledIt(String thread, int crashes) throws Exception {
        commitAll(message(thread));
        Process program = launch(ExitingProgram.class);
        try {
            assertEquals(0, program.waitFor());
        } finally {
            program.destroyForcibly();
        }
        await(() -> !jdbc.queryForList("SELECT 1 FROM " + outbox + "_delivery WHERE worker IS NULL").isEmpty());
        assertRows(crashes, outbox + "_delivery WHERE suspicion > 0");
    }

    @Test
    void aBusyWorkerStopsAtEverySignal() throws Exception {
        int rounds = System.getenv().getOrDefault("SENDOFF_TEST_FULL", "").isEmpty() ? 1 : 8;
        int perRound = 60;
        for (int round = 0; round < rounds; round++) {
            commitAll(IntStream.range(round * perRound, (round + 1) * perRound).mapToObj(this::message).toArray(Message[]::new));
            int before = jdbc.queryForObject("SELECT count(*) FROM invoices", int.class);
            Process program = launch(BusyProgram.class);
            try {
                await(() -> jdbc.queryForObject("SELECT count(*) FROM invoices", int.class) > before);
                program.destroy();
                assertTrue(program.waitFor(60, SECONDS));
            } finally {
                program.destroyForcibly();
            }
            assertRows(0, outbox + "_delivery WHERE worker IS NOT NULL OR attempts > 0 OR suspicion > 0");
        }

        subscribe(WorkerSuite::bill);
        worker.drain();
        assertRows(rounds * perRound, "invoices");
    }

    @Test
    void aStopWaitsForHandlersButNotForEver() throws Exception {
        subscribe(this::billAndWait).attemptsMax(1);
        worker.start();
        commitAll(message(1));
        next();
        worker.stop(Duration.ZERO);
        assertRows(0, "invoices");
        worker.start();
        assertEquals("running", next());
        var stopped = CompletableFuture.runAsync(worker::close);
        await(() -> !worker.isReady());
        gate.complete(null);
        stopped.get();
        assertRows(1, "invoices");
        assertFalse(isPending("1"));
    }

    @Test
    @Tag("full")
    void aProgramWithThePackagedBinaryFinishesItsHandlerWhenBothAreSignalled(@TempDir Path folder) throws Exception {
        Path jar = folder.resolve("cli.jar");
        try (var output = new JarOutputStream(Files.newOutputStream(jar))) {
            output.putNextEntry(new JarEntry(Binary.resource(System.getProperty("os.name"), System.getProperty("os.arch"))));
            output.write("#!/bin/sh\nexec \"$SENDOFF_TEST_BINARY\" \"$@\"\n".getBytes(UTF_8));
        }
        var path = new ArrayList<>(List.of(jar.toString()));
        for (var type : List.of(Worker.class, getClass(), HikariDataSource.class, Logger.class, DriverManager.getDriver(url).getClass())) {
            path.add(Path.of(type.getProtectionDomain().getCodeSource().getLocation().toURI()).toString());
        }
        var command = new ProcessBuilder(System.getProperty("java.home") + "/bin/java", "-Djava.io.tmpdir=" + folder,
            "-cp", String.join(File.pathSeparator, path), PlainProgram.class.getName(), url).redirectError(folder.resolve("log").toFile());
        command.environment().remove("SENDOFF_BINARY");
        Process program = command.start();
        try (var output = program.inputReader(); var input = program.outputWriter()) {
            assertEquals("started", output.readLine());
            commitAll(Message.to("orders.placed").id(1));
            assertEquals("handling", output.readLine());
            relays(program.toHandle()).get(0).destroy();
            program.toHandle().destroy();
            assertFalse(program.waitFor(1, SECONDS));
            input.write('\n');
            input.flush();
            assertTrue(program.waitFor(60, SECONDS));
        } finally {
            program.destroyForcibly();
        }
        assertRows(1, "invoices");
        assertFalse(isPending("1"));
    }
}
