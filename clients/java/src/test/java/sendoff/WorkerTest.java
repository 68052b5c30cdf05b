package sendoff;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;

import java.io.File;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Executors;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.TestFactory;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** Runs the worker's suites on each database, and the handler cases with each driver and transaction manager. */
@EnabledIfEnvironmentVariable(named = "SENDOFF_TEST_BINARY", matches = ".+", disabledReason = "needs the servers of ./test clients")
class WorkerTest {
    abstract static class Cases extends Fixture {
        Cases(String server, String driver, Manager manager) {
            super(server, driver, manager, "flyway");
        }

        @TestFactory
        List<DynamicTest> handlerCases() throws IOException {
            var threads = Executors.newFixedThreadPool(5);
            var tests = new ArrayList<DynamicTest>();
            for (var spec : VectorsTest.JSON.readTree(new File("../handler-cases.json")).get("cases")) {
                for (var access : List.of(HandlerCase.Access.PLAIN, HandlerCase.Access.valueOf(manager.name()))) {
                    var each = new WorkerCase(this, access, spec);
                    if (!each.applies()) continue;
                    var running = threads.submit(each::run);
                    String name = access + " " + spec.get("name").asText();
                    tests.add(DynamicTest.dynamicTest(name, () -> assertDoesNotThrow(() -> running.get(), name)));
                }
            }
            threads.shutdown();
            return tests;
        }
    }

    @Nested
    class PostgresCases extends Cases {
        PostgresCases() {
            super("POSTGRES", "postgresql", Manager.JPA);
        }
    }

    @Nested
    @Tag("full")
    class PgBouncerCases extends Cases {
        PgBouncerCases() {
            super("PGBOUNCER", "postgresql", Manager.JDBC);
        }
    }

    @Nested
    @Tag("full")
    class MariaDbDriverCases extends Cases {
        MariaDbDriverCases() {
            super("MYSQL", "mariadb", Manager.JPA);
        }
    }

    @Nested
    @Tag("full")
    class MySqlDriverCases extends Cases {
        MySqlDriverCases() {
            super("MYSQL", "mysql", Manager.JDBC);
        }
    }

    @Nested
    class PostgresWorker extends WorkerSuite {
        PostgresWorker() {
            super("POSTGRES", "postgresql", Manager.JDBC);
        }
    }

    @Nested
    @Tag("full")
    class MySqlWorker extends WorkerSuite {
        MySqlWorker() {
            super("MYSQL", "mysql", Manager.JDBC);
        }
    }

    @Nested
    class PostgresListeners extends ListenerSuite {
        PostgresListeners() {
            super("POSTGRES", "postgresql", Manager.JPA, "flyway");
        }
    }

    @Nested
    @Tag("full")
    class MariaDbListeners extends ListenerSuite {
        MariaDbListeners() {
            super("MYSQL", "mariadb", Manager.JDBC, "liquibase");
        }
    }
}
