package sendoff;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.stream.Stream;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.util.FileSystemUtils;

/** A database server on loopback that a test may restart. */
final class OwnServer implements AutoCloseable {
    final boolean isPostgres;
    /** Has no user. */
    final String url;
    final JdbcTemplate admin;
    private final Path folder = Files.createTempDirectory("sendoff-java");
    private final int port = Fixture.freePort();
    private Process process;

    OwnServer(String driver) throws Exception {
        isPostgres = driver.equals("postgresql");
        url = "jdbc:" + driver + "://127.0.0.1:" + port + (isPostgres ? "/postgres" : "/shop")
            + (driver.equals("mariadb") ? "?sslMode=disable" : "");
        admin = new JdbcTemplate(new DriverManagerDataSource(url, "root", ""));
        if (isPostgres && isRoot()) assertEquals(0, run("chown", "postgres", ".").waitFor());
        Process install = isPostgres ? postgres("initdb", "--username=root", "--encoding=UTF8", "--no-locale", "--no-sync")
            : mariadb("mariadb-install-db", "--auth-root-authentication-method=normal", "--skip-test-db");
        assertEquals(0, install.waitFor(), Files.readString(folder.resolve("log")));
        if (isPostgres) Files.writeString(folder.resolve("data/pg_hba.conf"), "host all root all trust\nhost all all all scram-sha-256\n");
        else Files.createDirectory(folder.resolve("data/shop"));
    }

    /** Writes a self-signed certificate for 127.0.0.1, and its key. */
    Path certificate(String name) throws Exception {
        assertEquals(0, run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=127.0.0.1",
            "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", name + ".key", "-out", name + ".crt").waitFor());
        Files.setOwner(folder.resolve(name + ".key"), Files.getOwner(folder));
        return folder.resolve(name + ".crt");
    }

    /** It offers TLS if it has a certificate called server. */
    void start() throws Exception {
        String tls = folder + "/server";
        boolean hasTls = Files.exists(Path.of(tls + ".crt"));
        process = isPostgres ? postgres("postgres", "-h127.0.0.1", "-p" + port, "--unix_socket_directories=", "--fsync=off",
                "--ssl_cert_file=" + tls + ".crt", "--ssl_key_file=" + tls + ".key", "--ssl=" + hasTls)
            : mariadb("mariadbd", "--bind-address=127.0.0.1", "--port=" + port, "--socket=" + folder.resolve("socket"),
                "--ssl-cert=" + tls + ".crt", "--ssl-key=" + tls + ".key", hasTls ? "--ssl" : "--skip-ssl");
        Fixture.await(() -> {
            try {
                return admin.queryForObject("SELECT 1", int.class) == 1;
            } catch (DataAccessException stillStarting) {
                return false;
            }
        });
    }

    /** Ends all sessions at once, as a crash does. */
    void stop() throws IOException {
        if (process == null || !process.isAlive()) return;
        if (isPostgres) postgres("pg_ctl", "stop", "--mode=immediate").onExit().join();
        process.destroyForcibly().onExit().join();
    }

    @Override
    public void close() throws IOException {
        stop();
        FileSystemUtils.deleteRecursively(folder);
    }

    private Process postgres(String program, String... arguments) throws IOException {
        String bin = System.getenv("SENDOFF_TEST_POSTGRES_BIN");
        if (bin == null) bin = Collections.max(List.of(new File("/usr/lib/postgresql").listFiles())) + "/bin";
        var command = new ArrayList<>(List.of(bin + "/" + program, "-D", "data"));
        // PostgreSQL refuses to run as root.
        if (isRoot()) command.addAll(0, List.of("setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"));
        return run(Stream.concat(command.stream(), Stream.of(arguments)).toArray(String[]::new));
    }

    private Process mariadb(String program, String... arguments) throws IOException {
        var command = Stream.of(program, "--no-defaults", "--user=" + System.getProperty("user.name"), "--datadir=" + folder + "/data",
            "--tmpdir=" + folder);
        return run(Stream.concat(command, Stream.of(arguments)).toArray(String[]::new));
    }

    private Process run(String... command) throws IOException {
        return new ProcessBuilder(command).directory(folder.toFile()).redirectErrorStream(true)
            .redirectOutput(ProcessBuilder.Redirect.appendTo(folder.resolve("log").toFile())).start();
    }

    private static boolean isRoot() {
        return System.getProperty("user.name").equals("root");
    }
}
