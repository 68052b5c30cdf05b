//! The statements that make deliveries. Their content is copied within the database.
//!
//! `sendoff_outbox_fanned_out` has a *mark* for each message that has its deliveries. A mark has the
//! message's time too, because a seq can be used again after a restore or `TRUNCATE`.
//!
//! A message whose copies do not fit in one transaction is copied subscriber by subscriber. Each delivery but
//! the last leaves a *partial mark*, whose time is negative: it is the subscriber's tag minus the message's time.

use std::collections::BTreeSet;

use sendoff_core::message::SUBSCRIBER_PREFIX;
use sendoff_core::store::RetainedMessage;
use sendoff_core::store::delivery::{Exchange, MessageNames, NewDelivery, Original};

use super::read::MAY_BE_MEMBER;
use super::statement::{Param, Sql, Statement};
use super::{claim, floor, overtaken, write, write_limit};
use crate::sql::dialect::Dialect;

/// A message with deliveries that are made together.
pub(super) struct Planned<'a> {
    pub(super) original: &'a Original,
    pub(super) names: &'a MessageNames,
    pub(super) deliveries: Vec<NewDelivery<'a>>,
    /// It has one of the message's deliveries, and more follow.
    pub(super) is_partial: bool,
    pub(super) size: usize,
}

impl Planned<'_> {
    pub(super) fn weight(&self) -> usize {
        write_limit::of_copy(self.size).saturating_mul(self.deliveries.len())
    }

    pub(super) fn by_subscriber(&self) -> impl Iterator<Item = Self> {
        self.deliveries.iter().enumerate().map(|(index, delivery)| Self {
            deliveries: vec![*delivery],
            is_partial: index + 1 < self.deliveries.len(),
            ..*self
        })
    }
}

struct NewRow<'a> {
    message: &'a Planned<'a>,
    delivery: &'a NewDelivery<'a>,
    start: Start,
}

impl NewRow<'_> {
    fn group(&self) -> Option<&str> {
        self.message.original.groups.get(self.delivery.subscriber).map(String::as_str)
    }
}

/// How a delivery is inserted if its line is empty. Each later step would write the row again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    /// An earlier message of this fan-out has the same line.
    Behind,
    Ready,
    Claimed,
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

/// Returns the seq, id, source, topic, key and size.
pub(super) fn names(sql: &Sql, seqs: &[i64]) -> String {
    let seqs = sql.is_in(Param::integers(seqs.iter().copied()));
    format!(
        "SELECT seq, id, source, topic, `key`, {} FROM {} WHERE seq {seqs}",
        size(sql),
        outbox(sql)
    )
}

/// Joins the table `v` to those of its messages `o` that have neither a mark nor a partial mark with the tag `v.tag`.
fn unseen(sql: &Sql) -> String {
    // The sum leaves one search of the index, by the seq alone.
    format!(
        "{} WHERE (SELECT 1 FROM sendoff_outbox_fanned_out m
                    WHERE m.seq = o.seq AND m.created_at + 0 IN ({created_at}, v.tag - {created_at}) LIMIT 1) IS NULL",
        sql.join(outbox(sql), "o", "o.seq = v.seq AND o.id = v.id"),
        created_at = sql.time("o.created_at"),
    )
}

/// A negative number that leaves room to subtract any time.
fn tag(delivery: &NewDelivery<'_>) -> i64 {
    delivery.subscriber_hash() | (-1 << 60)
}

/// Whether no subscriber still waits for its copy of a message that some have got.
pub(super) fn is_complete(message_seq: &str) -> String {
    format!(
        "coalesce((SELECT max(m.created_at) FROM sendoff_outbox_fanned_out m WHERE m.seq = {message_seq}), 0) >= 0"
    )
}

pub(super) fn is_unseen(sql: &Sql) -> String {
    format!(
        "(SELECT 1 FROM sendoff_outbox_fanned_out m WHERE m.seq = o.seq AND m.created_at = {}) IS NULL",
        sql.time("o.created_at")
    )
}

