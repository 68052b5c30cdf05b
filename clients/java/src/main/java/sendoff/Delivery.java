package sendoff;

import static java.lang.System.Logger.Level.WARNING;
import static sendoff.Json.field;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Instant;
import java.util.Base64;
import java.util.Map;

/** One message, as a worker's handler gets it. Use it only on the handler's thread. */
public final class Delivery {
    private final Attempt owner;
    private final Object fields;
    private final Message message;
    private String result;

    /** The reason is usually {@code attempts}, {@code permanent} or {@code operator}. The error may be null. */
    public record GiveUp(String reason, String error, int attempts) {}

    Delivery(Attempt owner, Object fields) {
        this.owner = owner;
        this.fields = fields;
        message = new Message(field(fields, "id"), field(fields, "source"), field(fields, "topic"), field(fields, "key"),
            Outbox.headers(field(fields, "headers")), Base64.getDecoder().decode(Json.<String>field(fields, "body")), null);
    }

    public Message message() {
        return message;
    }

    /** The tick, or null if the subscriber is not a schedule. */
    public Tick tick() {
        if (!owner.subscriber.isSchedule()) return null;
        Object body = Json.read(message.text());
        return new Tick(Instant.parse(field(body, "at")), Instant.parse(field(body, "since")));
    }

    public String subscriber() {
        return field(owner.line, "subscriber");
    }

    /** When the message was sent or taken from a broker, by the database's clock. */
    public Instant sentAt() {
        return Database.instant(Json.number(fields, "sent_at_us"));
    }

    /** Counts from 1. */
    public int attempt() {
        return (int) Json.number(fields, "attempt");
    }

    /** Whether a failure quarantines the message. */
    public boolean isLastAttempt() {
        return field(fields, "last_attempt");
    }

    /** Why the message was quarantined. It is null except in {@link Subscriber#onGiveUp}. */
    public GiveUp giveUp() {
        Object why = field(fields, "give_up");
        return why == null ? null : new GiveUp(field(why, "reason"), field(why, "error"), (int) Json.number(why, "attempts"));
    }

    /** The connection of the handler's transaction. Do not commit, roll back or close it. */
    public Connection connection() {
        return owner.connection();
    }

    /** Sends and changes barriers in the handler's transaction. */
    public Sendoff sendoff() {
        return owner.sendoff;
    }

    /** For a handler without a transaction: runs one that also completes the delivery, so that its writes are applied once. */
    public void transaction(Worker.Step work) throws Exception {
        owner.complete(work);
    }

    /** The id of the message's batch, or null. */
    public String batch() {
        return message.headers().get(Batch.HEADER);
    }

    /**
     * Sets the message's result, which commits with this attempt.
     * {@link Sendoff#messageDetails} has it for as long as the outcome is kept, and so does a batch's member.
     *
     * <p>Text that is not JSON, or is larger than about 8 KiB, is logged and dropped. The message then has no result.
     */
    public void setResult(String json) {
        Check.that(!owner.isCommitted(), "set the result before the handler's transaction ends");
        if (giveUp() != null) return;

        try {
            Object checked = new Outcome(true, null, json).fields().get("result");
            result = checked == null ? "null" : Json.write(checked);
        } catch (SendoffException refusal) {
            // The handler may have done its work, so it must not fail over this.
            result = null;
            Sendoff.LOG.log(WARNING, "the result of " + subscriber() + " for " + message
                + " is not JSON, or is too large, so it is not stored");
        }
    }

    long seq() {
        return Json.number(fields, "seq");
    }

    boolean hasMemberResult() {
        return result != null && batch() != null;
    }

    /** Is null without a result. */
    String resultToKeep() {
        return result;
    }

    /** Stores the result for {@link Sendoff#messageDetails}, if there is one. It comes after {@link #checkClaim}. */
    void keepResult(Database db) throws SQLException {
        if (result == null) return;

        long claim = Json.number(fields, "claim");
        if (db.isPostgres()) {
            db.query("SELECT sendoff.delivery_keep_result(?, ?, ?::text)", row -> true, seq(), claim, result);
        } else {
            var keep = SharedQueries.mysql("keep-result");
            db.update(keep.sql(), keep.bind(Map.of("seq", String.valueOf(seq()), "claim", String.valueOf(claim), "result", result)));
        }
    }

    int storeMemberResult(Database db) throws SQLException {
        String row = " INTO " + db.table("barrier_result") + " VALUES (?, ?, ?, ?)";
        String sql = db.isPostgres() ? "INSERT" + row + " ON CONFLICT DO NOTHING" : "REPLACE" + row;
        return db.update(sql, batch(), message.id(), subscriber(), result);
    }

    /** Its lock makes a takeover wait, so it comes after the last handler. */
    void checkClaim(Database db) throws SQLException {
        String sql = db.isPostgres() ? "SELECT sendoff.delivery_check_claim(?, ?)"
            : "SELECT 1 FROM sendoff_outbox_delivery WHERE seq = ? AND claim = ? LOCK IN SHARE MODE";
        if (db.query(sql, row -> true, seq(), Json.number(fields, "claim")).isEmpty()) {
            throw new SendoffException("claim_lost", "the delivery was taken over or discarded");
        }
    }
}
