package sendoff;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.StringReader;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** Compares the binary with each driver, on a server without TLS and then with it. */
@Tag("full")
@EnabledIfEnvironmentVariable(named = "SENDOFF_TEST_BINARY", matches = ".+", disabledReason = "needs the binary of ./test full clients")
class TlsTest {
    private static final Map<String, List<String>> SETTINGS = Map.of(
        "postgresql", List.of("sslmode=prefer", "sslmode=require", "ssl=true", "ssl=true&sslrootcert=OWN",
            "sslmode=verify-ca&sslrootcert=OWN", "sslmode=verify-ca&sslrootcert=OTHER", "sslmode=verify-full&sslrootcert=OWN",
            "ssl=true&sslmode=require", "ssl=true&sslmode=verify-ca&sslrootcert=OWN", "sslmode=require&sslrootcert=OTHER",
            "sslmode=require&sslfactory=org.postgresql.ssl.NonValidatingFactory",
            "sslmode=require&sslfactory=org.postgresql.ssl.DefaultJavaSSLFactory"),
        "mysql", List.of("sslMode=PREFERRED", "sslMode=REQUIRED", "sslMode=VERIFY_CA", "sslMode=VERIFY_IDENTITY", "useSSL=false",
            "requireSSL=true", "useSSL=true&verifyServerCertificate=true", "sslMode=REQUIRED&tlsVersions=TLSv1.3",
            "sslMode=REQUIRED&verifyServerCertificate=true", "useSSL=false&requireSSL=true"),
        "mariadb", List.of("sslMode=trust", "sslMode=verify-full", "sslMode=verify-ca&serverSslCert=OWN",
            "sslMode=verify-ca&serverSslCert=OTHER", "sslMode=verify-full&serverSslCert=OWN", "useSsl=true&serverSslCert=OWN",
            "useSSL=true&trustServerCertificate=true", "useSsl=true&trustServerCertificate=false", "trustServerCertificate=true",
            "useSsl=true", "sslMode=trust&serverSslCert=OTHER", "useSsl=true&disableSslHostnameVerification=true&serverSslCert=OWN"));
    private final List<String> differences = new ArrayList<>();
    private int connections;

    @ParameterizedTest
    @ValueSource(strings = {"postgresql", "mysql", "mariadb"})
    void theBinaryConnectsExactlyWhereTheDriverDoes(String driver) throws Exception {
        try (var server = new OwnServer(driver)) {
            String url = server.url.split("\\?")[0] + "?user=root&retriesAllDown=2";
            String other = server.certificate("other").toString();
            server.start();
            for (String row : SETTINGS.get(driver)) compare(url + "&" + row.replaceAll("OWN|OTHER", other), "");

            server.stop();
            String own = server.certificate("server").toString();
            server.start();
            for (String row : SETTINGS.get(driver)) {
                String settings = row.replace("OWN", own).replace("OTHER", other);
                compare(url + "&" + settings, "");
                compare(url.replaceFirst("//([^/]+)", "//$1,$1"), settings);
                compare(url.replace("127.0.0.1", "localhost"), settings); // The certificate lacks this name.
            }
        }
        assertEquals(List.of(), differences);
        assertTrue(connections > SETTINGS.get(driver).size());
    }

    private void compare(String url, String settings) throws Exception {
        var properties = new Properties();
        properties.load(new StringReader(settings.replace('&', '\n')));
        var pool = new DriverManagerDataSource(url, properties);

        String driver = errorOf(() -> pool.getConnection().close());
        String binary = errorOf(() -> new Worker(pool, "shop").binary(Fixture.BINARY).migrate());
        if (driver == null) connections++;
        if ((driver == null) != (binary == null)) differences.add(url + " " + settings + ": driver " + driver + ", binary " + binary);
    }

    private static String errorOf(Worker.Step connect) throws Exception {
        try {
            connect.run();
            return null;
        } catch (SQLException | SendoffException error) {
            return error.toString();
        }
    }
}
