package sendoff;

import static java.util.stream.Collectors.joining;
import static sendoff.Database.text;

import java.sql.SQLException;
import java.util.Collection;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;

/**
 * PostgreSQL applies a change at once, and a refusal is thrown. On MySQL the relay applies it later, so there is no reply.
 *
 * <p>On MySQL, a change therefore returns an empty {@code Optional}. So does a late {@code ack} in a worker's handler.
 */
public final class Barrier {
    private static final String MYSQL_LATEST = " WHERE b.no = (SELECT MAX(no) FROM sendoff_barrier WHERE tenant = '' AND id = ?)";
    private final Sendoff sendoff;
    private final String id;

    /** A duplicate is a barrier that already existed, or a member that already had an outcome. */
    public record Reply(boolean duplicate, boolean complete) {}

    /** The state is a stage such as {@code open}. The state value is the JSON of {@link Plan#state}. */
    public record Status(String state, String reason, String stateValue) {}

    /** The status is {@code ok}, {@code failed}, {@code pending} or {@code missing}. The result is JSON. */
    public record Result(String member, String status, String error, String result) {}

    Barrier(Sendoff sendoff, String id) {
        this.sendoff = sendoff;
        this.id = id;
    }

    /** A repeat changes nothing. The call is always strict, so a repeat is refused if its members or options differ. */
    public Optional<Reply> create(Collection<?> members, Plan plan) {
        return change("create", creation(members, plan));
    }

    /** Creates the barrier with a member for each message, and sends them. Workers resolve the members. Returns their ids. */
    public List<String> fanOut(Collection<Message> messages, Plan plan) {
        return new Batch(sendoff, this, id, messages).create(plan);
    }

    /** Sends further members of a batch. Call it in a member's handler, or before the batch is sealed. */
    public List<String> add(Collection<Message> messages) {
        return new Batch(sendoff, this, id, messages).add();
    }

    /** Like {@link #add}, but leaves out each message whose id is in use. Returns the ids of the others. */
    public List<String> addOnce(Collection<Message> messages) {
        var ids = new HashSet<String>();
        var withoutRepeats = messages.stream().filter(message -> message.id() == null || ids.add(message.id())).toList();
        return new Batch(sendoff, this, id, withoutRepeats).addOnce();
    }

    /** Success and failure both resolve a member, and its first outcome stands. */
    public Optional<Reply> ack(Object member, Outcome outcome) {
        var fields = outcome.fields();
        fields.put("member", Check.filled("member", member));
        try {
            return change("ack", fields);
        } catch (SendoffException refusal) {
            // Only PostgreSQL refuses a late one, and no retry of the handler could succeed.
            if (Attempt.isOnThisThread() && refusal.code().matches("conflict|cancelled|expired")) return Optional.empty();
            throw refusal;
        }
    }

    public Optional<Reply> grow(Collection<?> members) {
        return change("grow", Map.of("members", names(members)));
    }

    public Optional<Reply> seal() {
        return change("seal", Map.of());
    }

    /** Ends the barrier without a continuation, and skips a batch's members that have not started. */
    public Optional<Reply> cancel() {
        return change("cancel", Map.of());
    }

    /** Like {@link #cancel}, and also interrupts the batch's running handlers. Their transactions stay open. */
    public Optional<Reply> abort() {
        return change("abort", Map.of());
    }

    public Optional<Status> status() {
        String postgres = "SELECT s ->> 'state', s ->> 'reason', NULLIF(s -> 'state_value', 'null')::text"
            + " FROM sendoff.barrier_status(?::text) s WHERE s IS NOT NULL";
        String mysql = "SELECT b.state, b.reason, NULLIF(s.state_value, 'null')"
            + " FROM sendoff_barrier b LEFT JOIN sendoff_barrier_state s ON s.barrier = b.no" + MYSQL_LATEST;
        return sendoff.read(db -> db.query(db.isPostgres() ? postgres : mysql,
            row -> new Status(text(row, 1), text(row, 2), text(row, 3)), id)).stream().findFirst();
    }

    /** Returns every member in byte order, or throws {@code not_found}. */
    public List<Result> results() {
        if (status().isEmpty()) throw notFound();
        String postgres = "SELECT member_bytes, status, error, result::text FROM sendoff.barrier_results(?::text)";
        String mysql = """
            SELECT m.name, CASE m.state WHEN -1 THEN 'ok' WHEN -2 THEN 'failed' WHEN b.generation THEN 'pending' ELSE 'missing' END,
                JSON_UNQUOTE(JSON_EXTRACT(CONVERT(m.outcome USING utf8mb4), '$.error')),
                JSON_EXTRACT(CONVERT(m.outcome USING utf8mb4), '$.result')
            FROM sendoff_barrier b JOIN sendoff_barrier_member m ON m.barrier = b.no AND m.name > ''""" + MYSQL_LATEST + " ORDER BY m.name";
        return sendoff.read(db -> db.query(db.isPostgres() ? postgres : mysql,
            row -> new Result(text(row, 1), text(row, 2), text(row, 3), text(row, 4)), id));
    }

