package sendoff;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import java.io.InputStream;
import java.util.concurrent.Callable;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.event.EventListener;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.util.MultiValueMap;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RestController;

/** The application under test. The manual quotes it. */
@EnableAutoConfiguration
@RestController
class Shop {
    private final Sendoff sendoff;
    private final Webhooks webhooks;
    private final JdbcTemplate jdbc;

    @Entity(name = "orders")
    static class Order {
        @Id
        long id;
        String item;
    }

    record OrderPlaced(long id, String item) {}

    record Plain(Runnable work) {}

    record Event(Runnable beforeCommit, Runnable afterCommit) {}

    Shop(Sendoff sendoff, Webhooks webhooks, JdbcTemplate jdbc) {
        this.sendoff = sendoff;
        this.webhooks = webhooks;
        this.jdbc = jdbc;
    }

    @Transactional
    public void place(long order, String json) {
        jdbc.update("INSERT INTO orders (id) VALUES (?)", order);
        sendoff.send(Message.to("orders.placed").key(order).json(json));
    }

    @Transactional
    public void place(OrderPlaced order) {
        jdbc.update("INSERT INTO orders (id, item) VALUES (?, ?)", order.id(), order.item());
        sendoff.sendJson("orders.placed", order.id(), order);
    }

    @PostMapping("/messages")
    public ResponseEntity<String> receive(@RequestHeader MultiValueMap<String, String> headers, InputStream body) {
        var response = webhooks.respond(headers, body, message -> sendoff.handle("billing", message, this::bill));
        return ResponseEntity.status(response.status()).headers(all -> all.setAll(response.headers())).body(response.reason());
    }

    void bill(Message message) {
        jdbc.update("INSERT INTO invoices VALUES (?, ?)", message.topic(), message.body().length);
        if (message.topic().equals("unwanted")) throw SendoffException.reject("unknown topic");
    }

    @Transactional
    public <T> T transactional(Callable<T> work) throws Exception {
        return work.call();
    }

    @Transactional(rollbackFor = Exception.class)
    public <T> T rollingBack(Callable<T> work) throws Exception {
        return work.call();
    }

    @EventListener
    public void on(Plain event) {
        event.work.run();
    }

    @TransactionalEventListener(phase = TransactionPhase.BEFORE_COMMIT)
    public void before(Event event) {
        event.beforeCommit.run();
    }

    @TransactionalEventListener
    public void after(Event event) {
        event.afterCommit.run();
    }
}
