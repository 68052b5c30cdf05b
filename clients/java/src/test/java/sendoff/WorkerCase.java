package sendoff;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Transactional;
import sendoff.spring.SendoffAutoConfiguration;
import sendoff.spring.SendoffListener;
import sendoff.spring.SendoffWorkerAutoConfiguration;

/** Runs one case of handler-cases.json through a plain worker or a listener, with a relay of its own. */
final class WorkerCase extends HandlerCase {
    /** The attempt of each call for the case's own message. */
    private final List<Integer> attempts = new CopyOnWriteArrayList<>();
    private final CompletableFuture<Void> busy = new CompletableFuture<>();
    private final CompletableFuture<Void> backlog = new CompletableFuture<>();
    private final CompletableFuture<Void> firstEnded = new CompletableFuture<>();
    private final ThreadLocal<String> context = new InheritableThreadLocal<>();
    private final RecordingTracer tracer = new RecordingTracer();
    private volatile boolean hasGivenUp;

    private final class SerializableListener {
        @Transactional(isolation = Isolation.SERIALIZABLE)
        @SendoffListener(name = "${table}", topics = "${table}")
        void listen(Delivery delivery) throws Exception {
            WorkerCase.this.listen(delivery);
        }
    }

    WorkerCase(Fixture fixture, Access access, JsonNode spec) {
        super(fixture, access, spec);
    }

    @Override
    boolean has(String need) {
        return need.matches("timeout|batches|worker|serializable|context") || !need.equals("outer transaction") && super.has(need);
    }

    @Override
    void check() throws Exception {
        boolean isBatch = list("needs").contains("batches");
        boolean isSerializable = list("needs").contains("serializable");
        context.set("of the thread that starts the worker");
        var timeout = Duration.ofSeconds(list("needs").contains("timeout") ? 8 : LIMIT_SECONDS);
        var message = Message.to(table).id(table);
        if (list("steps").contains("acknowledge late")) {
            fixture.shop.transactional(() -> fixture.sendoff.barrier(table).create(List.of("late"), new Plan()));
            fixture.shop.transactional(fixture.sendoff.barrier(table)::cancel);
        }
        try (var worker = new Worker(pool, "shop"); var beans = new AnnotationConfigApplicationContext()) {
            if (access == Access.PLAIN) {
                worker.subscribe(table, table, this::listen).timeout(timeout).batchMax(3).onGiveUp(delivery -> giveUp())
                    .isolation(isSerializable ? Subscriber.Isolation.SERIALIZABLE : null);
                worker.tracer(tracer).binary(Fixture.BINARY).start();
            } else {
                beans.getEnvironment().getPropertySources().addFirst(new MapPropertySource("case",
                    Map.of("table", table, "timeout", timeout.toString(), "sendoff.worker.binary", Fixture.BINARY)));
                beans.registerBean(PlatformTransactionManager.class, () -> manager);
                beans.getBeanFactory().registerSingleton("listener", isSerializable ? new SerializableListener() : this);
                beans.getBeanFactory().addBeanPostProcessor(new BeanPostProcessor() {
                    @Override
                    public Object postProcessAfterInitialization(Object bean, String name) {
                        return bean instanceof Worker springs ? springs.tracer(tracer) : bean;
                    }
                });
                beans.register(SendoffAutoConfiguration.class, SendoffWorkerAutoConfiguration.class);
                beans.refresh();
            }
            if (isBatch) sendBehindBusyHandler(message.id(table + "before"), message, message.id(table + "after"));
            else fixture.commitAll(message);
            Fixture.await(() -> hasGivenUp || List.of("before", "", "after").stream().noneMatch(end -> fixture.isPending(table + end)));
            retried.complete(null);
            firstEnded.get(LIMIT_SECONDS, SECONDS);
            assertEquals(expected().equals("rejected") || retry().equals("rejected"), hasGivenUp);
            // A batch's failure, a postponement and a first lost connection use no attempt.
            boolean isFree = list("steps").stream().anyMatch(step -> step.matches("lose .*|postpone.*"));
            var failed = isBatch ? List.of(1, 1, 2) : List.of(1, isFree ? 1 : 2);
            if (!hasGivenUp) {
                observer.update("DELETE FROM " + fixture.outbox.replace("outbox", "message_key") + " WHERE id = ?", table);
                fixture.commitAll(message);
                Fixture.await(() -> !fixture.isPending(table));
            }
            assertEquals(expected().matches("failed|postponed") && !hasGivenUp ? failed : List.of(1), attempts);
        }
        assertRows();
        var span = tracer.spans.stream().filter(each -> table.equals(each.attributes().get("messaging.message.id"))).findFirst();
        assertEquals(expected().matches("failed|rejected"), span.orElseThrow().errorType() != null);
    }

    /** Only a backlog is batched, so the worker's one handler is kept busy until there is one. */
    private void sendBehindBusyHandler(Message... batch) throws Exception {
        fixture.commitAll(Message.to(table).id(table + "busy"));
        busy.get(LIMIT_SECONDS, SECONDS);
        fixture.commitAll(batch);
        String count = "SELECT count(*) FROM " + fixture.outbox + "_delivery WHERE id LIKE ?";
        Fixture.await(() -> observer.queryForObject(count, int.class, table + "%") == batch.length + 1);
        backlog.complete(null);
    }

    @SendoffListener(name = "${table}", topics = "${table}", timeout = "${timeout}", batchMax = 3, onGiveUp = "giveUp")
    void listen(Delivery delivery) throws Exception {
        if (access == Access.PLAIN) jdbc = new JdbcTemplate(new SingleConnectionDataSource(delivery.connection(), true));
        String neighbour = delivery.message().id().substring(table.length());
        if (neighbour.equals("busy")) {
            busy.complete(null);
            backlog.get(LIMIT_SECONDS, SECONDS);
        } else if (neighbour.isEmpty()) {
            performSteps(delivery);
        } else {
            perform("write " + neighbour);
        }
    }

    private void performSteps(Delivery delivery) throws Exception {
        attempts.add(delivery.attempt());
        boolean isFirst = list("needs").contains("batches") ? delivery.attempt() == 1 : attempts.size() == 1;
        try {
            if (context.get() != null) perform("write leaked");
            for (String step : isFirst ? list("steps") : List.of("write retry")) {
                switch (step) {
                    case "set context" -> context.set("of an earlier handler");
                    case "acknowledge late" -> delivery.sendoff().barrier(table).ack("late", Outcome.success());
                    default -> perform(step);
                }
            }
        } finally {
            if (isFirst) firstEnded.complete(null);
        }
    }

    void giveUp() {
        hasGivenUp = true;
    }
}
