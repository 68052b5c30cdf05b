package sendoff;

import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** Exits during a handler without stopping its worker. The message's id names the thread that calls exit. */
final class ExitingProgram {
    public static void main(String[] arguments) {
        var worker = new Worker(new DriverManagerDataSource(arguments[0]), "shop").binary(Fixture.BINARY);
        worker.subscribe(arguments[1], arguments[1], delivery -> {
            if (delivery.message().id().equals("handler")) System.exit(0);
            Threads.start("other", () -> System.exit(0)).join();
        });
        worker.start();
    }
}
