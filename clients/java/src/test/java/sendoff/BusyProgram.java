package sendoff;

import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** Writes an invoice for each message, until a signal stops it. */
final class BusyProgram {
    public static void main(String[] arguments) {
        var worker = new Worker(new DriverManagerDataSource(arguments[0]), "shop").binary(Fixture.BINARY);
        worker.subscribe(arguments[1], arguments[1], delivery -> {
            try (var statement = delivery.connection().createStatement()) {
                statement.executeUpdate("INSERT INTO invoices VALUES ('t', 0)");
            }
        });

        Runtime.getRuntime().addShutdownHook(new Thread(worker::close));
        worker.start();
    }
}
