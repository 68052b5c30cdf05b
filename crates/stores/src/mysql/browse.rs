//! Describes single messages and pages of them.

use std::collections::{BTreeSet, HashMap};

use async_trait::async_trait;
use bytes::Bytes;
use sendoff_core::Result;
use sendoff_core::message::Headers;
use sendoff_core::store::{
    Holder, ListedMessage, MessageStatus, Place, QuarantinedMessage, TailAdmin, Which,
};

use super::connection::{Connection, ResultSet, last};
use super::executor::Row;
use super::sql::{admin as sql, browse as scans};
use super::store::MySqlStore;
use super::trigger;
use crate::sql::browse::{Browse, Index, Scan};
use crate::sql::outbox::Flags;
use crate::sql::value::{Fields, Value};

/// Columns after the status.
const QUARANTINED_AT: usize = 14;
const REASON: usize = 18;
const KEY_HASH: usize = 19;
const HEADERS: usize = 20;

/// Reads the status columns. A message that has left the outbox has no seq.
pub(super) fn status(row: &Row) -> MessageStatus {
    let lane = row.maybe_integer(4).map(|_| row.number(4));
    let flags = Flags {
        is_quarantined: row.maybe_integer(QUARANTINED_AT).is_some(),
        is_held: row.bool(13),
        is_paused: row.maybe_integer(17).map(|paused| paused != 0),
        has_retry_time: row.maybe_integer(10).is_some(),
        has_failed: row.number::<u32>(11) > 0 || row.maybe_text(12).is_some(),
        is_due_later: row.bool(9),
    };
    MessageStatus {
        topic: row.text(5),
        key: row.maybe_text(6),
        seq: lane.map(|_| row.integer(2)),
        lane,
        body_bytes: lane.map(|_| row.number(7)),
        sent_at: row.maybe_time(3),
        due_at: row.maybe_time(8),
        retry_at: row.maybe_time(10),
        attempts: row.number(11),
        last_error: row.maybe_text(12),
        held_behind: row.maybe_text(15),
        owner: row.maybe_text(16),
        ..MessageStatus::new(row.text(0), row.text(1), lane.map_or(Place::Gone, |_| flags.place()))
    }
}

/// Pairs each row of [`sql::describe`] with the number of rows that it holds.
async fn with_held(from: &mut Connection, rows: Vec<Row>, limit: u32) -> Result<Vec<(Row, u64)>> {
    let hash = |row: &Row| row.maybe_integer(KEY_HASH);
    let hashes: BTreeSet<i64> = rows.iter().filter_map(hash).collect();
    let counts = from.each(sql::count_held(hashes.into_iter(), limit)).await?;
    let counts: HashMap<i64, u64> =
        counts.into_iter().map(ResultSet::row).map(|row| (row.integer(0), row.number(1))).collect();
    let pair = |row| {
        let held = hash(&row).and_then(|hash| counts.get(&hash).copied());
        (row, held.unwrap_or(0))
    };
    Ok(rows.into_iter().map(pair).collect())
}

/// Converts a row of the text protocol, in which these columns are integers.
fn fields(row: &Row, integers: &[usize]) -> Fields {
    let value = |column| match row.maybe_bytes(column) {
        _ if integers.contains(&column) => row.maybe_integer(column).map(Value::Integer),
        bytes => bytes.map(|bytes| Value::Blob(bytes.to_vec())),
    };
    Fields::new((0..row.0.len()).map(|column| value(column).unwrap_or(Value::Null)).collect())
}

#[async_trait]
impl Browse for MySqlStore {
    fn runs(&self, index: Index) -> u32 {
        if index == Index::Ready { scans::LANES } else { 1 }
    }

    async fn scan(&self, scan: &Scan<'_>) -> Result<Vec<Fields>> {
        let mut connection = self.admin.get("listing messages").await?;
        let [scanned] = last(connection.batch(scans::scan(scan)).await?);
        Ok(scanned.rows.iter().map(|row| fields(row, &[0, 1, 3])).collect())
    }

