//! Member changes too large for one transaction: making members pending, or marking them missing.
//!
//! The committing transaction records the change in the header. Members are then moved in separate
//! idempotent transactions. Any reader of such a header finishes the move first, so a half-changed
//! barrier is never visible, even after a crash.

use sendoff_core::barrier::{BarrierId, MemberName};
use sendoff_core::{Error, ErrorKind, Result};

use super::READING;
use super::header::{Header, header_key};
use super::member::{Kind, MemberRecord, MemberState, is_pending, name_of};
use crate::dynamodb::rows::{Key, Row, flag, number, text};
use crate::dynamodb::sql;
use crate::dynamodb::store::DynamoDbStore;
use crate::dynamodb::table::{Action, Ended, Expression, Range, TransactItem, pause};

const OPERATION: &str = "updating a barrier's members";
/// Members per transaction, at up to five actions each.
const AT_ONCE: usize = 20;
/// Attempts when other calls contend for the same rows.
const TRIES_MAX: u32 = 12;

fn staged_partition(header: &Header, at: &str) -> String {
    format!("g/{}/{at}", header.plain.id.tenant())
}

/// Builds the staged row of a new or reopened member.
pub(super) fn staged_row(
    at: &str,
    header: &Header,
    name: &MemberName,
    (again, known): (bool, &MemberRecord),
) -> Row {
    let group = (!known.group.is_empty()).then(|| text(&known.group));
    Row::at(&Key::new(staged_partition(header, at), name.as_bytes()))
        .with_maybe("in_group", group)
        .with("is_again", flag(again))
        .with_ttl(header.plain.expires_at)
}

impl DynamoDbStore {
    /// Returns a barrier's header after finishing any member moves that it records. An expired
    /// header is returned until DynamoDB deletes it.
    pub(in crate::dynamodb) async fn header(&self, id: &BarrierId) -> Result<Option<Header>> {
        for tries in 0..TRIES_MAX {
            let Some(row) = self.table.get(READING, &header_key(id)).await? else {
                return Ok(None);
            };
            let header = Header::read(id, &row)?;
            let is_done = if header.is_expired(self.now()) {
                true
            } else if let Some(at) = &header.staged {
                self.move_staged(&header, at).await?;
                false
            } else if header.is_closing {
                self.give_up(&header).await?;
                false
            } else {
                true
            };
            if is_done {
                return Ok(Some(header));
            }
            if tries > 1 {
                tokio::time::sleep(pause(tries)).await;
            }
        }
        Err(Error::new(ErrorKind::Conflict, OPERATION).subject(id.to_string()))
    }

    async fn move_staged(&self, header: &Header, at: &str) -> Result<()> {
        let partition = staged_partition(header, at);
        let move_one = |row: &Row| -> Result<Option<Vec<TransactItem>>> {
            let name = name_of(row)?;
            let group = row.maybe_text("in_group").unwrap_or_default().to_owned();
            let known = MemberRecord { group, state: MemberState::Pending(header.plain.epoch) };
            let mut parts = vec![taken(row)?];
            for row in known.rows(header, &name)? {
                parts.push(TransactItem {
                    key: row.key()?,
                    action: Action::Put(row),
                    condition: None,
                });
            }
            if row.flag("is_again") {
                parts.extend(delete_other_rows(header, &name));
            }
            Ok(Some(parts))
        };
        self.move_all(&partition, move_one).await?;
        let is_staged = Expression::with(
            sql::IS_STAGED,
            vec![(":incarnation", text(&header.plain.incarnation)), (":staged", text(at))],
        );
        let placed = Expression::plain(sql::CLEAR_STAGED);
        let key = header_key(&header.plain.id);
        self.table.update(OPERATION, &key, &placed, Some(&is_staged)).await.map(drop)
    }

