import org.flywaydb.core.Flyway;

/** Runs the files in db/migration with Flyway's default settings, as Spring Boot does. */
final class Migrate {
    private Migrate() {}

    public static void main(String[] arguments) {
        Flyway.configure()
                .dataSource(System.getenv("JDBC_URL"), System.getenv("DB_USER"), System.getenv("DB_PASSWORD"))
                .locations("filesystem:db/migration")
                .load()
                .migrate();
    }
}
