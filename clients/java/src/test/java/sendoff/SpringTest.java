package sendoff;

import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** Runs the suite with each transaction manager and each migration tool on each database. */
@EnabledIfEnvironmentVariable(named = "SENDOFF_TEST_BINARY", matches = ".+", disabledReason = "needs the servers of ./test clients")
class SpringTest {
    @Nested
    @Tag("full")
    class Postgres extends Suite {
        Postgres() {
            super("POSTGRES", "postgresql", Manager.JPA, "flyway");
        }
    }

    @Nested
    @Tag("full")
    class PgBouncer extends Suite {
        PgBouncer() {
            super("PGBOUNCER", "postgresql", Manager.JDBC, "liquibase");
        }
    }

    @Nested
    class MariaDbDriver extends Suite {
        MariaDbDriver() {
            super("MYSQL", "mariadb", Manager.JPA, "flyway");
        }
    }

    @Nested
    @Tag("full")
    class MySqlDriver extends Suite {
        MySqlDriver() {
            super("MYSQL", "mysql", Manager.JDBC, "liquibase");
        }
    }
}
