//! The admin API of the outbox: counts, message status and the quarantine.

use async_trait::async_trait;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, OptionalExtension, Row};
use sendoff_core::store::{
    ActionResult, Activity, Holder, LiveRelay, MessageAction, MessageCounts, MessageDetails,
    MessageFilter, MessagePage, MessageRef, MessageStatus, OutboxAdmin, Place, QuarantineGroup,
    QuarantinedMessage, RepairResult, Schema, Stats, Which,
};
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, ErrorKind, Message, Result};

use super::error::{Failure, kind_of};
use super::quarantine::{self, Action};
use super::store::SqliteStore;
use super::worker::Session;
use super::{migrate, schema, send, sql};
use crate::sql::outbox::Flags;
use crate::sql::value::Value;
use crate::sql::{admin as decode, browse};

#[cfg(test)]
mod costs;

#[async_trait]
impl OutboxAdmin for SqliteStore {
    async fn migrate(&self) -> Result<Schema> {
        self.writes.run("migrating the schema", migrate::migrate).await
    }

    async fn schema(&self) -> Result<Schema> {
        self.admin.run("reading the schema", |session| session.snapshot(schema::schema)).await
    }

    async fn send_all(&self, messages: &[Message]) -> Result<()> {
        let messages = messages.to_vec();
        self.writes
            .run("sending messages", move |session| {
                session.write(|tx| {
                    messages
                        .iter()
                        .try_for_each(|message| send_one(tx, message, &session.file.address))
                })
            })
            .await
    }

    async fn stats(&self) -> Result<Stats> {
        let count = |tx: &Connection| stats(tx, sql::NO_LIMIT);
        self.admin.run("counting messages", move |session| session.read(count)).await
    }

    async fn stats_up_to(&self, count_max: u32) -> Result<Stats> {
        let read = |limit: u32| {
            let count = move |tx: &Connection| stats(tx, limit.into());
            self.admin.run("counting messages", move |session| session.read(count))
        };
        browse::stats_up_to(self, count_max, read).await
    }

    async fn find(&self, id: &str, source: Option<&str>) -> Result<Vec<MessageStatus>> {
        let (id, source) = (id.to_owned(), source.map(str::to_owned));
        self.admin
            .run("finding a message", move |session| {
                session.read(|tx| {
                    let now = Session::now(tx)?;
                    let mut found = tx.prepare_cached(sql::FIND)?;
                    let found = found
                        .query_map((id, source, now), |row| message_status(row, now))?
                        .collect::<rusqlite::Result<_>>()?;
                    Ok(found)
                })
            })
            .await
    }

    async fn quarantined(&self, after_seq: i64, rows_max: u32) -> Result<Vec<QuarantinedMessage>> {
        let values = vec![Value::Integer(after_seq), Value::Integer(rows_max.into())];
        let rows = self.query("reading the quarantine", sql::QUARANTINED, values).await?;
        rows.into_iter().map(decode::quarantined).collect()
    }

    async fn browse(&self, filter: &MessageFilter) -> Result<MessagePage> {
        browse::page(self, filter).await
    }

    async fn count_messages(&self, filter: &MessageFilter) -> Result<MessageCounts> {
        browse::counts(self, filter).await
    }

    async fn details(&self, seq: i64) -> Result<Option<MessageDetails>> {
        browse::details(self, seq).await
    }

    async fn quarantine_groups(&self, count_max: u32) -> Result<Vec<QuarantineGroup>> {
        let limit = vec![Value::Integer(count_max.into())];
        let rows = self.query("counting the quarantine", sql::QUARANTINE_GROUPS, limit).await?;
        rows.into_iter().map(decode::quarantine_group).collect()
    }

    async fn activity(&self) -> Result<Activity> {
        self.admin.run("listing relays", |session| session.read(activity)).await
    }

    async fn holders(&self, rows_max: u32) -> Result<Vec<Holder>> {
        let limit = vec![Value::Integer(rows_max.into())];
        let rows =
            self.query("listing blocking messages", sql::global_order::HOLDERS, limit).await?;
        decode::holders(self, rows).await
    }

    async fn try_act(
        &self,
        action: MessageAction,
        messages: &[MessageRef],
    ) -> Result<ActionResult> {
        let messages = messages.to_vec();
        self.writes
            .run("changing messages", move |session| {
                session.write(|tx| super::action::try_act(tx, action, &messages))
            })
            .await
    }

    async fn requeue(&self, which: &Which) -> Result<RepairResult> {
        self.change_quarantined("requeueing messages", which, Action::Requeue).await
    }

    async fn requeue_listed(&self, messages: &[MessageRef]) -> Result<()> {
        let seqs = Vec::from_iter(messages.iter().map(|message| message.seq));
        self.writes
            .run("requeueing messages", move |session| quarantine::requeue_listed(session, &seqs))
            .await
    }

    async fn discard(&self, which: &Which) -> Result<RepairResult> {
        self.change_quarantined("discarding messages", which, Action::Discard).await
    }
}

impl SqliteStore {
    async fn change_quarantined(
        &self,
        operation: &'static str,
        which: &Which,
        action: Action,
    ) -> Result<RepairResult> {
        let mut whole = RepairResult::default();
        let mut next = Some(0);
        while let Some(after) = next {
            let which = which.clone();
            let (page, page_next) = self
                .writes
                .run(operation, move |session| quarantine::page(session, &which, action, after))
                .await?;
            whole.messages += page.messages;
            whole.released += page.released;
            next = page_next;
        }
        Ok(whole)
    }
}

