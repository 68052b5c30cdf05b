//! Claims a layout's rows so that one bad row neither stops the others nor is published repeatedly.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::store::{
    Cell, ClaimRequest, ClaimResult, Claimed, ClaimedRow, Content, Excluded, Mark, Marked,
    clean_error,
};
use sendoff_core::{Error, ErrorKind, Message, Result};
use tokio::time::Instant;

use super::claim::{CLAIMING, MARKING};
use super::named_sql::Params;
use super::plan;
use super::preview::read_one;
use super::refusal;
use super::sql::Reading;
use super::table::{Driver, Locked, Plan, RowKeys, Table, is_transient};
use super::terms::Terms;
use super::unmarked::{Published, fingerprint};

/// How long a claim spends on the marks of earlier rows.
const REMARK_FOR: Duration = Duration::from_millis(500);

/// How many held rows a claim checks one by one, while the key's expression fails on a later row.
const HELD_ROWS_PASSED_MAX: u32 = 100;

pub(crate) async fn claim<'a>(
    driver: &'a dyn Driver,
    request: &ClaimRequest,
    excluded: &Excluded,
) -> Result<Option<Box<dyn Claimed + 'a>>> {
    let mut plan = plan::current(driver).await?;
    if !plan.refusals.is_empty() {
        // The table may have been corrected.
        plan = plan::load(driver).await?;
        plan.check_relaying()?;
    }

    if let (true, Some(terms)) = (plan.is_provisional, &plan.terms) {
        if driver.ask(CLAIMING, &terms.any(terms.syntax.yes), Vec::new()).await?.is_empty() {
            return Ok(None);
        }
        plan = plan::load(driver).await?;
        plan.check_relaying()?;
    }
    let Some(terms) = &plan.terms else {
        let claim = (plan.statements.claim.clone(), limits(request));
        let locked = driver.lock(request, Arc::clone(&plan.statements), claim).await;
        return Ok(locked.map_err(|error| failed(driver, error))?.map(|locked| locked.claimed));
    };
    let claimer = Claimer { driver, request, plan: &plan, terms };
    let locked = claimer.next(excluded).await.map_err(|error| failed(driver, error))?;
    let Some(Locked { claimed, keys }) = locked else { return Ok(None) };

    let is_ambiguous = |row: &ClaimedRow| matches!(&row.content, Content::Message(message) if terms.layout.is_ambiguous(message));
    let Some(rows_before) = claimed.rows().iter().position(is_ambiguous) else {
        return Ok(Some(Box::new(Guarded { driver, plan, claimed, keys })));
    };

    claimed.give_back().await?;
    if rows_before == 0 {
        return Err(failed(driver, refusal::error(&[refusal::missing_source(&terms.layout)])));
    }

    // `status` samples only the next rows, so the relay must stop right at the refused one.
    let shorter = ClaimRequest { rows_max: rows_before, ..request.clone() };
    Box::pin(claim(driver, &shorter, excluded)).await
}

/// The table may have been altered, so the next call reads the catalog again.
fn failed(driver: &dyn Driver, error: Error) -> Error {
    if !is_transient(&error) {
        *driver.table().bound() = None;
    }
    driver.table().explain(error)
}

fn limits(request: &ClaimRequest) -> Params {
    let number = |n: usize| Cell::Integer(i64::try_from(n).unwrap_or(i64::MAX));
    vec![("rows_max", number(request.rows_max)), ("bytes_max", number(request.bytes_max))]
}

async fn is_pending(driver: &dyn Driver, terms: &Terms, key: &Cell) -> Result<bool> {
    Ok(!driver.ask(MARKING, &terms.still_pending(), vec![("seq", key.clone())]).await?.is_empty())
}

fn stays_pending() -> Error {
    Error::invalid(MARKING, "a row is still pending after it was marked as published")
        .advice("check `pending` and `on_published` in [layout], and the table's triggers")
}

struct Claimer<'a, 'b> {
    driver: &'a dyn Driver,
    request: &'b ClaimRequest,
    plan: &'b Plan,
    terms: &'b Terms,
}

