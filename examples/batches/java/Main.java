import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.Headers;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Instant;
import java.util.Arrays;
import java.util.Base64;
import java.util.Objects;
import java.util.concurrent.Executors;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

/** The command line and the webhook endpoint. */
final class Main {
    private static final int BODY_BYTES_MAX = 1 << 20;

    public static void main(String[] arguments) throws IOException, SQLException {
        if (arguments.length >= 2 && arguments[0].equals("send")) {
            try (var db = connect()) {
                Batches.send(db, arguments[1], Arrays.copyOfRange(arguments, 2, arguments.length));
            }
        } else if (arguments.length == 2 && arguments[0].equals("serve")) {
            serve(Integer.parseInt(arguments[1]));
        } else {
            System.err.println("usage: Main send BATCH DOCUMENT... | serve PORT");
            System.exit(1);
        }
    }

    /** A service would use its connection pool. */
    private static Connection connect() throws SQLException {
        return DriverManager.getConnection(System.getenv("JDBC_URL"));
    }

    private static void serve(int port) throws IOException {
        String secret = Objects.requireNonNull(System.getenv("WEBHOOK_SECRET"), "set WEBHOOK_SECRET to the relay's secret");
        var key = new SecretKeySpec(Base64.getDecoder().decode(secret.replaceFirst("^whsec_", "")), "HmacSHA256");
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
        server.createContext("/", exchange -> {
            try (exchange) {
                exchange.sendResponseHeaders(receive(key, exchange), -1);
            }
        });
        server.setExecutor(Executors.newFixedThreadPool(8));
        server.start();
    }

    private static int receive(SecretKeySpec key, HttpExchange request) throws IOException {
        Headers headers = request.getRequestHeaders();
        byte[] body = request.getRequestBody().readNBytes(BODY_BYTES_MAX + 1);
        if (body.length > BODY_BYTES_MAX) {
            return 413;
        }
        if (!isGenuine(key, headers, body)) {
            return 401;
        }
        String id = header(headers, "webhook-id");
        try (var db = connect()) {
            Batches.handle(db, id, header(headers, "sendoff-topic"), new String(body, UTF_8));
            return 204;
        } catch (SQLException error) {
            System.err.println(id + ": " + error.getMessage());
            return Batches.isPermanent(error) ? 422 : 500;
        }
    }

    /** Verifies a Standard Webhooks signature that is at most five minutes old. */
    private static boolean isGenuine(SecretKeySpec key, Headers headers, byte[] body) {
        String timestamp = header(headers, "webhook-timestamp");
        if (!timestamp.matches("[0-9]{1,18}") || Math.abs(Instant.now().getEpochSecond() - Long.parseLong(timestamp)) > 300) {
            return false;
        }
        try {
            var mac = Mac.getInstance(key.getAlgorithm());
            mac.init(key);
            mac.update((header(headers, "webhook-id") + "." + timestamp + ".").getBytes(UTF_8));
            byte[] expected = ("v1," + Base64.getEncoder().encodeToString(mac.doFinal(body))).getBytes(UTF_8);
            return Arrays.stream(header(headers, "webhook-signature").split(" "))
                .anyMatch(signature -> MessageDigest.isEqual(expected, signature.getBytes(UTF_8)));
        } catch (GeneralSecurityException error) {
            throw new IllegalStateException("every JDK supports HmacSHA256", error);
        }
    }

    private static String header(Headers headers, String name) {
        return Objects.toString(headers.getFirst(name), "");
    }
}
