//! Assembles the write that stores results, fans out and claims.

use std::borrow::Cow;
use std::collections::BTreeSet;

use sendoff_core::store::delivery::{Claims, Exchange, Update};
use sendoff_core::{ErrorKind, Result};

use super::statement::Statement;
use super::{
    Deliveries, Purpose, application, claim, floor, groups, limits, locked, overtaken, queues,
    read, report, row, schedule, write, write_limit,
};
use crate::sql::dialect::Dialect;

/// Who stores the updates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Writer {
    /// Equal changes share a statement, so [`Claims::lost`] may be incomplete.
    Worker,
    /// Each update has a statement of its own, and the write waits for the disk.
    Operator,
}

impl Deliveries {
    /// Results that do not fit in one transaction take several, of which the last makes the claims.
    pub(super) async fn store_and_claim(
        &self,
        exchange: &Exchange,
        writer: Writer,
    ) -> Result<Claims> {
        // The claim on a line's first delivery keeps other workers out, so it must outlast the changes behind it.
        let mut updates = Vec::from_iter(&exchange.updates);
        if writer == Writer::Worker {
            updates.sort_by_key(|update| update.claim.is_some());
        }

        let mut parts = self.limit.split(&updates, |update| write_limit::of_update(update));
        let Some(last) = parts.pop() else { return self.exchange_unlocked(exchange, writer).await };

        let mut earlier = Claims::default();
        for part in &parts {
            let mut results = Exchange::default();
            results.updates = part.items.iter().copied().cloned().collect();

            let stored =
                self.limit.adapt(part.weight, self.exchange_unlocked(&results, writer).await)?;
            earlier.lost.extend(stored.lost);
            earlier.locked.extend(stored.locked);
        }

        let mut rest = Cow::Borrowed(exchange);
        if !parts.is_empty() {
            rest.to_mut().updates = last.items.iter().copied().cloned().collect();
        }
        let mut claims =
            self.limit.adapt(last.weight, self.exchange_unlocked(&rest, writer).await)?;

        claims.lost.splice(..0, earlier.lost);
        claims.locked.extend(earlier.locked);
        Ok(claims)
    }

    /// One transaction, without the updates whose rows another session has locked.
    async fn exchange_unlocked(&self, exchange: &Exchange, writer: Writer) -> Result<Claims> {
        let expects_locks =
            self.last_lock.is_recent() || exchange.updates.iter().any(|one| one.may_be_running);
        if !expects_locks {
            match self.try_exchange(exchange, writer, None).await {
                Err(error)
                    if error.kind() == ErrorKind::Locked && self.dialect != Dialect::Sqlite => {}
                result => return result,
            }
        }
        let locked = self.locked(&exchange.updates).await?;
        let mut rest = Cow::Borrowed(exchange);
        if !locked.is_empty() {
            rest.to_mut().updates.retain(|one| !locked.contains(&one.seq));
        }
        self.try_exchange(&rest, writer, Some(locked)).await
    }

