import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.concurrent.Executors;
import sendoff.SendoffException;
import sendoff.Webhooks;

/** The command line and the webhook endpoint. */
final class Main {
    public static void main(String[] arguments) throws IOException, SQLException {
        if (arguments.length >= 2 && arguments[0].equals("send")) {
            try (var db = connect()) {
                new Uploads(db).send(arguments[1], Arrays.asList(arguments).subList(2, arguments.length));
            }
        } else if (arguments.length == 2 && arguments[0].equals("serve")) {
            serve(Integer.parseInt(arguments[1]));
        } else {
            System.err.println("usage: Main send UPLOAD DOCUMENT... | serve PORT");
            System.exit(1);
        }
    }

    /** A service would use its connection pool. */
    private static Connection connect() throws SQLException {
        return DriverManager.getConnection(System.getenv("JDBC_URL"));
    }

    private static void serve(int port) throws IOException {
        var webhooks = new Webhooks(System.getenv("WEBHOOK_SECRET"));
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 0);
        server.createContext("/", exchange -> {
            try (exchange) {
                exchange.sendResponseHeaders(receive(webhooks, exchange), -1);
            }
        });
        server.setExecutor(Executors.newFixedThreadPool(8));
        server.start();
    }

    private static int receive(Webhooks webhooks, HttpExchange request) throws IOException {
        try {
            return webhooks.receive(request.getRequestHeaders(), request.getRequestBody(), message -> {
                try (var db = connect()) {
                    new Uploads(db).handle(message);
                }
            });
        } catch (SQLException | SendoffException error) {
            System.err.println(error.getMessage());
            return 500;
        }
    }
}