    /** Returns how a batch's messages last ended, for the members whose {@link #results} do not show that, as after a cancellation. */
    public List<Result> lateResults() {
        if (status().isEmpty()) throw notFound();

        String postgres = """
            SELECT member_bytes, late ->> 'ok', late ->> 'error', (late -> 'result')::text
            FROM (SELECT ?::text AS id) b, sendoff.barrier_results(b.id), sendoff.barrier_late(b.id, member_bytes) late
            WHERE status <> 'ok' AND late IS NOT NULL ORDER BY member_bytes""";
        String mysql = """
            SELECT name, JSON_EXTRACT(late, '$.ok'), JSON_UNQUOTE(JSON_EXTRACT(late, '$.error')), JSON_EXTRACT(late, '$.result')
            FROM (SELECT m.name, CONVERT(NULLIF(COALESCE(m.final_outcome, m.last_failure), m.outcome) USING utf8mb4) AS late
                FROM sendoff_barrier b JOIN sendoff_barrier_member m ON m.barrier = b.no AND m.state <> -1"""
            + MYSQL_LATEST + ") r WHERE late IS NOT NULL ORDER BY name";
        return sendoff.read(db -> db.query(db.isPostgres() ? postgres : mysql,
            row -> new Result(text(row, 1), "true".equals(text(row, 2)) ? "ok" : "failed", text(row, 3), text(row, 4)), id));
    }

    /** Starts at 1, and grows with each retry or reopening. A continuation with a lower epoch is outdated. */
    public int epoch() {
        String postgres = "SELECT (s ->> 'epoch')::integer FROM sendoff.barrier_status(?::text) s WHERE s IS NOT NULL";
        String mysql = "SELECT b.epoch FROM sendoff_barrier b" + MYSQL_LATEST;
        List<Integer> epochs = sendoff.read(db -> db.query(db.isPostgres() ? postgres : mysql, row -> row.getInt(1), id));
        return epochs.stream().findFirst().orElseThrow(this::notFound);
    }

    private SendoffException notFound() {
        return new SendoffException("not_found", "there is no barrier " + id);
    }

    static Map<String, Object> creation(Collection<?> members, Plan plan) {
        var fields = new TreeMap<>(plan.options);
        fields.put("members", names(members));
        boolean isFixed = !members.isEmpty() && !fields.containsKey("sealed");
        Check.that(!isFixed || (int) fields.getOrDefault("at_least", 0) <= members.size(), "atLeast exceeds the number of members");
        return fields;
    }

    static List<String> names(Collection<?> members) {
        var names = members.stream().map(member -> Check.filled("member", member)).toList();
        if (new HashSet<>(names).size() < names.size()) throw new SendoffException("duplicate_name", "a member is listed twice");
        return names;
    }

    private Optional<Reply> change(String action, Map<String, Object> fields) {
        return sendoff.write(db -> {
            if (db.isPostgres()) return Optional.of(call(db, action, fields));
            Outbox.insert(db, List.of(Outbox.command(sendoff.source(), action, id, fields)));
            return Optional.empty();
        });
    }

    Reply call(Database db, String action, Map<String, Object> fields) throws SQLException {
        var arguments = new TreeMap<>(fields);
        arguments.put("id", id);
        Object topics = arguments.remove("answered_by");
        String function = action.matches("create|ack|answered_by") ? action : "change";
        if (function.equals("create")) arguments.put("strict", true);
        if (function.equals("change")) arguments.put("action", action);
        if (arguments.containsKey("headers")) function = "create_with_headers";
        // Not through barrier_check: a caller who caught its error would commit an aborted transaction.
        String sql = "SELECT r ->> 'refused', r ->> 'detail', COALESCE(r ->> 'duplicate', r ->> 'existing'), r ->> 'complete'"
            + " FROM sendoff.barrier_" + function + arguments.keySet().stream().map(Barrier::parameter).collect(joining(", ", "(", ") r"));
        Reply reply = db.query(sql, row -> {
            if (row.getString(1) != null) throw new SendoffException(row.getString(1), "barrier " + id + ": " + row.getString(2));
            return new Reply(row.getBoolean(3), row.getBoolean(4));
        }, arguments.values().stream().map(value -> value instanceof String ? value : Json.write(value)).toArray()).get(0);
        if (topics != null && !reply.duplicate()) call(db, "answered_by", Map.of("topics", topics));
        return reply;
    }

    private static String parameter(String name) {
        return switch (name) {
            case "members", "topics" -> name + " => ARRAY(SELECT jsonb_array_elements_text(?::jsonb))";
            case "deadline_s" -> "deadline => make_interval(secs => ?::integer)";
            case "at_least" -> "at_least => ?::bigint";
            case "state", "result", "headers" -> name + " => ?::jsonb";
            case "ok", "first_failure_ends", "sealed", "strict" -> name + " => ?::boolean";
            default -> name + " => ?::text";
        };
    }
}
