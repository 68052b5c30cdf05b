package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLEncoder;
import java.sql.DriverManager;
import java.util.LinkedHashMap;
import java.util.Optional;
import java.util.Properties;
import java.util.stream.Stream;
import javax.sql.DataSource;

/** Reads a data source's settings. It uses reflection, because no pool is a dependency. */
record Pool(Object source) {
    private static final int WRAPPERS_MAX = 8;

    /** Looks behind Spring's wrappers and proxies, but not one that logs in as someone else. */
    static Pool of(DataSource dataSource) {
        var pool = new Pool(dataSource);
        for (int depth = 0; depth < WRAPPERS_MAX && !pool.is("UserCredentialsDataSourceAdapter"); depth++) {
            Object inner = pool.get("getTargetDataSource");
            if (inner == null) break;
            pool = new Pool(inner);
        }
        return pool;
    }

    int concurrency(Integer given) {
        int size = Stream.of("getMaximumPoolSize", "getMaxPoolSize", "getMaxTotal", "getMaxActive").map(this::get)
            .mapToInt(value -> value instanceof Integer number ? number : 0).max().orElse(0);
        if (given == null) return size <= 0 ? 4 : Math.max(1, Math.min(8, size / 2));
        Check.that(given <= 1 || size <= 0 || given < size, "the worker's concurrency must be below the pool's size, " + size);
        return given;
    }

    /** Only for the classes that show all of the driver's properties. With any other, the relay's TLS could be weaker. */
    Optional<String> url() {
        if (is("HikariConfig") && get("getDataSource") == null) return url("getJdbcUrl", "getUsername", get("getDataSourceProperties"));
        if (is("AbstractDriverBasedDataSource")) return url("getUrl", "getUsername", get("getConnectionProperties"));
        return is("PGSimpleDataSource") ? url("getUrl", "getUser", null) : Optional.empty();
    }

    private Optional<String> url(String urlGetter, String userGetter, Object properties) {
        if (!(get(urlGetter) instanceof String base)) return Optional.empty();
        var parameters = new LinkedHashMap<Object, Object>();
        parameters.put("user", get(userGetter));
        parameters.put("password", get("getPassword"));
        if (properties instanceof Properties given) {
            for (String name : given.stringPropertyNames()) parameters.put(name, given.getProperty(name)); // With its defaults.
            parameters.putAll(given);
        }
        var url = new StringBuilder(base);
        parameters.forEach((name, value) -> {
            if (value == null || value.equals("")) return;
            url.append(url.indexOf("?") < 0 ? '?' : '&').append(encode(name)).append('=').append(encode(value));
        });
        if (verifiesByDefault(base) && !url.toString().matches("(?is).*[?&](sslMode|useSsl)=.*")) {
            url.append(url.indexOf("?") < 0 ? '?' : '&').append("sslMode=verify-full");
        }
        return Optional.of(url.toString());
    }

    /** The relay cannot tell the driver's version from the URL. */
    private static boolean verifiesByDefault(String url) {
        return url.startsWith("jdbc:mariadb:")
            && DriverManager.drivers().anyMatch(one -> one.getClass().getName().startsWith("org.mariadb.") && one.getMajorVersion() >= 4);
    }

    private static String encode(Object value) {
        return URLEncoder.encode(value.toString(), UTF_8).replace("+", "%20");
    }

    private boolean is(String simpleName) {
        return Stream.<Class<?>>iterate(source.getClass(), type -> type != null, Class::getSuperclass)
            .anyMatch(type -> type.getSimpleName().equals(simpleName));
    }

    private Object get(String getter) {
        try {
            return source.getClass().getMethod(getter).invoke(source);
        } catch (ReflectiveOperationException error) {
            return null;
        }
    }
}
