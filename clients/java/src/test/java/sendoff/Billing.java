package sendoff;

import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Component;
import sendoff.Shop.OrderPlaced;
import sendoff.spring.SendoffListener;

/** The listener that the manual quotes. */
@Component
class Billing {
    private final JdbcTemplate jdbc;

    Billing(JdbcTemplate jdbc) {
        this.jdbc = jdbc;
    }

    @SendoffListener(name = "billing", topics = "orders.placed")
    public void bill(OrderPlaced order) {
        jdbc.update("INSERT INTO invoices VALUES (?, ?)", order.item(), order.id());
    }
}
