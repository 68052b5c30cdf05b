package shop;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;
import sendoff.Delivery;
import sendoff.Sendoff;
import sendoff.SendoffException;
import sendoff.Tick;
import sendoff.spring.SendoffListener;
import sendoff.spring.SendoffSchedule;

/**
 * Takes orders, bills each one once, mails its receipt and reports the revenue.
 * `clients/java/test shop` runs it through a database restart and a kill.
 */
@SpringBootApplication
@RestController
public class ShopApplication {
    private final JdbcTemplate jdbc;
    private final Sendoff sendoff;

    public record Order(long id, String customer, int cents) {}

    ShopApplication(JdbcTemplate jdbc, Sendoff sendoff) {
        this.jdbc = jdbc;
        this.sendoff = sendoff;
    }

    public static void main(String[] arguments) {
        SpringApplication.run(ShopApplication.class, arguments);
    }

    @PostMapping("/orders")
    @Transactional
    public void place(@RequestBody Order order) {
        jdbc.update("INSERT INTO orders VALUES (?, ?, ?)", order.id(), order.customer(), order.cents());
        sendoff.sendJson("orders.placed", order.id(), order);
    }

    @SendoffListener(name = "billing", topics = "orders.placed", onGiveUp = "decline")
    public void bill(Order order) {
        if (order.cents() <= 0) throw SendoffException.reject("the amount is not positive");
        jdbc.update("INSERT INTO invoices VALUES (?, ?)", order.id(), order.cents());
        jdbc.update("UPDATE revenue SET cents = cents + ?", order.cents());
        sendoff.sendJson("orders.billed", order.customer(), order);
    }

    public void decline(Delivery delivery) {
        jdbc.update("INSERT INTO declined VALUES (?)", Long.parseLong(delivery.message().key()));
    }

    @SendoffListener(name = "email", topics = "orders.billed", transaction = false)
    public void mail(Order order, Delivery delivery) throws Exception {
        // A crash can repeat this call, so give a real mailer the message's id as an idempotency key.
        System.out.println("mailed the receipt of order " + order.id());
        delivery.transaction(() -> jdbc.update("INSERT INTO receipts VALUES (?)", order.id()));
    }

    @SendoffSchedule(name = "report", every = "${shop.report-every:1m}")
    public void report(Tick tick) {
        long cents = jdbc.queryForObject("SELECT cents FROM revenue", long.class);
        jdbc.update("INSERT INTO reports VALUES (?, ?, ?)", tick.since().toEpochMilli(), tick.at().toEpochMilli(), cents);
    }
}