impl<'a> Claimer<'a, '_> {
    async fn next(&self, excluded: &Excluded) -> Result<Option<Locked<'a>>> {
        self.mark_earlier_rows().await?;
        let (names, keys, is_full, unmarked) = {
            let mut unmarked = self.driver.table().unmarked();
            (unmarked.names(), unmarked.held_keys(), unmarked.is_full(), unmarked.error())
        };
        let mut all = excluded.clone();
        all.rows.extend(names);
        all.keys.extend(keys);
        let locked = if is_full { None } else { self.lock_except(&all).await? };
        // The relay must see an empty claim to readmit the rows that it excluded itself.
        let may_fail = is_full || (excluded.rows.is_empty() && excluded.keys.is_empty());
        match unmarked {
            Some(error) if locked.is_none() && may_fail => Err(error),
            _ => Ok(locked),
        }
    }

    async fn lock_except(&self, excluded: &Excluded) -> Result<Option<Locked<'a>>> {
        let (filter, mut params) = (self.terms.except(excluded), limits(self.request));
        for (name, list) in [("rows", &excluded.rows), ("keys", &excluded.keys)] {
            params.push((name, Cell::Text(serde_json::json!(list).to_string())));
        }

        // The plan's own statement, which an empty filter selects, leaves out held rows already.
        let unheld = self.terms.unheld(Reading::Message);
        let whole = if filter.is_empty() { String::new() } else { format!("{filter}{unheld}") };
        let error = match self.lock(&whole, Reading::Message, params.clone()).await {
            Err(error) if !is_transient(&error) => error,
            locked => return locked,
        };
        if self.terms.operands().iter().all(|operand| operand.name.is_some()) {
            return Err(error);
        }

        // An expression may fail on some row, so take the first one alone.
        let filter = filter + &self.terms.unheld(Reading::Key);
        let rows_max = if unheld.is_empty() { 1 } else { HELD_ROWS_PASSED_MAX };
        let first = self.terms.peek(&filter, Reading::Key, rows_max);
        let only_unheld = format!("{}{unheld}", self.terms.only());

        for row in self.driver.ask(CLAIMING, &first, params).await? {
            let Some(key) = row.get("seq") else { break };
            if read_one(self.driver, self.terms, key).await?.is_none() {
                return self.lock_one(key, Reading::Key).await;
            }

            let mut params = limits(self.request);
            params.push(("seq", key.clone()));
            let free = self.terms.peek(&only_unheld, Reading::Key, 1);
            if unheld.is_empty()
                || !self.driver.ask(CLAIMING, &free, params.clone()).await?.is_empty()
            {
                return self.lock(&only_unheld, Reading::Message, params).await;
            }
        }

        Err(error)
    }

    async fn lock_one(&self, key: &Cell, reading: Reading) -> Result<Option<Locked<'a>>> {
        let mut params = limits(self.request);
        params.push(("seq", key.clone()));
        self.lock(&self.terms.only(), reading, params).await
    }

    async fn lock(
        &self,
        filter: &str,
        reading: Reading,
        params: Params,
    ) -> Result<Option<Locked<'a>>> {
        let sql = match filter {
            "" => self.plan.statements.claim.clone(),
            _ => self.driver.table().parse(CLAIMING, &self.terms.claim(filter, reading))?,
        };
        self.driver.lock(self.request, Arc::clone(&self.plan.statements), (sql, params)).await
    }

    /// Marks, one by one, the rows that were published while the table rejected their marks.
    async fn mark_earlier_rows(&self) -> Result<()> {
        let (table, until) = (self.driver.table(), Instant::now() + REMARK_FOR);
        while Instant::now() < until {
            let Some(row) = table.unmarked().next() else { break };
            match self.mark_again(&row).await {
                Ok(true) => table.unmarked().remove(&row),
                Ok(false) => break,
                Err(error) if error.kind() == ErrorKind::Unreachable => return Err(error),
                Err(error) => table.unmarked().reject(row, &error),
            }
        }
        Ok(())
    }

    /// Returns `false` if another relay has the row.
    async fn mark_again(&self, row: &Published) -> Result<bool> {
        let Some(Locked { claimed, .. }) = self.lock_one(&row.key, Reading::Message).await? else {
            return Ok(!is_pending(self.driver, self.terms, &row.key).await?);
        };
        let same = claimed.rows().iter().find(|found| match &found.content {
            Content::Message(message) => fingerprint(message) == row.fingerprint,
            _ => false,
        });
        let Some(seq) = same.map(|found| found.seq) else {
            return claimed.give_back().await.map(|()| true);
        };
        claimed.mark(&[Mark { seq, verdict: ClaimResult::Published }]).await?;
        if is_pending(self.driver, self.terms, &row.key).await? {
            return Err(stays_pending());
        }
        Ok(true)
    }
}

/// A claim that remembers the rows that the table would not mark.
struct Guarded<'a> {
    driver: &'a dyn Driver,
    plan: Arc<Plan>,
    claimed: Box<dyn Claimed + 'a>,
    keys: RowKeys,
}

