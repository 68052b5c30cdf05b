//! The statements that make deliveries. Their content is copied within the database.
//!
//! `sendoff_outbox_fanned_out` lists the messages that have their deliveries. It has each one's time too,
//! because a seq can be used again after a restore or `TRUNCATE`.

use sendoff_core::store::RetainedMessage;
use sendoff_core::store::delivery::{MessageNames, NewDelivery, Original};

use super::dialect::{Dialect, Param, Sql, Statement};
use super::write;

/// A message with its deliveries.
pub(super) struct Planned<'a> {
    pub(super) original: &'a Original,
    pub(super) names: &'a MessageNames,
    pub(super) deliveries: Vec<NewDelivery<'a>>,
}

pub(super) const SENT_AT: &str =
    "CASE WHEN o.due_at > o.created_at THEN o.due_at ELSE o.created_at END";

pub(super) fn headers(sql: &Sql) -> &'static str {
    match sql.dialect {
        Dialect::Postgres => "o.headers::text",
        Dialect::MySql => "coalesce(o.headers, '{}')",
        Dialect::Sqlite => "CAST(o.headers AS TEXT)",
    }
}

pub(super) fn outbox(sql: &Sql) -> &'static str {
    // A scan would wait for senders.
    if sql.dialect == Dialect::MySql {
        "sendoff_outbox o FORCE INDEX (PRIMARY)"
    } else {
        "sendoff_outbox AS o"
    }
}

/// Returns the seq, id, source, topic and key.
pub(super) fn names(sql: &Sql, seqs: &[i64]) -> String {
    let seqs = sql.is_in(Param::integers(seqs.iter().copied()));
    format!("SELECT seq, id, source, topic, `key` FROM {} WHERE seq {seqs}", outbox(sql))
}

/// Follows the table `v`, and joins the messages `o` that have no deliveries yet.
fn unseen(sql: &Sql) -> String {
    format!(
        "{} WHERE {}",
        sql.join(outbox(sql), "o", "o.seq = v.seq AND o.id = v.id"),
        is_unseen(sql)
    )
}

pub(super) fn is_unseen(sql: &Sql) -> String {
    format!(
        "(SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = {}) IS NULL",
        sql.time("o.created_at")
    )
}

