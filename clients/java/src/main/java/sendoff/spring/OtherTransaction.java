package sendoff.spring;

import jakarta.persistence.EntityManager;
import java.sql.Connection;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import javax.sql.DataSource;
import org.springframework.jdbc.core.ConnectionCallback;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.orm.jpa.EntityManagerFactoryInfo;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;
import sendoff.SendoffException;

/**
 * A transaction on another data source that surrounds a handler. It commits after the inbox row,
 * so its rollback would lose the handler's writes for good. The handler may only read in it.
 */
final class OtherTransaction {
    private static final boolean HAS_JPA = ClassUtils.isPresent("org.springframework.orm.jpa.EntityManagerHolder", null);
    private static final String MYSQL_WRITES = "SHOW SESSION STATUS WHERE Variable_name REGEXP '^Com_(insert|update|delete|replace|load)'";
    private static final Map<String, String> WRITE_COUNTERS = Map.of("MySQL", MYSQL_WRITES, "MariaDB", MYSQL_WRITES,
        "PostgreSQL", "SELECT coalesce(sum(n_tup_ins + n_tup_upd + n_tup_del), 0) FROM pg_stat_xact_user_tables");
    private final JdbcTemplate jdbc;
    private final ConnectionHolder holder;
    private final List<?> writesBefore;

    private OtherTransaction(DataSource dataSource, ConnectionHolder holder) {
        jdbc = new JdbcTemplate(dataSource);
        this.holder = holder;
        writesBefore = countWrites();
    }

    static List<OtherTransaction> findAll(ConnectionHolder own) {
        var found = new ArrayList<OtherTransaction>();
        new HashMap<>(TransactionSynchronizationManager.getResourceMap()).forEach((key, resource) -> {
            // A transaction-aware proxy is another data source with the same connection.
            if (resource != own && key instanceof DataSource dataSource && resource instanceof ConnectionHolder other
                    && other.getConnectionHandle() != null && target(other) != target(own)) {
                found.add(new OtherTransaction(dataSource, other));
            }
        });
        return found;
    }

    void requireNoWrites() {
        if (countWrites().equals(writesBefore)) return;
        // Otherwise a caller that catches the error would commit the writes at every redelivery.
        holder.setRollbackOnly();
        if (HAS_JPA) Jpa.entityManagers(jdbc.getDataSource()).forEach(entities -> entities.getTransaction().setRollbackOnly());
        throw new SendoffException("no_transaction", "the handler wrote in a transaction of another data source,"
            + " which cannot commit with the inbox; create a Sendoff for that transaction's manager");
    }

    /** It asks the database, which sees the writes of every library. */
    private List<?> countWrites() {
        String product = jdbc.execute((ConnectionCallback<String>) connection ->
            connection.getAutoCommit() || connection.isReadOnly() ? null : connection.getMetaData().getDatabaseProductName());
        if (product == null) return List.of();
        if (!WRITE_COUNTERS.containsKey(product)) {
            throw new SendoffException("no_transaction", "the handler would run inside a transaction on " + product
                + ", whose rollback would lose its writes there; make that transaction read-only, or begin it inside the handler");
        }
        if (HAS_JPA) Jpa.entityManagers(jdbc.getDataSource()).forEach(EntityManager::flush);
        return jdbc.queryForList(WRITE_COUNTERS.get(product));
    }

    private static Connection target(ConnectionHolder holder) {
        return DataSourceUtils.getTargetConnection(holder.getConnection());
    }

    /** A class of its own, because JPA is optional. */
    private static final class Jpa {
        static List<EntityManager> entityManagers(DataSource dataSource) {
            return TransactionSynchronizationManager.getResourceMap().entrySet().stream()
                .filter(bound -> bound.getKey() instanceof EntityManagerFactoryInfo factory && factory.getDataSource() == dataSource)
                .map(bound -> ((EntityManagerHolder) bound.getValue()).getEntityManager())
                .filter(entities -> entities.getTransaction().isActive()).toList();
        }
    }
}
