package sendoff;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.mysql.cj.conf.ConnectionUrl;
import com.mysql.cj.conf.PropertyKey;
import com.mysql.cj.jdbc.JdbcPropertySetImpl;
import java.io.IOException;
import java.sql.SQLException;
import java.util.Map;
import java.util.Properties;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;
import org.mariadb.jdbc.Configuration;
import org.postgresql.Driver;
import org.postgresql.jdbc.SslMode;

/** Checks the TLS vectors, which the binary follows, against the drivers' own parsers. */
class JdbcTlsTest {
    private static final Map<String, String> MODES = Map.of("DISABLE", "disable", "DISABLED", "disable", "PREFERRED", "prefer",
        "TRUST", "require", "REQUIRED", "require",
        "VERIFY_CA", "verify-ca", "VERIFY_FULL", "verify-full", "VERIFY_IDENTITY", "verify-full");

    @TestFactory
    Stream<DynamicTest> theDriverAndTheRelaysUrlHaveTheVectorsMode() throws IOException {
        return VectorsTest.each("jdbc_tls", vector -> {
            String url = "jdbc:" + vector.get("driver").asText() + "://127.0.0.1/shop?" + vector.get("query").asText();
            assertEquals(vector.get("mode").asText(), modeOf(url), url);

            String forRelay = new JdbcUrl(url).forRelay(Map.of());
            assertEquals(vector.get("mode").asText(), modeOf(forRelay), forRelay);
            assertTrue(forRelay.startsWith(url), forRelay);
        });
    }

    private static String modeOf(String url) throws SQLException {
        if (url.startsWith("jdbc:postgresql:")) return SslMode.of(Driver.parseURL(url, null)).value;
        if (url.startsWith("jdbc:mariadb:")) return MODES.get(Configuration.parse(url).sslMode().name());

        var settings = new JdbcPropertySetImpl();
        settings.initializeProperties(ConnectionUrl.getConnectionUrlInstance(url, new Properties()).getMainHost().exposeAsProperties());
        return MODES.get(settings.getEnumProperty(PropertyKey.sslMode).getValue().name());
    }
}