    /// Marks pending members as missing. A concurrent acknowledgement counts or is refused as late.
    async fn give_up(&self, header: &Header) -> Result<()> {
        let move_one = |row: &Row| -> Result<Option<Vec<TransactItem>>> {
            let known = MemberRecord::read(Kind::Pending, row)?;
            let MemberState::Pending(since) = known.state else { return Ok(None) };
            if since > header.plain.epoch {
                // Another call finished closing, and the barrier has since been reopened.
                return Ok(None);
            }
            let mut parts =
                vec![TransactItem { condition: Some(is_pending(since)), ..taken(row)? }];
            let known = MemberRecord { state: MemberState::Missing, ..known };
            for row in known.rows(header, &name_of(row)?)? {
                parts.push(TransactItem {
                    key: row.key()?,
                    action: Action::Put(row),
                    condition: None,
                });
            }
            Ok(Some(parts))
        };
        self.move_all(&Kind::Pending.partition(header), move_one).await?;
        let next = (":next", number(header.version + 1));
        let closed = Expression::with(sql::CLOSED, vec![(":no", flag(false)), next]);
        let key = header_key(&header.plain.id);
        self.table.update(OPERATION, &key, &closed, Some(&header.if_unchanged())).await.map(drop)
    }

    /// Moves a partition's rows in batches, until none is left or `move_one` returns `None`.
    async fn move_all(
        &self,
        partition: &str,
        move_one: impl Fn(&Row) -> Result<Option<Vec<TransactItem>>> + Send,
    ) -> Result<()> {
        let (mut tries, mut first) = (0, None);
        while tries < TRIES_MAX {
            let rows = self.table.query(OPERATION, partition, Range::default(), AT_ONCE).await?;
            let Some(row) = rows.first() else { return Ok(()) };
            // Progress by other calls also resets the attempts.
            if first.replace(row.key()?) != Some(row.key()?) {
                tries = 0;
            }
            let mut parts = Vec::new();
            for row in &rows {
                let Some(moves) = move_one(row)? else { return Ok(()) };
                parts.extend(moves);
            }
            if self.table.transact(OPERATION, &parts).await? != Ended::Done {
                // Another call is moving them too, or a member was acknowledged.
                tokio::time::sleep(pause(tries)).await;
                tries += 1;
            }
        }
        Err(Error::new(ErrorKind::Conflict, OPERATION).subject(&self.table.address))
    }

    /// Extends the TTL of a reopened barrier's member rows to its new expiry.
    pub(in crate::dynamodb) async fn extend_ttl(&self, header: &Header) -> Result<()> {
        let until = (":ttl", number(header.plain.expires_at.as_second()));
        let (extend, there) =
            (Expression::with(sql::SET_TTL, vec![until]), Expression::plain(sql::IS_THERE));
        for kind in Kind::ALL {
            let mut after = None;
            loop {
                let rows = self.member_rows(header, kind, after.as_ref(), PAGE).await?;
                for some in rows.chunks(AT_ONCE) {
                    let keys = some.iter().map(Row::key).collect::<Result<Vec<_>>>()?;
                    let extend = keys
                        .iter()
                        .map(|key| self.table.update(OPERATION, key, &extend, Some(&there)));
                    futures_util::future::try_join_all(extend).await?;
                }
                let Some(last) = rows.last().filter(|_| rows.len() == PAGE) else { break };
                after = Some(name_of(last)?);
            }
        }
        Ok(())
    }
}

/// Rows per query.
const PAGE: usize = 1_000;

/// Returns the action that deletes a row, on condition that it exists.
fn taken(row: &Row) -> Result<TransactItem> {
    let there = Some(Expression::plain(sql::IS_THERE));
    Ok(TransactItem { key: row.key()?, action: Action::Delete, condition: there })
}

/// Returns actions that delete all of a member's rows except the pending one.
pub(super) fn delete_other_rows(
    header: &Header,
    name: &MemberName,
) -> impl Iterator<Item = TransactItem> {
    let kinds = [Kind::Resolved, Kind::Failed, Kind::Missing];
    kinds
        .map(|kind| TransactItem {
            key: kind.key(header, name),
            action: Action::Delete,
            condition: None,
        })
        .into_iter()
}
