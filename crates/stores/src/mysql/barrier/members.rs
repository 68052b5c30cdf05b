//! Reads and writes the members of a barrier whose header has been read.

use std::collections::{BTreeMap, HashMap};

use sendoff_core::Result;
use sendoff_core::barrier::plain::{BarrierCounts, EXCLUDED, Found, Header, Members, Resolution};
use sendoff_core::barrier::{Member, MemberName};
use sendoff_core::message::{Headers, TopicPattern};
use sendoff_core::store::delivery::Cancellation;
use sendoff_core::time::Timestamp;

use super::ledger::Ledger;
use crate::mysql::executor::Executor;
use crate::mysql::fields::{execute, query, size};
use crate::mysql::sql::barrier as sql;
use crate::mysql::trigger;
use crate::sql::barrier::{batch, header, rows};
use crate::sql::value::{Fields, Value};

/// Limits for one statement. With 1,000 values or more, MariaDB turns an `IN` list into a join.
const STATEMENT_ROWS_MAX: usize = 250;
const STATEMENT_BYTES_MAX: usize = 256 << 10;

impl<E: Executor> Ledger<'_, E> {
    /// Writes rows in statements of bounded size, and returns the affected rows.
    pub(super) async fn write_rows<const N: usize>(
        &mut self,
        sql: fn(usize) -> String,
        rows: Vec<[Value; N]>,
    ) -> Result<u64, E::Error> {
        let (mut values, mut bytes, mut affected) = (Vec::new(), 0, 0);
        let count = rows.len();
        for (written, row) in (1..).zip(rows) {
            bytes += size(&row);
            values.extend(row);
            let held = values.len() / N;
            if written == count || held == STATEMENT_ROWS_MAX || bytes >= STATEMENT_BYTES_MAX {
                affected += execute(self.executor, &sql(held), std::mem::take(&mut values)).await?;
                bytes = 0;
            }
        }
        Ok(affected)
    }

    /// The group and state of each of these members that exists.
    async fn look_up(
        &mut self,
        no: i64,
        names: &[MemberName],
    ) -> Result<HashMap<MemberName, (String, Found)>, E::Error> {
        let mut members = HashMap::with_capacity(names.len());
        for chunk in names.chunks(STATEMENT_ROWS_MAX) {
            let mut values = vec![Value::Integer(self.counts(no).generation), Value::Integer(no)];
            values.extend(chunk.iter().map(Value::name));
            for mut row in query(self.executor, &sql::find(chunk.len()), values).await? {
                let (name, group, found) = rows::found(&mut row).map_err(E::wrap)?;
                members.insert(name, (group, found));
            }
        }
        Ok(members)
    }
}

/// The values of [`sql::overwrite`]; `resolved` is the time, channel and outcome.
fn row(no: i64, name: &MemberName, group: &str, state: i64, resolved: [Value; 3]) -> [Value; 7] {
    let [at, channel, outcome] = resolved;
    let (no, state) = (Value::Integer(no), Value::Integer(state));
    [no, Value::name(name), Value::text(group), state, at, channel, outcome]
}

