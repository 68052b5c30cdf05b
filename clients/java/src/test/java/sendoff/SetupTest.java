package sendoff;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static sendoff.VectorsTest.refused;

import com.mysql.cj.conf.ConnectionUrl;
import com.zaxxer.hikari.HikariDataSource;
import java.io.IOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.datasource.UserCredentialsDataSourceAdapter;

/** What a worker works out before it starts its relay. */
class SetupTest {
    @Test
    void thePoolsUrlHasItsLoginAndProperties() {
        try (var pool = new HikariDataSource()) {
            pool.setJdbcUrl("jdbc:postgresql://127.0.0.1/shop?a=b");
            pool.setUsername("app");
            pool.setPassword("p @&+é");
            pool.addDataSourceProperty("ssl", true);
            pool.setMaximumPoolSize(10);
            var wrapper = new LazyConnectionDataSourceProxy();
            wrapper.setTargetDataSource(pool);
            assertEquals(Optional.of("jdbc:postgresql://127.0.0.1/shop?a=b&user=app&password=p%20%40%26%2B%C3%A9&ssl=true"),
                Pool.of(wrapper).url());
            assertEquals(5, Pool.of(wrapper).concurrency(null));
            pool.setDataSource(new DriverManagerDataSource());
            assertEquals(Optional.empty(), Pool.of(pool).url());
        }
    }

    @Test
    void aWrapperShowsItsPoolUnlessItChangesTheLogin() {
        try (var pool = new HikariDataSource()) {
            pool.setJdbcUrl("jdbc:postgresql://127.0.0.1/shop");
            assertEquals(Optional.of(pool.getJdbcUrl()), Pool.of((DataSource) new ProxyFactory(pool).getProxy()).url());

            var otherLogin = new UserCredentialsDataSourceAdapter();
            otherLogin.setTargetDataSource(pool);
            assertEquals(Optional.empty(), Pool.of((DataSource) new ProxyFactory(otherLogin).getProxy()).url());
        }
    }

    @Test
    void theUrlHasTheDefaultTlsOfMariaDbsDriver() throws Exception {
        String url = "jdbc:mariadb://127.0.0.1/shop";
        boolean verifies = org.mariadb.jdbc.Configuration.parse(url).sslMode().name().equals("VERIFY_FULL");
        assertEquals(url + (verifies ? "?sslMode=verify-full" : ""), Pool.of(new DriverManagerDataSource(url)).url().orElseThrow());
    }

    @Test
    void theUrlHasThePasswordThatTheDriverWouldUse() throws Exception {
        String rest = "://127.0.0.1/shop?sslMode=DISABLED&password=a+b%40";
        var given = new Properties();
        given.setProperty("password", "property");
        var passwords = Map.of("postgresql", org.postgresql.Driver.parseURL("jdbc:postgresql" + rest, given).getProperty("password"),
            "mysql", ConnectionUrl.getConnectionUrlInstance("jdbc:mysql" + rest, given).getMainHost().getPassword(),
            "mariadb", org.mariadb.jdbc.Configuration.parse("jdbc:mariadb" + rest, given).password());
        passwords.forEach((driver, password) -> {
            for (String wrapper : List.of("jdbc:", "jdbc:aws-wrapper:", "jdbc:otel:p6spy:")) {
                String url = Pool.of(new DriverManagerDataSource(wrapper + driver + rest, null, "property")).url().orElseThrow();
                assertTrue(url.startsWith(wrapper + driver + "://127.0.0.1/shop?"), url);
                assertEquals(password, URI.create(url.substring(url.lastIndexOf('=') + 1)).getPath(), url);
            }
        });
    }

    @Test
    void aSubclassOfThePoolCanSupplyThePassword() {
        try (var pool = new HikariDataSource() {
            @Override
            public String getPassword() {
                return "token";
            }
        }) {
            pool.setJdbcUrl("jdbc:mysql:replication://127.0.0.1:1,127.0.0.1:2/shop");
            assertEquals(Optional.of(pool.getJdbcUrl() + "?password=token"), Pool.of(pool).url());
        }
    }

    @Test
    void platformsHaveMavensNames() {
        assertEquals("sendoff/bin/linux-x86_64/sendoff", Binary.resource("Linux", "amd64"));
        assertEquals("sendoff/bin/osx-aarch_64/sendoff", Binary.resource("Mac OS X", "aarch64"));
        refused("binary", () -> Binary.resource("Windows 11", "amd64"));
    }

    @Test
    void extractionKeepsOneCopyInAPrivateFolder(@TempDir Path folder) throws Exception {
        var older = Files.writeString(folder.resolve("older"), "1").toUri().toURL();
        var newer = Files.writeString(folder.resolve("newer"), "2").toUri().toURL();
        Path first = Binary.extract(older, folder);
        assertEquals(first, Binary.extract(older, folder));
        Files.setLastModifiedTime(first, FileTime.fromMillis(0));
        Files.writeString(first.resolveSibling("partial"), "left by a kill");
        Path second = Binary.extract(newer, folder);
        assertNotEquals(first, second);
        assertEquals("2", Files.readString(second));
        assertTrue(Files.isExecutable(second));
        try (var files = Files.list(second.getParent())) {
            assertEquals(Set.of(second, second.resolveSibling("lock")), Set.copyOf(files.toList()));
        }
        Files.setPosixFilePermissions(second.getParent(), PosixFilePermissions.fromString("rwxrwxrwx"));
        assertThrows(IOException.class, () -> Binary.extract(newer, folder));
    }

    @Test
    void anErrorHasFourFirstLinesAndItsDetailHasAll() {
        var innermost = new IOException("e");
        var error = new Error("a\nmore", new Error("b", new Error(null, new Error("d", innermost))));
        innermost.initCause(error);
        var described = Failure.describe(error);
        assertEquals("E: a; caused by E: b; caused by E; caused by E: d".replace("E", "java.lang.Error"), described.get("error"));
        assertTrue(described.get("detail").toString().matches("(?s).*more.*IOException: e.*"));
        assertTrue(described.get("stack").toString().startsWith("root cause java.io.IOException\nat sendoff.SetupTest."));
        assertTrue(Failure.describe(new IOException()).get("stack").toString().startsWith("at sendoff.SetupTest."));
    }
}
