package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLEncoder;
import java.sql.DriverManager;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.regex.Pattern;

/** A JDBC URL, which may have a wrapper's scheme before the driver's. */
final class JdbcUrl {
    private static final Pattern DRIVER = Pattern.compile("(?:[\\w-]+:)*?(postgresql|mysql|mariadb)[:+]");
    private static final Pattern SERVER = Pattern.compile("[\\w:+-]+//(?:([\\w.-]+)|\\[([\\w:.]+)])(?::(\\d{1,5}))?/[^@?]*(?:\\?|$)");
    private static final Pattern LAST_OPTIONS = Pattern.compile("(?s).*[?&]options=[^&]*");
    private final String text;
    private final String driver;

    JdbcUrl(String text) {
        this.text = text;
        var scheme = DRIVER.matcher(text);
        driver = scheme.lookingAt() ? scheme.group(1) : "";
    }

    /** Empty for an unknown driver. */
    Optional<Boolean> isPostgres() {
        return driver.isEmpty() ? Optional.empty() : Optional.of(driver.equals("postgresql"));
    }

    /** Empty unless the URL names exactly one server. */
    Map<String, Object> serverAttributes() {
        var server = SERVER.matcher(text);
        if (driver.isEmpty() || !server.lookingAt()) return Map.of();
        long defaultPort = driver.equals("postgresql") ? 5432 : 3306;
        return Map.of("server.address", Objects.requireNonNullElse(server.group(1), server.group(2)),
            "server.port", server.group(3) == null ? defaultPort : Long.parseLong(server.group(3)));
    }

    /** Returns a URL that means to the relay what this URL and these properties mean to the driver. */
    String forRelay(Map<Object, Object> properties) {
        int address = Math.max(0, text.indexOf("//"));
        // MariaDB's driver decodes nothing. The other drivers decode a plus sign as a space.
        var url = new StringBuilder(driver.equals("mariadb") ? text.replace("%", "%25").replace("+", "%2B")
            : text.substring(0, address) + text.substring(address).replace("+", "%20"));
        properties.forEach((name, value) -> {
            // Only MySQL's driver lets a property override the URL.
            boolean isOverridden = !driver.equals("mysql") && (text.contains("?" + name + "=") || text.contains("&" + name + "="));
            if (value != null && !value.equals("") && !isOverridden) append(url, name, value);
        });
        if (verifiesByDefault() && !url.toString().matches("(?is).*[?&](sslMode|useSsl)=.*")) append(url, "sslMode", "verify-full");
        return url.toString();
    }

    /** Adds a PostgreSQL role to a result of {@link #forRelay}, and keeps its other options. */
    static String withRole(String relayUrl, String role) {
        String option = "-c role=" + role.replace("\\", "\\\\").replace(" ", "\\ ");
        var url = new StringBuilder(relayUrl);

        var options = LAST_OPTIONS.matcher(relayUrl);
        if (options.lookingAt()) url.insert(options.end(), encode(" " + option));
        else append(url, "options", option);
        return url.toString();
    }

    /** The relay cannot tell the driver's version from the URL. */
    private boolean verifiesByDefault() {
        return driver.equals("mariadb")
            && DriverManager.drivers().anyMatch(one -> one.getClass().getName().startsWith("org.mariadb.") && one.getMajorVersion() >= 4);
    }

    private static void append(StringBuilder url, Object name, Object value) {
        url.append(url.indexOf("?") < 0 ? '?' : '&').append(encode(name)).append('=').append(encode(value));
    }

    private static String encode(Object value) {
        return URLEncoder.encode(value.toString(), UTF_8).replace("+", "%20");
    }
}
