//! The [`IntakeStore`] of all three databases. The writers' lock keeps two readers from storing one message.

use std::collections::BTreeMap;

use async_trait::async_trait;
use sendoff_core::store::delivery::{Attempts, DeliveryState, Incoming, IntakeStore};
use sendoff_core::{Message, Result};

use super::read::{integer, number};
use super::statement::{Param, Sql};
use super::{Deliveries, Purpose, activity, claim, write_limit};
use crate::sql::dialect::Dialect;

fn weigh(incoming: &Incoming) -> usize {
    write_limit::of_incoming(incoming.message.size_bytes())
}

#[async_trait]
impl IntakeStore for Deliveries {
    async fn take_in(&self, subscriber: &str, messages: &[Incoming]) -> Result<Vec<usize>> {
        let mut known = Vec::new();
        let mut first = 0;
        for part in self.limit.split(messages, weigh) {
            let mut statements = vec![
                self.dialect.statement(|sql| append(sql, subscriber, part.items)),
                self.dialect.statement(|sql| add_receipts(sql, subscriber, part.items)),
            ];
            let lines = part.items.iter().filter_map(|incoming| incoming.line);
            statements.extend(claim::promote_lines(self.dialect, lines));

            let counts =
                self.limit.adapt(part.weight, self.write(Purpose::Durable, statements).await)?;
            self.database.wake_workers();

            let skipped = self.find_skipped(subscriber, part.items, counts[0]).await?;
            known.extend(skipped.into_iter().map(|index| first + index));
            first += part.items.len();
        }
        Ok(known)
    }

    fn first_write(&self, messages: &[Incoming]) -> usize {
        self.limit.split(messages, weigh).first().map_or(0, |part| part.items.len())
    }

    async fn add_counts(&self, counts: &BTreeMap<String, Attempts>) -> Result<()> {
        self.write(Purpose::Chore, activity::add(self.dialect, counts)).await.map(drop)
    }

    async fn pending(&self, subscriber: &str, rows_max: u64) -> Result<(u64, u64)> {
        let states = [DeliveryState::Waiting, DeliveryState::Retrying, DeliveryState::Parked];
        let queries = states
            .map(|state| self.dialect.statement(|sql| measure(sql, subscriber, state, rows_max)));

        let mut rows = 0;
        let mut bytes = 0;
        for mut totals in
            self.database.read(Purpose::Work, queries.into()).await?.into_iter().flatten()
        {
            rows += number::<u64>(&mut totals);
            bytes += number::<u64>(&mut totals);
        }
        Ok((rows, bytes))
    }
}

impl Deliveries {
    /// A write returns only how many deliveries it has appended. The other messages have the oldest receipts.
    async fn find_skipped(
        &self,
        subscriber: &str,
        messages: &[Incoming],
        appended: u64,
    ) -> Result<Vec<usize>> {
        let skipped = (messages.len() as u64).saturating_sub(appended);
        if skipped == 0 {
            return Ok(Vec::new());
        }
        if appended == 0 {
            return Ok((0..messages.len()).collect());
        }

        let oldest = |sql: &Sql| oldest_receipts(sql, subscriber, messages, skipped);
        let mut rows = self.query(Purpose::Work, oldest).await?;

        let indexes = rows.iter_mut().filter_map(|row| integer(row)?.try_into().ok());
        let mut indexes = Vec::from_iter(indexes);
        indexes.sort_unstable();
        Ok(indexes)
    }
}

fn oldest_receipts(sql: &Sql, subscriber: &str, messages: &[Incoming], count: u64) -> String {
    let receipts = sql.text(Incoming::receipts_of(subscriber).as_str());
    let table = sql.table([
        ("n", Param::integers((0..).take(messages.len()))),
        ("source", texts(messages, Message::source)),
        ("id", texts(messages, Message::id)),
    ]);

    format!(
        "SELECT v.n FROM {table}
          ORDER BY (SELECT i.handled_at FROM sendoff_inbox i WHERE i.consumer = {receipts} AND i.source = v.source AND i.id = v.id), v.n
          LIMIT {}",
        sql.count(count)
    )
}

fn texts(messages: &[Incoming], field: fn(&Message) -> &str) -> Param {
    Param::texts(messages.iter().map(|incoming| field(&incoming.message)))
}

fn append(sql: &Sql, subscriber: &str, messages: &[Incoming]) -> String {
    let headers = messages.iter().map(|incoming| incoming.message.headers().to_json());
    let bodies = messages.iter().map(|incoming| incoming.message.body().to_vec());
    let table = sql.table([
        ("n", Param::integers((0..).take(messages.len()))),
        ("line", Param::integers(messages.iter().map(|incoming| incoming.line))),
        ("id", texts(messages, Message::id)),
        ("source", texts(messages, Message::source)),
        ("topic", texts(messages, Message::topic)),
        ("key_text", texts(messages, |message| message.key().unwrap_or_default())),
        ("headers", Param::Texts(headers.collect())),
        ("body", Param::Blobs(bodies.collect())),
    ]);

    let name = sql.text(subscriber);
    let receipts = sql.text(Incoming::receipts_of(subscriber).as_str());
    let body = sql.blob("v.body");
    let now = sql.now();
    format!(
        "INSERT INTO sendoff_outbox_delivery (subscriber, queue, line, run_at, ready_at, sent_at, message_seq, id, source, topic, `key`, size, headers, body)
         SELECT {name}, {name}, v.line, {now}, CASE WHEN v.line IS NULL THEN {now} END, {now}, 0, v.id, v.source, v.topic,
                CASE WHEN v.line IS NOT NULL THEN v.key_text END, octet_length(v.headers) + octet_length({body}), v.headers, {body}
           FROM {table}
          WHERE (SELECT 1 FROM sendoff_inbox i WHERE i.consumer = {receipts} AND i.source = v.source AND i.id = v.id) IS NULL
          ORDER BY v.n"
    )
}

fn add_receipts(sql: &Sql, subscriber: &str, messages: &[Incoming]) -> String {
    let receipts = sql.text(Incoming::receipts_of(subscriber).as_str());
    let table = sql.table([
        ("source", texts(messages, Message::source)),
        ("id", texts(messages, Message::id)),
    ]);
    let unless_present = match sql.dialect {
        Dialect::MySql => "ON DUPLICATE KEY UPDATE consumer = consumer",
        Dialect::Postgres | Dialect::Sqlite => "ON CONFLICT DO NOTHING",
    };

    format!(
        "INSERT INTO sendoff_inbox (consumer, source, id) SELECT {receipts}, v.source, v.id FROM {table} WHERE true {unless_present}"
    )
}

fn measure(sql: &Sql, subscriber: &str, state: DeliveryState, rows_max: u64) -> String {
    let has_state = format!("AND f.state = {}", sql.text(state.as_str()));
    let rows = sql.in_order("subscriber", &sql.text(subscriber), "0", &has_state);
    let integer = if sql.dialect == Dialect::MySql { "SIGNED" } else { "bigint" };

    format!(
        "SELECT count(*), CAST(coalesce(sum(CASE WHEN size > 0 THEN size END), 0) AS {integer}) FROM (SELECT f.size FROM {rows} LIMIT {}) pending",
        sql.count(rows_max)
    )
}