    /// `locked` has the updates that were left out, if a search for locks came first.
    async fn try_exchange(
        &self,
        exchange: &Exchange,
        writer: Writer,
        locked: Option<BTreeSet<i64>>,
    ) -> Result<Claims> {
        let (dialect, mut statements) = (self.dialect, Vec::new());
        // After a search, a lock is most likely another worker's search, which is worth waiting for.
        if locked.is_none() && !exchange.updates.is_empty() {
            statements.extend(locked::fail_if_locked(dialect, |sql| {
                write::table_of(sql, exchange.updates.iter())
            }));
        }
        let alike = add_updates(&mut statements, dialect, exchange, writer)?;
        let claims_from = statements.len();
        if !exchange.successors.is_empty() {
            statements.push(dialect.statement(|sql| claim::successors(sql, exchange)));
        }

        let mut fan_out = self.fan_out_within(exchange).unwrap_or_default();
        let mut claims = Claims::default();
        claims.locked = locked.unwrap_or_default();
        claims.has_fanned_out = !fan_out.statements.is_empty();
        statements.append(&mut fan_out.statements);
        statements.extend(claim::wants(dialect, exchange)?);
        let limits_stored_by = add_grant(&mut statements, dialect, exchange);

        let purpose = if writer == Writer::Operator || claims.has_fanned_out {
            Purpose::Durable
        } else {
            Purpose::Work
        };
        let (counts, mut results) = if statements.len() == claims_from {
            (self.write(purpose, statements).await?, Vec::new())
        } else {
            let rows = dialect.statement(|sql| read::claimed(sql, exchange.claim));
            let pauses = dialect.statement(|_| queues::PAUSES.to_owned());
            let result =
                self.database.claim(purpose, statements, claims_from, vec![rows, pauses]).await;
            self.limit.adapt(fan_out.weight, result)?
        };
        claims.is_grant_outdated = limits_stored_by.is_some_and(|place| counts[place] == 0);
        let unmatched = alike.into_iter().filter(|(place, _)| counts[*place] == 0);
        claims.lost = unmatched.flat_map(|(_, seqs)| seqs).collect();
        claims.pauses = queues::Page::parse(results.pop().unwrap_or_default()).pauses;
        claims.rows = row::in_seq_order(results.pop().unwrap_or_default());

        if fan_out.leaves_unclaimed(&claims.rows) {
            self.database.wake_workers();
        }
        Ok(claims)
    }
}

/// Returns the index of the statement that stores the limits, unless the grant is outdated.
fn add_grant(
    statements: &mut Vec<Statement>,
    dialect: Dialect,
    exchange: &Exchange,
) -> Option<usize> {
    let grant = &exchange.grant;
    statements.extend(grant.transfers.iter().map(|(name, subscriber)| {
        dialect.statement(|sql| limits::add_ticket(sql, name, subscriber, exchange.claim))
    }));

    let stored_by = (!grant.limits.is_empty()).then_some(statements.len());
    if stored_by.is_some() {
        statements.push(dialect.statement(|sql| limits::append(sql, exchange)));
        statements.push(dialect.statement(|sql| limits::delete_replaced(sql, exchange)));
    }

    if !grant.wants.is_empty() {
        statements.push(
            dialect
                .statement(|sql| groups::claim(sql, exchange, &limits::is_granted(sql, exchange))),
        );
    }
    stored_by
}

/// Returns each group of updates that share a statement: the statement's index, and their seqs.
fn add_updates(
    statements: &mut Vec<Statement>,
    dialect: Dialect,
    exchange: &Exchange,
    writer: Writer,
) -> Result<Vec<(usize, Vec<i64>)>> {
    let (mut updates, mut groups) = (Vec::from_iter(&exchange.updates), Vec::new());
    if writer == Writer::Worker {
        // The sort is stable, and an outcome is the last change of its delivery.
        updates.sort_by_key(|update| {
            (update.change.outcome(), update.change.outcome().and(update.state))
        });
    }
    statements.extend(exchange.updates.iter().filter_map(|update| {
        Some(application::keep_result(dialect, update.seq, update.claim?, update.result.as_ref()?))
    }));
    statements.extend(report::failures(dialect, &exchange.updates));
    statements
        .extend(exchange.updates.iter().filter_map(|update| schedule::record(dialect, update)));
    statements.extend(overtaken::by_results(dialect, &exchange.updates));
    let shares =
        |one: &&Update, next: &&Update| writer == Writer::Worker && write::are_alike(one, next);
    for alike in updates.chunk_by(shares) {
        statements.extend(write::change(dialect, alike)?);
        groups.push((statements.len() - 1, alike.iter().map(|one| one.seq).collect()));
    }
    statements.extend(report::successes(dialect, &exchange.updates));
    if writer == Writer::Worker {
        statements.extend(floor::raise(dialect, &exchange.updates));
    }
    statements.extend(claim::promote_after(dialect, &updates, &exchange.successors));
    Ok(groups)
}