pub(super) fn statements(dialect: Dialect, messages: &[Planned<'_>]) -> Vec<Statement> {
    let mut statements = vec![dialect.statement(|sql| insert(sql, messages))];
    let copies = messages.iter().filter(|one| one.deliveries[0].prefix_bytes > 0);
    for copy in copies.clone() {
        let Some(failures) = &copy.original.failures else { continue };
        let seq = |sql: &Sql| {
            let (seq, id) = (sql.integer(copy.original.seq), sql.text(copy.names.id.as_str()));
            format!(
                "SELECT f.seq FROM {} WHERE f.id = {id} AND f.message_seq = (SELECT o.seq FROM {} WHERE o.seq = {seq})",
                sql.deliveries("f", "id"),
                outbox(sql)
            )
        };
        statements.push(
            dialect.statement(|sql| sql.update(&seq(sql), &write::release(sql, failures), "true")),
        );
        statements.push(dialect.statement(|sql| write::promote_alone(sql, &seq(sql))));
    }
    statements.push(dialect.statement(|sql| mark(sql, messages)));
    let copies = Vec::from_iter(copies.map(|copy| copy.original.seq));
    if !copies.is_empty() {
        statements.push(dialect.statement(|sql| {
            let alias = if dialect == Dialect::MySql { "o" } else { "" };
            let seqs = sql.is_in(Param::integers(copies));
            format!("DELETE {alias} FROM {} WHERE o.seq {seqs} AND substr(o.topic, 1, 12) = '_subscriber.'", outbox(sql))
        }));
    }
    let lines = messages.iter().flat_map(|one| &one.deliveries).filter_map(|one| one.line);
    statements.extend(write::promote_lines(dialect, lines));
    statements
}

fn insert(sql: &Sql, messages: &[Planned<'_>]) -> String {
    let rows = || {
        messages.iter().flat_map(|message| message.deliveries.iter().map(move |one| (message, one)))
    };
    let table = sql.table([
        ("n", Param::integers((0..).take(rows().count()))),
        ("seq", Param::integers(rows().map(|(message, _)| message.original.seq))),
        ("id", Param::texts(rows().map(|(message, _)| message.names.id.as_str()))),
        ("subscriber", Param::texts(rows().map(|(_, one)| one.subscriber))),
        ("line", Param::integers(rows().map(|(_, one)| one.line))),
        ("prefix", Param::integers(rows().map(|(_, one)| one.prefix_bytes.try_into().ok()))),
    ]);
    let names = ["source", "topic", "`key`"].map(|name| {
        format!(
            "CASE v.prefix WHEN 0 THEN o.{name} ELSE substr(o.{name}, v.prefix{} + 1) END",
            sql.int()
        )
    });
    let copy = copy(sql, "v.subscriber", "v.line", &sql.time(SENT_AT), &names.join(", "));
    format!("{copy} FROM {table} {} ORDER BY v.n", unseen(sql))
}

/// Precedes `FROM`, and makes a delivery of each message `o`. `names` are its source, topic and key.
fn copy(sql: &Sql, subscriber: &str, line: &str, sent_at: &str, names: &str) -> String {
    let headers = headers(sql);
    let body = match sql.dialect {
        Dialect::Postgres => "o.body",
        Dialect::MySql => "coalesce(o.body, '')",
        Dialect::Sqlite => "CAST(o.body AS BLOB)",
    };
    format!(
        "INSERT INTO sendoff_outbox_delivery (subscriber, queue, line, run_at, ready_at, message_seq, sent_at,
                id, source, topic, `key`, size, headers, body)
         SELECT {subscriber}, {subscriber}, {line}, {now}, CASE WHEN {line} IS NULL THEN {now} END, o.seq, {sent_at}, o.id, {names},
                octet_length({headers}) + octet_length({body}), {headers}, {body}",
        now = sql.now(),
    )
}

/// Delivers a retained message again, with the second statement. MySQL retains none.
pub(super) fn redeliver(
    dialect: Dialect,
    subscriber: &str,
    message: &RetainedMessage,
    line: Option<i64>,
) -> [Statement; 2] {
    let kept = |sql: &Sql| {
        let own = format!("AND f.source = o.source AND f.subscriber = {}", sql.text(subscriber));
        format!(
            "sendoff_kept o WHERE o.id = {} AND o.seq = {} AND {} = {} AND (SELECT 1 FROM {} LIMIT 1) IS NULL",
            sql.text(message.id.as_str()),
            sql.integer(message.mark.seq),
            sql.time("o.published_at"),
            sql.integer(message.published_at.as_microsecond()),
            sql.in_order("id", "o.id", "0", &own)
        )
    };
    let forget = |sql: &Sql| {
        let [name, source, id] =
            [subscriber, &message.source, &message.id].map(|text| sql.text(text));
        if dialect == Dialect::Postgres {
            return format!(
                "SELECT sendoff_delivery_allow_again({name}, {source}, {id}) FROM {}",
                kept(sql)
            );
        }
        format!(
            "DELETE FROM sendoff_inbox WHERE consumer = {name} AND source = {source} AND id = {id} AND EXISTS (SELECT 1 FROM {})",
            kept(sql)
        )
    };
    let insert = |sql: &Sql| {
        let (name, line) = (sql.text(subscriber), sql.integer(line));
        let copy = copy(sql, &name, &line, sql.now(), "o.source, o.topic, o.key");
        format!("{copy} FROM {}", kept(sql))
    };
    [dialect.statement(forget), dialect.statement(insert)]
}

fn mark(sql: &Sql, messages: &[Planned<'_>]) -> String {
    let table = sql.table([
        ("seq", Param::integers(messages.iter().map(|one| one.original.seq))),
        ("id", Param::texts(messages.iter().map(|one| one.names.id.as_str()))),
    ]);
    let created_at = sql.time("o.created_at");
    format!(
        "INSERT INTO sendoff_outbox_fanned_out (seq, created_at) SELECT o.seq, {created_at} FROM {table} {}",
        unseen(sql)
    )
}

/// Returns the seq of each mark, and again if its message is still in the outbox.
pub(super) fn marks(sql: &Sql, after: i64, rows_max: u32) -> String {
    format!(
        "SELECT m.seq, (SELECT o.seq FROM {} WHERE o.seq = m.seq) FROM sendoff_outbox_fanned_out m
          WHERE m.seq > {} ORDER BY m.seq LIMIT {}",
        outbox(sql),
        sql.integer(after),
        sql.count(rows_max)
    )
}

pub(super) fn unmark(sql: &Sql, seqs: &[i64]) -> String {
    format!(
        "DELETE FROM sendoff_outbox_fanned_out WHERE seq {}",
        sql.is_in(Param::integers(seqs.iter().copied()))
    )
}

/// MySQL's lock is the row without an id.
pub(super) fn forget_workers(sql: &Sql) -> String {
    format!(
        "DELETE FROM sendoff_outbox_worker WHERE id <> '' AND seen_at + lease_us + 60000000 < {}",
        sql.now()
    )
}
