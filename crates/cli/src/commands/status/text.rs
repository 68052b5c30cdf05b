//! The lines that `sendoff status` prints.

use std::time::Duration;

use sendoff_core::store::delivery::SubscriberStatus;
use sendoff_core::store::{Finding, Holder, Place, SlotStatus, Stall, Stats};
use sendoff_server::operations::display::qualified;
use sendoff_server::operations::health::Health;
use sendoff_server::operations::pauses::shown_kind;
use sendoff_server::operations::sample::INBOX_COUNT_MAX;
use sendoff_stores::HiddenRows;

use super::Status;
use crate::configuration::duration_text;
use crate::output::{counted, grouped, shown};

/// The summary, and its detail unless [`stall`] prints that.
pub(super) fn health(health: &Health, is_stalled: bool) -> String {
    let mut text = format!("health       {}\n", shown(&health.summary));
    if !is_stalled && !health.detail.is_empty() {
        text.push_str(&format!("             {}\n", shown(&health.detail)));
    }
    // A stall has its own advice.
    if !is_stalled && let Some(advice) = &health.advice {
        text.push_str(&format!("             -> {}\n", shown(advice)));
    }
    text
}

/// A problem after the most serious one.
pub(super) fn other_problem(problem: &Health) -> String {
    let mut text = format!("also         {}\n", shown(&problem.summary));
    text.extend(problem.advice.iter().map(|advice| format!("             -> {}\n", shown(advice))));
    text
}

pub(super) fn stall(stall: &Stall) -> String {
    let (cause, detail, advice) =
        (stall.cause.as_str(), shown(&stall.detail), shown(&stall.advice));
    format!("STALLED      {cause}: {detail}\n             -> {advice}\n")
}

pub(super) fn slot(slot: &SlotStatus) -> String {
    if let Some(gap) = &slot.gap {
        return format!("WAL GAP      {}\n", shown(gap));
    }
    let state = if slot.active { "active" } else { "inactive" };
    let (bytes, seconds) = (counted(slot.lag_bytes, "byte"), grouped(slot.lag_ms / 1000));
    format!("wal lag      {bytes}, {seconds} s (slot {}, {state})\n", slot.slot)
}

pub(super) fn attention(finding: &Finding) -> String {
    let (found, next) = (shown(&finding.found), shown(finding.next.as_deref().unwrap_or("")));
    format!("ATTENTION    {found}\n             -> {next}\n")
}

pub(super) fn counts(status: &Status, subscribers: &[SubscriberStatus]) -> String {
    let Status { stats, delayed, inbox_quarantined, holders, pauses, .. } = status;
    let mut text =
        format!("pending      {}  (due {})\n", grouped(stats.pending), grouped(stats.due));
    let parts = [
        (Place::Retrying, stats.retrying),
        (Place::Postponed, stats.postponed),
        (Place::DueLater, *delayed),
    ];
    text.extend(
        parts.map(|(state, count)| format!("  {:<11}{}\n", state.name(), listed(state, count))),
    );
    text.push_str(&format!("held         {}\n", listed(Place::Held, stats.held)));
    text.extend(holders.iter().map(holder));
    text.push_str(&format!("paused       {}\n", listed(Place::Paused, stats.paused)));
    for pause in pauses {
        let kind = shown_kind(pause, subscribers);
        let name = shown(&pause.name);
        let (paused, held) = (grouped(pause.parked), grouped(pause.held));
        text.push_str(&format!("             {kind} {name}: {paused}, and {held} held behind\n"));
    }
    text.push_str(&format!("quarantined  {}\n", quarantined(stats.quarantined)));
    if let Some(count @ 1..) = *inbox_quarantined {
        let more = if count >= INBOX_COUNT_MAX.into() { "+" } else { "" };
        text.push_str(&format!(
            "inbox        {}{more} quarantined  ATTENTION: `sendoff messages list --inbox` says why\n",
            grouped(count)
        ));
    }
    let oldest =
        stats.oldest_due_ms.map_or("-".to_owned(), |ms| duration_text(Duration::from_millis(ms)));
    let (published, relays) = (grouped(stats.published), relays(stats));
    text + &format!("published    {published}\noldest due   {oldest}\nrelays       {relays}\n")
}

pub(super) fn quarantined(count: u64) -> String {
    match count {
        0 => "0".to_owned(),
        count => format!(
            "{}  ATTENTION: `sendoff messages list --state quarantined` says why",
            grouped(count)
        ),
    }
}

/// Says nothing if the whole table is in order.
pub(super) fn hidden(hidden: &HiddenRows) -> String {
    match (hidden.finding(), hidden.rows_read) {
        (Some(finding), _) => {
            format!("hidden       {}\n{}", grouped(hidden.count), attention(&finding))
        }
        (None, _) if hidden.is_complete => String::new(),
        (None, 0) => "hidden       not checked\n".to_owned(),
        (None, rows) => {
            format!("hidden       0 of the {} read\n", counted(rows, "row"))
        }
    }
}

/// A count, and the command that lists those messages.
fn listed(state: Place, count: u64) -> String {
    match count {
        0 => "0".to_owned(),
        count => format!("{}  `sendoff messages list --state {state}`", grouped(count)),
    }
}

fn relays(stats: &Stats) -> String {
    match stats.relays {
        0 if stats.pending > 0 => {
            "0  nothing is published until a worker or `sendoff relay` runs (row locks are not counted)"
                .to_owned()
        }
        count => {
            format!("{count}  ({} of {} leased)", stats.lanes_leased, counted(stats.lanes, "lane"))
        }
    }
}

/// Formats the line for a message that blocks later ones.
fn holder(holder: &Holder) -> String {
    let what = match holder.holds {
        // The earliest failed message. Under `hold = all`, no rows are marked as held behind it.
        0 => "the first to be tried again is".to_owned(),
        count => format!("{} behind", grouped(count)),
    };
    let key = holder
        .key
        .as_deref()
        .map_or(String::new(), |key| format!(" of key {}", shown(&qualified(key))));
    let state = match (holder.place, holder.retry_at) {
        (Place::Retrying, Some(at)) if holder.attempts > 0 => {
            format!("retrying at {at} after {}", counted(holder.attempts.into(), "failed attempt"))
        }
        (state, _) => state.to_string(),
    };
    let error = holder.error.as_deref().map_or(String::new(), |why| format!(": {}", shown(why)));
    format!("             {what} {}{key}, {state}{error}\n", shown(&holder.id))
}