impl<E: Executor> Members for Ledger<'_, E> {
    async fn tallies(&mut self, no: i64) -> Result<BarrierCounts, E::Error> {
        Ok(self.counts(no).totals.clone())
    }

    async fn add(&mut self, no: i64, members: &[Member]) -> Result<u64, E::Error> {
        let mut groups: BTreeMap<&str, Vec<&MemberName>> = BTreeMap::new();
        for member in members {
            groups.entry(&member.group).or_default().push(&member.name);
        }
        let (pending, mut total) = (self.counts(no).generation, 0);
        for (group, mut names) in groups {
            // Inserting in key order fills pages.
            names.sort_unstable();
            for chunk in names.chunks(STATEMENT_ROWS_MAX) {
                let mut rows = Vec::with_capacity(chunk.len());
                for name in chunk {
                    let [no, state] = [no, pending].map(Value::Integer);
                    rows.push([no, Value::name(name), Value::text(group), state]);
                }
                let added = self.write_rows(sql::add, rows).await?;
                self.counts(no).group(group).pending += added;
                total += added;
            }
        }
        self.save_counts(no).await.map(|()| total)
    }

    async fn find(
        &mut self,
        no: i64,
        names: &[MemberName],
    ) -> Result<Vec<Option<Found>>, E::Error> {
        let mut members = self.look_up(no, names).await?;
        Ok(names.iter().map(|name| members.remove(name).map(|(_, found)| found)).collect())
    }

    async fn resolve(
        &mut self,
        no: i64,
        resolutions: &[Resolution<'_>],
        at: Timestamp,
        channel: &str,
    ) -> Result<Vec<bool>, E::Error> {
        let names: Vec<_> = resolutions.iter().map(|one| one.member.clone()).collect();
        let mut pending = self.look_up(no, &names).await?;
        pending.retain(|_, (_, found)| found.resolved.is_none() && !found.missing);
        let (counts, mut rows) = (self.counts(no), Vec::new());
        for one in resolutions {
            let Some((group, _)) = pending.get(one.member) else { continue };
            let group_counts = counts.group(group);
            group_counts.pending = group_counts.pending.saturating_sub(1);
            *(if one.ok { &mut group_counts.ok } else { &mut group_counts.failed }) += 1;
            let state = if one.ok { sql::SUCCEEDED } else { sql::FAILED };
            let resolved = [Value::time(at), Value::text(channel), Value::text(one.encoded)];
            rows.push(row(no, one.member, group, state, resolved));
        }
        if !rows.is_empty() {
            counts.totals.last_ack_at = counts.totals.last_ack_at.max(Some(at));
            self.write_rows(sql::overwrite, rows).await?;
            self.save_counts(no).await?;
        }
        Ok(names.iter().map(|name| pending.contains_key(name)).collect())
    }

    async fn give_up(&mut self, no: i64) -> Result<u64, E::Error> {
        let counts = self.counts(no);
        let pending = counts.totals.whole().pending;
        counts.generation += 1;
        for group_counts in counts.totals.groups.values_mut() {
            group_counts.missing += std::mem::take(&mut group_counts.pending);
        }
        self.save_counts(no).await.map(|()| pending)
    }

    async fn reopen(&mut self, no: i64, names: Option<&[MemberName]>) -> Result<u64, E::Error> {
        let pending = self.counts(no).generation;
        let Some(names) = names else {
            for group_counts in self.counts(no).totals.groups.values_mut() {
                group_counts.pending += std::mem::take(&mut group_counts.failed)
                    + std::mem::take(&mut group_counts.missing);
            }
            self.save_counts(no).await?;
            return execute(self.executor, &sql::reopen_all(pending), [Value::Integer(no)]).await;
        };
        let mut rows = Vec::new();
        for (name, (group, found)) in self.look_up(no, names).await? {
            let group_counts = self.counts(no).group(&group);
            let count = match found.resolved {
                Some((outcome, ..)) if !outcome.is_ok() => &mut group_counts.failed,
                None if found.missing => &mut group_counts.missing,
                _ => continue,
            };
            *count = count.saturating_sub(1);
            group_counts.pending += 1;
            rows.push(row(no, &name, &group, pending, [const { Value::Null }; 3]));
        }
        let reopened = rows.len() as u64;
        self.write_rows(sql::overwrite, rows).await?;
        self.save_counts(no).await.map(|()| reopened)
    }

    async fn any_pending(&mut self, no: i64) -> Result<bool, E::Error> {
        Ok(!self.names(no, true, None, 1).await?.is_empty())
    }

    async fn any_failed(&mut self, no: i64) -> Result<bool, E::Error> {
        let values = [Value::Integer(no), Value::text(EXCLUDED)];
        Ok(self.counts(no).totals.whole().failed > 0
            && !query(self.executor, &sql::any_failed(), values).await?.is_empty())
    }

    // A plain read is enough: callers' transactions use it only to suggest similar names.
    async fn names(
        &mut self,
        no: i64,
        pending: bool,
        after: Option<&MemberName>,
        limit: u32,
    ) -> Result<Vec<MemberName>, E::Error> {
        let sql = sql::names(pending.then_some(self.counts(no).generation));
        let values = [Value::Integer(no), rows::after(after), Value::Integer(limit.into())];
        let mut rows = query(self.executor, &sql, values).await?;
        rows.iter_mut().map(Fields::name).collect::<Result<_>>().map_err(E::wrap)
    }

    async fn set_continuation_headers(
        &mut self,
        no: i64,
        headers: &Headers,
    ) -> Result<(), E::Error> {
        let values = [Value::Text(headers.to_json()), Value::Integer(no)];
        execute(self.executor, header::SET_CONTINUATION_HEADERS, values).await.map(drop)
    }

    async fn continuation_headers(&mut self, no: i64) -> Result<Headers, E::Error> {
        // The barrier may be newer than the transaction's snapshot.
        let sql = format!("{} FOR UPDATE", header::CONTINUATION_HEADERS);
        let rows = query(self.executor, &sql, [Value::Integer(no)]).await?;
        header::continuation_headers(rows).map_err(E::wrap)
    }

    async fn set_answered_by(&mut self, no: i64, topics: &[TopicPattern]) -> Result<(), E::Error> {
        execute(self.executor, batch::SET_ANSWERED_BY, batch::answered_by(no, topics))
            .await
            .map(drop)
    }

    async fn is_batch(&mut self, header: &Header) -> Result<bool, E::Error> {
        let sql = sql::is_batch(trigger::keys(self.executor).await?);
        Ok(!query(self.executor, sql, batch::is_batch_values(header)).await?.is_empty())
    }

    async fn cancellation(&mut self, no: i64) -> Result<Option<Cancellation>, E::Error> {
        query(
            self.executor,
            &format!("{} FOR UPDATE", batch::CANCELLATION),
            vec![Value::Integer(no)],
        )
        .await
        .map(batch::to_cancellation)
    }

    async fn set_cancellation(&mut self, no: i64, how: Cancellation) -> Result<(), E::Error> {
        let values = vec![Value::text(how.as_str()), Value::Integer(no)];
        execute(self.executor, batch::SET_CANCELLATION, values).await.map(drop)
    }

    async fn set_final(
        &mut self,
        no: i64,
        names: &[MemberName],
        outcome: &str,
    ) -> Result<(), E::Error> {
        for names in names.chunks(STATEMENT_ROWS_MAX) {
            let mut values = vec![Value::text(outcome), Value::Integer(no)];
            values.extend(names.iter().map(Value::name));
            execute(self.executor, &sql::set_final(names.len()), values).await?;
        }
        Ok(())
    }

    async fn set_last_failure(
        &mut self,
        no: i64,
        names: &[MemberName],
        outcome: &str,
    ) -> Result<(), E::Error> {
        for names in names.chunks(STATEMENT_ROWS_MAX) {
            let mut values = vec![Value::text(outcome), Value::Integer(no)];
            values.extend(names.iter().map(Value::name));
            execute(self.executor, &sql::set_last_failure(names.len()), values).await?;
        }
        Ok(())
    }

    async fn repairable(
        &mut self,
        no: i64,
        names: &[MemberName],
    ) -> Result<Vec<MemberName>, E::Error> {
        let mut rows = Vec::new();
        for names in names.chunks(STATEMENT_ROWS_MAX) {
            let mut values = vec![Value::Integer(no)];
            values.extend(names.iter().map(Value::name));
            rows.extend(query(self.executor, &sql::repairable(names.len()), values).await?);
        }
        rows.iter_mut().map(Fields::name).collect::<Result<_>>().map_err(E::wrap)
    }

    async fn pending_final(
        &mut self,
        no: i64,
        after: Option<&MemberName>,
    ) -> Result<Vec<(MemberName, String)>, E::Error> {
        let values =
            [Value::Integer(no), rows::after(after), Value::Integer(self.counts(no).generation)];
        batch::to_final(query(self.executor, sql::PENDING_FINAL, values).await?).map_err(E::wrap)
    }

    async fn resolved_since(&mut self, no: i64, after: Timestamp) -> Result<u64, E::Error> {
        let values = vec![Value::Integer(no), Value::time(after)];
        self.one(sql::RESOLVED_SINCE, values, Fields::count).await
    }
}
