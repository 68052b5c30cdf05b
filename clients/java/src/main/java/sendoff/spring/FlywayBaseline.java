package sendoff.spring;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.flywaydb.core.Flyway;
import org.flywaydb.core.api.MigrationInfo;
import org.flywaydb.core.api.configuration.Configuration;
import org.springframework.beans.factory.config.BeanPostProcessor;

/** Lets Flyway start on a MySQL database that has only Sendoff's tables. It would refuse that as not empty. */
final class FlywayBaseline implements BeanPostProcessor {
    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (!(bean instanceof Flyway flyway)) return bean;
        Configuration settings = flyway.getConfiguration();
        if (!hasOnlyOurTables(settings) || Arrays.stream(flyway.info().all()).anyMatch(FlywayBaseline::wouldBeSkipped)) return bean;
        return Flyway.configure(settings.getClassLoader()).configuration(settings).baselineOnMigrate(true).baselineVersion("0").load();
    }

    private static boolean wouldBeSkipped(MigrationInfo migration) {
        return migration.getType().isBaseline() || migration.getVersion() != null && !migration.getVersion().isNewerThan("0");
    }

    private static boolean hasOnlyOurTables(Configuration settings) {
        if (settings.getDataSource() == null) return false;
        try (var connection = settings.getDataSource().getConnection()) {
            if (!connection.getMetaData().getDatabaseProductName().matches("MySQL|MariaDB")) return false;
            var schemas = new ArrayList<>(List.of(settings.getSchemas()));
            if (settings.getDefaultSchema() != null) schemas.add(settings.getDefaultSchema());
            if (schemas.isEmpty()) schemas.add(connection.getCatalog());
            var tables = new ArrayList<String>();
            for (String schema : schemas) {
                try (var rows = connection.getMetaData().getTables(schema, schema, "%", null)) {
                    while (rows.next()) tables.add(rows.getString("TABLE_NAME"));
                }
            }
            return tables.contains("sendoff_schema_version") && tables.stream().allMatch(table -> table.startsWith("sendoff_"));
        } catch (SQLException error) {
            return false; // Flyway retries or reports it.
        }
    }
}