#[async_trait]
impl Claimed for Guarded<'_> {
    fn rows(&self) -> &[ClaimedRow] {
        self.claimed.rows()
    }

    fn row_name(&self, seq: i64) -> Option<String> {
        self.keys.get(&seq)?.1.clone()
    }

    async fn mark(self: Box<Self>, marks: &[Mark]) -> Result<Marked> {
        let Self { driver, plan, claimed, keys } = *self;
        let published = published(claimed.rows(), marks);
        let held_keys = held_keys(driver.table(), claimed.rows(), marks);
        let remember = |(seq, message): &(i64, Arc<Message>)| {
            let (key, name) = keys.get(seq)?.clone();
            Some(Published { key, name: name?, fingerprint: fingerprint(message), is_tried: false })
        };
        let first = published.first().and_then(remember);
        let is_repeat = first.as_ref().is_some_and(|row| driver.table().unmarked().repeats(row));
        let all = || published.iter().filter_map(remember).collect();
        // One timeout or deadlock only repeats the batch. A second must not begin a loop.
        let mut unmarked = RememberOnDrop {
            table: driver.table(),
            rows: if is_repeat { all() } else { Vec::new() },
            error: (ErrorKind::Timeout, "the mark did not finish in time".to_owned()),
        };
        let error = match claimed.mark(marks).await {
            Err(error) => error,
            Ok(marked) => {
                unmarked.rows.clear();
                skip_refused(driver, &keys, &held_keys, marks, &marked);
                if !has_no_effect(driver, &plan, first, is_repeat).await {
                    return Ok(marked);
                }
                stays_pending()
            }
        };
        if !is_transient(&error) {
            unmarked.rows = all();
        }
        unmarked.error = (error.kind(), error.to_string());
        Err(failed(driver, error))
    }

    async fn give_back(self: Box<Self>) -> Result<()> {
        self.claimed.give_back().await
    }
}

/// Remembers published rows even if the relay cancels their mark, as it does when a claim expires.
struct RememberOnDrop<'a> {
    table: &'a Table,
    rows: Vec<Published>,
    /// The error's kind and text.
    error: (ErrorKind, String),
}

impl Drop for RememberOnDrop<'_> {
    fn drop(&mut self) {
        if !self.rows.is_empty() {
            self.table.unmarked().add(std::mem::take(&mut self.rows), self.error.clone());
        }
    }
}

/// The published messages, in the order of their rows.
fn published(rows: &[ClaimedRow], marks: &[Mark]) -> Vec<(i64, Arc<Message>)> {
    let marks = marks.iter().filter(|mark| mark.verdict == ClaimResult::Published);
    let seqs: HashSet<i64> = marks.map(|mark| mark.seq).collect();
    let message = |row: &ClaimedRow| match &row.content {
        Content::Message(message) if seqs.contains(&row.seq) => {
            Some((row.seq, Arc::clone(message)))
        }
        _ => None,
    };
    rows.iter().filter_map(message).collect()
}

/// The message keys that these marks hold back, by the seq of the quarantined row.
fn held_keys(table: &Table, rows: &[ClaimedRow], marks: &[Mark]) -> HashMap<i64, String> {
    let is_holding = |mark: &&Mark| {
        matches!(mark.verdict, ClaimResult::Quarantined { .. }) && table.holds_keys()
    };
    let seqs: HashSet<i64> = marks.iter().filter(is_holding).map(|mark| mark.seq).collect();

    let holding = rows.iter().filter(|row| seqs.contains(&row.seq));
    holding.filter_map(|row| Some((row.seq, row.key.as_deref()?.to_owned()))).collect()
}

/// Whether a batch's first row is still pending after its mark. That costs a query, so it is checked
/// only if the layout has its own SQL for this, or the last batch began with the same message.
async fn has_no_effect(
    driver: &dyn Driver,
    plan: &Plan,
    first: Option<Published>,
    is_repeat: bool,
) -> bool {
    let (Some(terms), Some(first)) = (&plan.terms, first) else { return false };
    let rules = &terms.layout.rules;
    let is_suspect = is_repeat || rules.pending.is_some() || rules.on_published.is_some();
    is_suspect && is_pending(driver, terms, &first.key).await.unwrap_or(false)
}

/// Lets later claims pass over the rows that the relay went past but could not quarantine.
fn skip_refused(
    driver: &dyn Driver,
    keys: &RowKeys,
    held_keys: &HashMap<i64, String>,
    marks: &[Mark],
    marked: &Marked,
) {
    let table = driver.table();
    let Some(refused) = marked.refused.as_ref().filter(|_| table.can_quarantine()) else { return };
    for mark in marks.iter().filter(|mark| refused.seqs.contains(&mark.seq)) {
        if let ClaimResult::Quarantined { error, .. } = &mark.verdict
            && let Some((_, Some(name))) = keys.get(&mark.seq)
        {
            table.unmarked().skip(
                name.clone(),
                held_keys.get(&mark.seq).cloned(),
                clean_error(error),
            );
        }
    }
}