/// Makes the deliveries, and claims those that the exchange's fan-out asks for.
pub(super) fn statements(
    dialect: Dialect,
    messages: &[Planned<'_>],
    exchange: &Exchange,
) -> Vec<Statement> {
    let mut claims_left =
        exchange.fan_out.as_ref().map(|request| request.claims_max.clone()).unwrap_or_default();
    let (mut rows, mut seen, mut to_promote) = (Vec::new(), BTreeSet::new(), Vec::new());
    for message in messages {
        for delivery in &message.deliveries {
            let start = match claims_left.get_mut(delivery.subscriber) {
                _ if delivery.line.is_some_and(|line| !seen.insert(line)) => Start::Behind,
                Some(left) if *left > 0 => {
                    *left -= 1;
                    Start::Claimed
                }
                _ => Start::Ready,
            };
            // The line's earlier message may be skipped, and restoring a copy's failures ends its readiness.
            if start == Start::Behind || message.original.failures.is_some() {
                to_promote.extend(delivery.line);
            }
            rows.push(NewRow { message, delivery, start });
        }
    }
    let mut statements = vec![
        dialect.statement(|sql| insert(sql, &rows, exchange)),
        dialect.statement(|sql| mark(sql, messages)),
    ];
    statements.extend(convert_copies(dialect, messages));
    statements.extend(claim::promote_lines(dialect, to_promote.into_iter()));
    statements
}

/// Gives the deliveries of 0.1.3's copies their failures, and deletes the copies from the outbox.
fn convert_copies(dialect: Dialect, messages: &[Planned<'_>]) -> Vec<Statement> {
    let copies = Vec::from_iter(messages.iter().filter(|one| one.deliveries[0].prefix_bytes > 0));
    let mut statements = Vec::new();
    for copy in &copies {
        let Some(failures) = &copy.original.failures else { continue };
        let row = |sql: &Sql| {
            let (seq, id) = (sql.integer(copy.original.seq), sql.text(copy.names.id.as_str()));
            format!(
                "{} WHERE f.id = {id} AND f.message_seq = (SELECT o.seq FROM {} WHERE o.seq = {seq})",
                sql.deliveries("f", "id"),
                outbox(sql)
            )
        };
        statements.push(dialect.statement(|sql| {
            sql.update(&format!("SELECT f.seq FROM {}", row(sql)), &write::release(sql, failures))
        }));
        statements.push(dialect.statement(|sql| claim::promote_alone(sql, &row(sql))));
    }
    if !copies.is_empty() {
        statements.push(dialect.statement(|sql| {
            format!(
                "DELETE {} FROM {} WHERE o.seq {} AND substr(o.topic, 1, {}) = '{SUBSCRIBER_PREFIX}'",
                if dialect == Dialect::MySql { "o" } else { "" },
                outbox(sql),
                sql.is_in(Param::integers(copies.iter().map(|copy| copy.original.seq))),
                SUBSCRIBER_PREFIX.len(),
            )
        }));
    }
    statements
}

fn insert(sql: &Sql, rows: &[NewRow<'_>], exchange: &Exchange) -> String {
    let planned = sql.table([
        ("n", Param::integers((0..).take(rows.len()))),
        ("seq", Param::integers(rows.iter().map(|row| row.message.original.seq))),
        ("id", Param::texts(rows.iter().map(|row| row.message.names.id.as_str()))),
        ("subscriber", Param::texts(rows.iter().map(|row| row.delivery.subscriber))),
        ("line", Param::integers(rows.iter().map(|row| row.delivery.line))),
        (
            "prefix",
            Param::integers(rows.iter().map(|row| row.delivery.prefix_bytes.try_into().ok())),
        ),
        (
            "subscribed_at",
            Param::integers(rows.iter().map(|row| row.delivery.subscribed_at.as_microsecond())),
        ),
        ("tag", Param::integers(rows.iter().map(|row| tag(row.delivery)))),
        ("wanted", Param::integers(rows.iter().map(|row| row.start as i64))),
        ("has_group", Param::integers(rows.iter().map(|row| i64::from(row.group().is_some())))),
        ("group_name", Param::texts(rows.iter().map(|row| row.group().unwrap_or_default()))),
    ]);
    let (behind, claimed) = (Start::Behind as i64, Start::Claimed as i64);

    let table = format!(
        "(SELECT v.*, CASE WHEN v.wanted <> {behind} AND (SELECT 1 FROM {} LIMIT 1) IS NULL THEN v.wanted ELSE {behind} END AS place
            FROM {planned} ORDER BY v.n {}) v",
        floor::whole_line(sql, "v.line"),
        sql.fence(),
    );
    let share =
        exchange.bytes_max / rows.iter().filter(|row| row.start == Start::Claimed).count().max(1);
    let if_claimed =
        format!("CASE WHEN v.place = {claimed} AND {} <= {} THEN", size(sql), sql.count(share));
    let start = format!(
        "{if_claimed} NULL WHEN v.place <> {behind} THEN {} END, {if_claimed} {} END, {if_claimed} {} END",
        sql.now(),
        sql.integer(exchange.claim),
        sql.text(exchange.worker.as_str()),
    );
    let names = ["source", "topic", "`key`"].map(|name| {
        format!(
            "CASE v.prefix WHEN 0 THEN o.{name} ELSE substr(o.{name}, v.prefix{} + 1) END",
            sql.int()
        )
    });

    // A message that comes back for a retry may be older than those before it. With a list of failures,
    // even an empty one, it supersedes none of them.
    let failures = "CASE WHEN o.retry_at IS NOT NULL THEN '[]' END";
    let sent_at = sql.time(SENT_AT);
    let created_at =
        format!("CASE WHEN o.due_at > o.created_at THEN {} END", sql.time("o.created_at"));
    let overtaken = overtaken::of_new(sql, &sent_at);
    let group = "CASE v.has_group WHEN 1 THEN v.group_name END";
    let start = format!("{start}, {}, {failures}, {overtaken}, {created_at}, {group}", sql.now());

    let copy = copy(sql, "v.subscriber", "v.line", &start, &sent_at, &names.join(", "));
    format!("{copy} FROM {table} {} ORDER BY v.n", unseen(sql))
}

pub(super) fn body(sql: &Sql) -> &'static str {
    match sql.dialect {
        Dialect::Postgres => "o.body",
        Dialect::MySql => "coalesce(o.body, '')",
        Dialect::Sqlite => "CAST(o.body AS BLOB)",
    }
}

fn size(sql: &Sql) -> String {
    format!("octet_length({}) + octet_length({})", headers(sql), body(sql))
}

/// An `INSERT` up to its `FROM`, which makes a delivery of each message `o`. `start` has the values of
/// `ready_at`, `claim`, `worker`, `claimed_at`, `failures`, `overtaken`, `created_at` and `group_name`.
/// `names` has the source, topic and key.
fn copy(
    sql: &Sql,
    subscriber: &str,
    line: &str,
    start: &str,
    sent_at: &str,
    names: &str,
) -> String {
    format!(
        "INSERT INTO sendoff_outbox_delivery (subscriber, queue, line, run_at, ready_at, claim, worker, claimed_at, failures, overtaken, created_at,
                group_name, message_seq, sent_at, id, source, topic, `key`, size, headers, body)
         SELECT {subscriber}, {subscriber}, {line}, {}, {start}, o.seq, {sent_at}, o.id, {names}, {}, {}, {}",
        sql.now(), size(sql), headers(sql), body(sql),
    )
}