    async fn describe(&self, seqs: &[i64]) -> Result<Vec<ListedMessage>> {
        let mut connection = self.admin.get("describing messages").await?;
        let rows = connection.rows(sql::describe(seqs.iter().copied(), false)).await?;
        let rows = with_held(&mut connection, rows, ListedMessage::HELD_MAX).await?;
        let listed = |(row, held): (Row, u64)| {
            ListedMessage::new(status(&row), row.maybe_text(REASON), held)
        };
        Ok(rows.into_iter().map(listed).collect())
    }

    async fn extras(&self, seq: i64) -> Result<Option<Fields>> {
        let mut connection = self.admin.get("describing a message").await?;
        Ok(connection.rows(scans::extras(seq)).await?.first().map(|row| fields(row, &[0, 2])))
    }
}

pub(super) async fn quarantined(
    from: &mut Connection,
    after: i64,
    rows_max: u32,
    count_max: u32,
) -> Result<Vec<QuarantinedMessage>> {
    let keys = trigger::keys(from).await?;
    let seqs = from.rows(sql::quarantined(keys, &Which::All, after, rows_max)).await?;
    let rows = from.rows(sql::describe(seqs.iter().map(|row| row.integer(0)), true)).await?;
    let message = |(row, holds): (Row, u64)| {
        let MessageStatus { id, source, topic, key, attempts, last_error, body_bytes, .. } =
            status(&row);
        let headers = row.maybe_bytes(HEADERS).and_then(|json| Headers::from_json(json).ok());
        Some(QuarantinedMessage {
            seq: row.integer(2),
            id,
            source,
            topic,
            key,
            headers: headers.unwrap_or_default(),
            body_bytes: body_bytes?,
            reason: row.text(REASON),
            error: last_error.unwrap_or_default(),
            attempts,
            quarantined_at: row.maybe_time(QUARANTINED_AT)?,
            holds,
        })
    };
    Ok(with_held(from, rows, count_max).await?.into_iter().filter_map(message).collect())
}

pub(super) async fn holders(
    from: &mut Connection,
    rows_max: u32,
    count_max: u32,
) -> Result<Vec<Holder>> {
    let counts = from.rows(sql::holders(rows_max, count_max)).await?;
    let seqs = counts.iter().filter_map(|row| row.maybe_integer(0));
    let rows = from.rows(sql::describe(seqs, false)).await?;
    let holder = |row: &Row| {
        let MessageStatus { id, source, topic, key, attempts, retry_at, last_error, place, .. } =
            status(row);
        let seq = row.integer(2);
        let holds = counts.iter().find(|row| row.integer(0) == seq).map_or(0, |row| row.number(1));
        Holder { seq, id, source, topic, key, place, attempts, retry_at, error: last_error, holds }
    };
    let mut holders: Vec<Holder> = rows.iter().map(holder).collect();
    holders.sort_by_key(|holder| std::cmp::Reverse(holder.holds));
    Ok(holders)
}

#[async_trait]
impl TailAdmin for MySqlStore {
    async fn recent(&self, rows_max: u32) -> Result<Vec<MessageStatus>> {
        let mut connection = self.admin.get("reading recent messages").await?;
        let keys = trigger::keys(&mut connection).await?;
        let mut rows = connection.rows(sql::recent(keys, rows_max)).await?;
        rows.sort_by_key(|row| row.integer(2));
        Ok(rows
            .iter()
            .map(|row| MessageStatus { seq: row.maybe_integer(2), ..status(row) })
            .collect())
    }

    async fn bodies(&self, seqs: &[i64], bytes_max: u32) -> Result<Vec<(i64, Bytes)>> {
        let mut connection = self.admin.get("reading bodies").await?;
        let rows = connection.rows(sql::bodies(seqs, bytes_max)).await?;
        Ok(rows.into_iter().map(|mut row| (row.integer(0), row.take_bytes(1).into())).collect())
    }
}
