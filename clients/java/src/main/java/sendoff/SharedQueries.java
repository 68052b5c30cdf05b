package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Pattern;

/** The statements that all clients share on MySQL. PostgreSQL has them as functions. */
final class SharedQueries {
    private static final Pattern PLACEHOLDER = Pattern.compile(":([a-z_]+)");
    private static final Map<String, Statement> LOADED = new ConcurrentHashMap<>();

    /** A statement with positional parameters, and the name of each. */
    record Statement(String sql, List<String> names) {
        static Statement parse(String text) {
            List<String> names = PLACEHOLDER.matcher(text).results().map(found -> found.group(1)).toList();
            return new Statement(PLACEHOLDER.matcher(text).replaceAll("?"), names);
        }

        /** A missing value is bound as NULL. */
        Object[] bind(Map<String, String> values) {
            return names.stream().map(values::get).toArray();
        }
    }

    private SharedQueries() {}

    static Statement mysql(String name) {
        return LOADED.computeIfAbsent(name, SharedQueries::load);
    }

    /** Returns the named statement on MySQL. On PostgreSQL, it selects the call, in which each placeholder stands for text. */
    static Statement of(Database db, String name, String call) {
        if (!db.isPostgres()) return mysql(name);

        Statement parsed = Statement.parse(call);
        return new Statement("SELECT * FROM sendoff." + parsed.sql().replace("?", "?::text"), parsed.names());
    }

    static String asDigit(boolean isTrue) {
        return isTrue ? "1" : "0";
    }

    private static Statement load(String name) {
        String path = "/sendoff/queries/" + name + ".mysql.sql";

        try (var resource = SharedQueries.class.getResourceAsStream(path)) {
            Check.that(resource != null, "the class path lacks " + path + "; keep the resources of Sendoff's jar");
            return Statement.parse(new String(resource.readAllBytes(), UTF_8));
        } catch (IOException error) {
            throw new SendoffException("invalid", "cannot read " + path + " from Sendoff's jar (" + error + ")");
        }
    }
}
