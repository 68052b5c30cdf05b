package sendoff;

import static java.lang.System.Logger.Level.WARNING;

import java.sql.SQLException;
import java.util.Optional;
import javax.sql.DataSource;

/** Finds the PostgreSQL role that a pool sets on its connections. */
final class PoolRole {
    private static final String OWNING_ROLE = """
        SELECT current_user::text
        WHERE current_user <> session_user AND pg_has_role(session_user, current_user, 'USAGE') AND coalesce(
            (SELECT tableowner = current_user FROM pg_tables WHERE schemaname = ?::text AND tablename = 'outbox'),
            (SELECT pg_has_role(nspowner, 'USAGE') FROM pg_namespace WHERE nspname = ?::text),
            has_database_privilege(current_database(), 'CREATE'))""";

    private PoolRole() {}

    /** Returns the role if it owns the tables or can create them. The relay's login must inherit its rights. */
    static Optional<String> ifOwner(Pool pool, String schema) {
        return pool.withPostgresInitSql().flatMap(dataSource -> read(dataSource, schema));
    }

    private static Optional<String> read(DataSource dataSource, String schema) {
        try (var connection = dataSource.getConnection()) {
            var db = new Database(new JdbcTransactions(connection), connection, schema, true);
            var roles = db.query(OWNING_ROLE, row -> row.getString(1), schema, schema);

            // Without auto-commit, the pool's rollback would also undo its SET ROLE.
            if (!connection.getAutoCommit()) connection.commit();
            return roles.stream().findFirst();
        } catch (SQLException | RuntimeException error) {
            // The pool's statement may need the tables that are about to be created.
            Sendoff.LOG.log(WARNING, "the pool's role could not be read, so the login migrates", error);
            return Optional.empty();
        }
    }
}
