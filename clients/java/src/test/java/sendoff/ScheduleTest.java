package sendoff;

import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** Runs the suite on each database. */
@EnabledIfEnvironmentVariable(named = "SENDOFF_TEST_BINARY", matches = ".+", disabledReason = "needs the servers of ./test clients")
class ScheduleTest {
    @Nested
    class Postgres extends ScheduleSuite {
        Postgres() {
            super("POSTGRES", "postgresql", Manager.JDBC);
        }
    }

    @Nested
    @Tag("full")
    class MariaDbDriver extends ScheduleSuite {
        MariaDbDriver() {
            super("MYSQL", "mariadb", Manager.JPA);
        }
    }
}
