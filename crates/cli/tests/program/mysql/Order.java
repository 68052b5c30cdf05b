import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;

/** Sends with a plain INSERT. Arguments: host, port, database, user and password. */
public class Order {
    static void send(Connection db, String id, boolean commit) throws SQLException {
        String sql = "INSERT INTO sendoff_outbox (id, source, topic, `key`, body) VALUES (?, ?, ?, ?, ?)";
        try (PreparedStatement insert = db.prepareStatement(sql)) {
            insert.setString(1, id);
            insert.setString(2, "shop");
            insert.setString(3, "orders.placed");
            insert.setString(4, "Zo\u00eb");
            insert.setString(5, "{\"item\":\"\ud83c\udfaa \\\"tent\\\"\"}");
            insert.executeUpdate();
        }
        if (commit) {
            db.commit();
        } else {
            db.rollback();
        }
    }

    public static void main(String[] args) throws SQLException {
        String url = "jdbc:mariadb://" + args[0] + ":" + args[1] + "/" + args[2];
        try (Connection db = DriverManager.getConnection(url, args[3], args[4])) {
            db.setAutoCommit(false);
            send(db, "first", true);
            send(db, "cancelled", false);
            send(db, "second", true);
            try {
                send(db, "first", true);
            } catch (SQLException error) {
                System.out.print(error.getErrorCode());
            }
        }
    }
}
