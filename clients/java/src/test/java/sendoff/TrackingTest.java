package sendoff;

import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** Runs the suite with each driver. */
@EnabledIfEnvironmentVariable(named = "SENDOFF_TEST_BINARY", matches = ".+", disabledReason = "needs the servers of ./test clients")
class TrackingTest {
    @Nested
    class Postgres extends TrackingSuite {
        Postgres() {
            super("POSTGRES", "postgresql", Manager.JDBC);
        }
    }

    @Nested
    @Tag("full")
    class MariaDbDriver extends TrackingSuite {
        MariaDbDriver() {
            super("MYSQL", "mariadb", Manager.JPA);
        }
    }

    @Nested
    @Tag("full")
    class MySqlDriver extends TrackingSuite {
        MySqlDriver() {
            super("MYSQL", "mysql", Manager.JDBC);
        }
    }
}