fn send_one(tx: &Connection, message: &Message, address: &str) -> Result<(), Failure> {
    send::insert(tx, message).map_err(|error| {
        if kind_of(&error) != ErrorKind::Duplicate {
            return Failure::Driver(error);
        }
        Error::new(ErrorKind::Duplicate, "sending messages")
            .subject(address)
            .detail(format!(
                "the id {} of the source {} was sent before",
                message.id(),
                message.source()
            ))
            .caused_by(error)
            .into()
    })
}

fn activity(tx: &Connection) -> Result<Activity, Failure> {
    let published = tx.prepare_cached(sql::STATS_PUBLISHED)?.query_row([], |row| row.get(0))?;
    let mut relays = tx.prepare_cached(sql::LIVE_RELAYS)?;
    let relays = relays.query_map([Session::now(tx)?], |row| {
        let mut relay = LiveRelay::new(row.get(0)?, row.get(1)?);
        relay.started_at = time(row.get(2)?);
        (relay.version, relay.target) = (row.get(3)?, row.get(4)?);
        Ok(relay)
    })?;
    Ok(Activity::new(published, relays.collect::<rusqlite::Result<_>>()?))
}

/// Counts up to `limit` rows of each kind.
pub(super) fn stats(tx: &Connection, limit: i64) -> Result<Stats, Failure> {
    let now = Session::now(tx)?;
    let count = |sql: &str| -> rusqlite::Result<u64> {
        tx.prepare_cached(sql)?.query_row([limit], |row| row.get(0))
    };
    let count_now = |sql: &str| -> rusqlite::Result<u64> {
        tx.prepare_cached(sql)?.query_row([now], |row| row.get(0))
    };
    let ready = count(sql::STATS_READY)?;
    let oldest_ready: Option<i64> =
        tx.prepare_cached(sql::STATS_OLDEST_READY)?.query_row([], |row| row.get(0)).optional()?;
    let (waiting, waiting_due, retrying, oldest_waiting): (u64, u64, u64, Option<i64>) = tx
        .prepare_cached(sql::STATS_WAITING)?
        .query_row([limit, now], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?, row.get(3)?)))?;
    let (paused, postponed, oldest_postponed): (u64, u64, Option<i64>) = tx
        .prepare_cached(sql::STATS_PARKED)?
        .query_row([limit], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)))?;
    let oldest = [oldest_ready, oldest_waiting, oldest_postponed].into_iter().flatten().min();
    Ok(Stats {
        pending: ready + waiting + postponed,
        due: ready + waiting_due + postponed,
        retrying,
        postponed,
        held: count(sql::STATS_HELD)?,
        paused,
        quarantined: count(sql::backlog::QUARANTINED)?,
        published: tx.prepare_cached(sql::STATS_PUBLISHED)?.query_row([], |row| row.get(0))?,
        oldest_due_ms: oldest
            .map(|since| u64::try_from(now.saturating_sub(since) / 1_000).unwrap_or(0)),
        lanes: 1,
        lanes_leased: count_now(sql::STATS_LEASED)?,
        relays: count_now(sql::RELAYS_COUNT)?,
    })
}

pub(super) fn message_status(row: &Row<'_>, now: i64) -> rusqlite::Result<MessageStatus> {
    let seq: Option<i64> = row.get(3)?;
    let due_at: Option<i64> = row.get(8)?;
    let retry_at: Option<i64> = row.get(9)?;
    let held: Option<bool> = row.get(12)?;
    let quarantined_at: Option<i64> = row.get(13)?;
    // NULL unless the message is parked.
    let paused: Option<bool> = row.get(16)?;
    let attempts = row.get::<_, Option<u32>>(10)?.unwrap_or(0);
    let last_error = text(row, 11)?;
    let flags = Flags {
        is_quarantined: quarantined_at.is_some(),
        is_held: held == Some(true),
        is_paused: paused,
        has_retry_time: retry_at.is_some(),
        has_failed: attempts > 0 || last_error.is_some(),
        is_due_later: due_at.is_some_and(|due_at| due_at > now),
    };
    let place = seq.map_or(Place::Gone, |_| flags.place());
    let sent_at: Option<i64> = row.get(7)?;
    Ok(MessageStatus {
        id: text(row, 0)?.unwrap_or_default(),
        source: text(row, 1)?.unwrap_or_default(),
        place,
        topic: text(row, 4)?.unwrap_or_default(),
        key: text(row, 5)?,
        seq,
        lane: seq.map(|_| 0),
        body_bytes: row.get(6)?,
        sent_at: sent_at.or(row.get(2)?).and_then(time),
        due_at: due_at.and_then(time),
        retry_at: retry_at.filter(|_| paused.is_none()).and_then(time),
        attempts,
        last_error,
        owner: seq.and(text(row, 15)?),
        held_behind: text(row, 14)?,
    })
}

/// Reads a column for display. Invalid UTF-8 becomes replacement characters.
pub(super) fn text(row: &Row<'_>, at: usize) -> rusqlite::Result<Option<String>> {
    Ok(match row.get_ref(at)? {
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => {
            Some(String::from_utf8_lossy(bytes).into_owned())
        }
        _ => None,
    })
}

fn time(micros: i64) -> Option<Timestamp> {
    Timestamp::from_microsecond(micros).ok()
}
