//! Rule 7: with `discard_after`, a quarantine ends soon after its time, unless the message may still run.

use std::time::Duration;

use super::facts::{BATCH_CANCELS, Facts, SECOND, last, until};
use super::on_time::STARTS_WITHIN;
use crate::entries::{Conduct, Setting};
use crate::ledger::{Call, Expiry, Moment};
use crate::view::Row;

/// SQLite's clock counts milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);

pub(super) fn check(facts: &Facts<'_>) {
    for expiry in &facts.ledger.expiries {
        is_not_early(facts, expiry);
        if must_be_spared(facts, expiry) {
            facts.report("a message that may still run has expired", expiry.at, &expiry.row.job);
        }
    }

    for (job, history) in &facts.jobs {
        if facts.ever_has(&job.subscriber, Setting::DiscardAfter) && facts.copies(job) == 1 {
            is_not_late(facts, &history.rows);
        }
    }
}

fn is_not_early(facts: &Facts<'_>, Expiry { row, process, at, .. }: &Expiry) {
    let job = &row.job;
    let version = facts.ledger.processes[*process].version;
    let definition = facts.scenario.versions_of(&job.subscriber).nth(version);
    let kept_for = definition.and_then(|own| facts.world.discard_after(own));
    let Some(kept_for) = kept_for.filter(|_| row.is_quarantined()) else {
        return facts.report("a delivery expired that cannot expire", *at, job);
    };

    // A hung call is quarantined while it runs. In real time, a view's rows are older than its moment.
    let calls = facts.calls(job).iter().filter(|call| call.kept_claim && call.span.start < *at);
    let ran = calls.map(|call| if call.is_overdue { call.span.start } else { call.worked_until });
    let waited = facts.rows(job).iter().filter(|(seen_at, seen)| {
        facts.world.is_virtual() && seen_at < at && !seen.is_quarantined()
    });

    let free_until = ran.chain(waited.map(|(seen_at, _)| *seen_at)).max().unwrap_or_default();
    if facts.copies(job) == 1 && *at + ROUNDING < free_until + kept_for {
        facts.report("a quarantine expired early", *at, job);
    }
}

fn must_be_spared(facts: &Facts<'_>, Expiry { row, at, awaits_give_up, .. }: &Expiry) -> bool {
    let job = &row.job;

    // `barrier retry` refuses only a cancelled batch. A batch's list may lag behind its additions.
    let is_listed = facts.batch_of(&job.id).is_some_and(|batch| !facts.awaits_list(batch, *at));
    let awaits_retry =
        is_listed && facts.stays_member(job) && !facts.acted(BATCH_CANCELS, job, &until(*at));

    // With `latest`, a deploy runs no update that a newer one has overtaken.
    let is_final = facts.batch_of(&job.id).is_some()
        || facts.ever_has(&job.subscriber, Setting::Latest)
        || facts.copies(job) > 1;
    let last_call = facts.calls(job).iter().rfind(|call| call.span.start < *at);
    let cannot_decode = last_call.is_some_and(|call| {
        call.conduct == Conduct::CannotDecode
            && call.is_alone()
            && !facts.has_fault(&(call.span.start..*at))
            && call.kept_claim
    });
    let awaits_deploy = match row.reason.as_deref() {
        Some("no_route") => true,
        Some("permanent") => cannot_decode,
        _ => false,
    };

    *awaits_give_up || awaits_retry || (awaits_deploy && !is_final)
}

fn is_not_late(facts: &Facts<'_>, rows: &[(Moment, &Row)]) {
    let mut expirable_since = None;

    for (at, row) in rows {
        let definition = facts.current(&row.job.subscriber, *at);
        let kept_for = definition.and_then(|own| facts.world.discard_after(own));
        let Some(kept_for) = kept_for.filter(|_| can_expire(facts, row, *at)) else {
            expirable_since = None;
            continue;
        };

        // A requeue and the next quarantine can both fall between two views.
        let waited = last(kept_for + STARTS_WITHIN, *at);
        let is_untouched = facts.ledger.acts.iter().all(|act| {
            !waited.contains(&act.span.end)
                || act.id.as_ref().is_some_and(|id| is_other(facts, id, row))
        });
        let since = *expirable_since.get_or_insert(*at);
        if since < waited.start && is_untouched && facts.is_calm(&waited) {
            return facts.report("a quarantine does not expire", *at, &row.job);
        }
    }
}

/// Whether a command's id names neither the row's message nor a batch.
fn is_other(facts: &Facts<'_>, id: &str, row: &Row) -> bool {
    id != row.job.id && !facts.ledger.batches.contains_key(id)
}

fn can_expire(facts: &Facts<'_>, row: &Row, at: Moment) -> bool {
    let job = &row.job;
    let give_up = job.give_up();
    let awaits_give_up = facts.rows(&give_up).iter().any(|(seen_at, _)| *seen_at == at);

    let awaits_retry = facts.batch_of(&job.id).is_some()
        && !facts.acted(BATCH_CANCELS, job, &until(at.saturating_sub(SECOND)));
    let cannot_decode = |call: &&Call| call.conduct == Conduct::CannotDecode;
    let awaits_deploy =
        row.reason.as_deref() == Some("no_route") || facts.calls(job).iter().any(cannot_decode);

    row.is_quarantined() && !(row.is_claimed || awaits_give_up || awaits_retry || awaits_deploy)
}
