package sendoff;

import static sendoff.Database.text;

import java.util.List;

/** Helpers for an application's tests. Use them while no relay is running. */
public final class Testing {
    private static final String TABLES = "outbox message_key inbox inbox_claim inbox_quarantine outbox_fanned_out outbox_delivery"
        + " outbox_outcome outbox_abort outbox_result outbox_activity barrier_result barrier_evidence barrier_member";

    private Testing() {}

    /** Lists the outbox's messages in send order. Under Spring it sees those of the current transaction too. */
    public static List<Message> sent(Sendoff sendoff) {
        String postgres = "key, headers, (extract(epoch FROM due_at) * 1000000)::bigint FROM sendoff.outbox";
        String mysql = "`key`, headers, due_at FROM sendoff_outbox";
        return sendoff.read(db -> db.query("SELECT id, source, topic, body, " + (db.isPostgres() ? postgres : mysql) + " ORDER BY seq",
            row -> new Message(text(row, 1), text(row, 2), text(row, 3), text(row, 5), Outbox.headers(Json.read(text(row, 6))),
                row.getBytes(4), row.getObject(7) == null ? null : Database.instant(row.getLong(7)))))
            .stream().filter(message -> !message.topic().startsWith("$sendoff.")).toList();
    }

    /** Deletes all messages, deliveries, outcomes, used ids, inbox rows and barriers. It commits as {@link Sendoff#handle} does. */
    public static void reset(Sendoff sendoff) {
        sendoff.transactions.atomically(() -> sendoff.write(db -> {
            String ownTables = db.isPostgres() ? " barrier" : " barrier_state barrier barrier_lock outbox_blocker";
            for (String table : (TABLES + ownTables).split(" ")) {
                db.update("DELETE FROM " + db.table(table));
            }
            return null;
        }));
    }
}
