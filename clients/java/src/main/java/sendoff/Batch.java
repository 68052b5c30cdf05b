package sendoff;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Comparator;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import sendoff.Transactions.Call;

/** Sends messages as members of a barrier. */
final class Batch {
    static final String HEADER = "sendoff-batch";
    private static final int MEMBERS_MAX = 1_000_000;
    private static final int COMMAND_MEMBERS_MAX = 1000;
    private static final int LOOKUP_SECONDS = 2;
    private final Sendoff sendoff;
    private final Barrier barrier;
    private final String id;
    private final List<Message> members;
    private final List<String> names;

    Batch(Sendoff sendoff, Barrier barrier, String id, Collection<Message> messages) {
        if (messages.size() > MEMBERS_MAX) throw new SendoffException("too_large", "a batch has at most " + MEMBERS_MAX + " messages");
        this.sendoff = sendoff;
        this.barrier = barrier;
        this.id = id;
        members = messages.stream().map(message -> sendoff.complete(message.header(HEADER, id))).toList();
        names = Barrier.names(members.stream().map(Message::id).toList());
    }

    List<String> create(Plan plan) {
        var fields = Barrier.creation(names, plan);
        return sendAfter(db -> {
            if (db.isPostgres() ? barrier.call(db, "create", fields).duplicate() : existsOnMySql()) throw exists();
            if (db.isPostgres()) return null;
            int first = Math.min(names.size(), Math.max(COMMAND_MEMBERS_MAX, (int) fields.getOrDefault("at_least", 0)));
            fields.put("members", names.subList(0, first));
            // Until the relay has applied it, the command's id shows that the barrier exists.
            var command = List.of(Outbox.command("sendoff.barrier", "create", id, fields).id("batch-" + sha256(id)));
            if (!Outbox.unlessRepeated(db, false, () -> Outbox.insert(db, command))) throw exists();
            return addByCommands(db, names.subList(first, names.size()));
        });
    }

    List<String> add() {
        return sendAfter(db -> extend(db, names));
    }

    List<String> addOnce() {
        return sendoff.spans.send(members, () -> sendoff.write(db -> {
            extend(db, List.of()); // On PostgreSQL, a missing batch is refused before a message is written.

            var sent = new HashSet<String>();
            for (Message member : sortForInsert(db)) {
                if (Outbox.unlessRepeated(db, db.isPostgres(), () -> Outbox.insert(db, List.of(member)))) sent.add(member.id());
            }

            var added = new ArrayList<>(names);
            added.retainAll(sent);
            extend(db, added);
            return added;
        }));
    }

    /**
     * Two calls would deadlock if they inserted the same ids in different orders.
     * The messages of one key must keep their order, so on PostgreSQL calls with such messages take turns.
     */
    private List<Message> sortForInsert(Database db) throws SQLException {
        var keys = members.stream().map(Message::key).filter(Objects::nonNull).toList();
        if (db.isPostgres() && new HashSet<>(keys).size() < keys.size()) {
            db.query("SELECT 1 FROM pg_advisory_xact_lock(hashtextextended(?::text, 0))", row -> row.getInt(1), HEADER + ":" + id);
        }

        Comparator<Message> byKey = Comparator.comparing(member -> Objects.toString(member.key(), ""));
        return members.stream().sorted(byKey.thenComparing(member -> member.key() == null ? member.id() : "")).toList();
    }

    private Object extend(Database db, List<String> added) throws SQLException {
        try {
            // An unsealed one grows at once, or a seal would overtake the command.
            if (db.isPostgres()) return barrier.call(db, "grow", Map.of("members", added));
        } catch (SendoffException refusal) {
            if (!refusal.code().matches("conflict|cancelled")) throw refusal;
        }
        return addByCommands(db, added);
    }

    /**
     * A plain read would fix a handler's snapshot, and a locking read would block the relay.
     * So a worker looks on another connection, unless the pool has none to spare.
     */
    private boolean existsOnMySql() {
        Boolean isFound = !Attempt.isOnThisThread() ? null : Threads.supply("pool", () -> barrier.status().isPresent())
            .orTimeout(LOOKUP_SECONDS, SECONDS).exceptionally(error -> null).join();
        return isFound == null ? barrier.status().isPresent() : isFound;
    }

    private List<String> sendAfter(Call<Database, ?> change) {
        boolean isNew = sendoff.spans.send(members, () -> sendoff.write(db -> Outbox.unlessRepeated(db, true, () -> {
            change.on(db);
            return Outbox.insert(db, members);
        })));
        if (!isNew) throw Outbox.repeated();
        return names;
    }

    private Void addByCommands(Database db, List<String> added) throws SQLException {
        for (int from = 0; from < added.size(); from += COMMAND_MEMBERS_MAX) {
            var some = added.subList(from, Math.min(added.size(), from + COMMAND_MEMBERS_MAX));
            Outbox.insert(db, List.of(Outbox.command(sendoff.source(), "add", id, Map.of("members", some))));
        }
        return null;
    }

    private SendoffException exists() {
        return new SendoffException("conflict", "the barrier " + id + " already exists");
    }

    private static String sha256(String text) {
        try {
            return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(text.getBytes(UTF_8)));
        } catch (NoSuchAlgorithmException error) {
            throw new IllegalStateException("every JDK supports SHA-256", error);
        }
    }
}
