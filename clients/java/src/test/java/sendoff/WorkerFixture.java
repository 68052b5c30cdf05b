package sendoff;

import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;

/** Gives each test an empty outbox without subscribers, and a worker that has not started. */
abstract class WorkerFixture extends Fixture {
    Worker worker;

    WorkerFixture(String server, String driver, Manager manager) {
        super(server, driver, manager, "flyway");
    }

    @BeforeEach
    void prepare() {
        Testing.reset(sendoff);
        jdbc.update("DELETE FROM " + outbox + "_subscriber");

        // Without subscribers, a worker would take the count of published messages for a sign of a relay.
        jdbc.update("UPDATE " + outbox.replaceFirst("outbox$", "tally") + " SET published = 0");
        if (isPostgres) jdbc.update("UPDATE " + outbox.replaceFirst("outbox$", "total") + " SET published = 0");

        worker = newWorker();
    }

    @AfterEach
    void finish() {
        worker.close();
    }

    Worker newWorker() {
        return new Worker(sendoff).binary(BINARY);
    }
}