/// Removes a retained message from the inbox, and then delivers it again. MySQL retains no messages.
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
        // With a list of failures, even an empty one, the old message supersedes no newer one.
        let start = format!(
            "CASE WHEN {line} IS NULL THEN {} END, NULL, NULL, NULL, '[]', NULL, NULL, NULL",
            sql.now()
        );

        // A member succeeds with the last of the deliveries that share this time.
        let is_sibling = format!(
            "AND f.message_seq = o.seq AND f.give_up IS NULL AND f.headers {MAY_BE_MEMBER}"
        );
        let siblings = sql.in_order("id", "o.id", "0", &is_sibling);
        let sent_at =
            format!("coalesce((SELECT f.sent_at FROM {siblings} LIMIT 1), {})", sql.now());

        let copy = copy(sql, &name, &line, &start, &sent_at, "o.source, o.topic, o.key");
        format!("{copy} FROM {}", kept(sql))
    };
    [dialect.statement(forget), dialect.statement(insert)]
}

fn mark(sql: &Sql, messages: &[Planned<'_>]) -> String {
    let tags = messages
        .iter()
        .map(|message| if message.is_partial { tag(&message.deliveries[0]) } else { 0 });
    let table = sql.table([
        ("seq", Param::integers(messages.iter().map(|one| one.original.seq))),
        ("id", Param::texts(messages.iter().map(|one| one.names.id.as_str()))),
        ("tag", Param::integers(tags)),
    ]);
    let created_at = sql.time("o.created_at");
    format!(
        "INSERT INTO sendoff_outbox_fanned_out (seq, created_at)
         SELECT o.seq, CASE v.tag WHEN 0 THEN {created_at} ELSE v.tag - {created_at} END FROM {table} {}",
        unseen(sql)
    )
}
