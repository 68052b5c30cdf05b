package sendoff;

import com.zaxxer.hikari.HikariDataSource;
import java.io.IOException;
import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;

/** An application without Spring, whose handler waits for a line of input. The manual quotes it. */
final class PlainProgram {
    public static void main(String[] arguments) {
        var pool = new HikariDataSource();
        pool.setJdbcUrl(arguments[0]);
        run(pool);
        System.out.println("started");
    }

    private static void run(DataSource dataSource) {
        var worker = new Worker(dataSource, "shop");
        worker.subscribe("billing", "orders.>", delivery -> bill(delivery.connection(), delivery.message())).attemptsMax(12);
        worker.start();
        Runtime.getRuntime().addShutdownHook(new Thread(worker::close));
    }

    private static void bill(Connection connection, Message message) throws SQLException, IOException {
        try (var statement = connection.prepareStatement("INSERT INTO invoices VALUES (?, 0)")) {
            statement.setString(1, message.topic());
            statement.executeUpdate();
        }
        System.out.println("handling");
        if (System.in.read() < 0) throw new IllegalStateException("the test has ended");
    }
}
