//! Runs a store's diagnostic checks.

use std::collections::BTreeSet;

use sendoff_core::backend::Store;
use sendoff_core::store::delivery::SubscriberStatus;
use sendoff_core::store::doctor::{BeginWith, Limits, judge_stats};
use sendoff_core::store::{Finding, Grade, LiveRelay, Stall, StallCause, Stats};

use super::COUNT_MAX;
use super::display::grouped;
use super::health::{WORKER, inbox_quarantine, messages_are, no_target_advice};
use super::pauses::{is_capped, list_capped, shown_kind};
use super::sample::Sample;
use super::subscribers;

/// Examines a reachable store. This waits for table locks, so check for a stall first.
pub async fn examine(store: &Store, limits: &Limits) -> Vec<Finding> {
    // The other checks report a failing store.
    let sample = Sample::read(store, COUNT_MAX).await.unwrap_or_default();
    let mut findings = match store.doctor() {
        Ok(doctor) => doctor.examine(limits).await,
        Err(_) => without_own_checks(&sample, limits),
    };
    let subscribers = subscribers::if_readable(store, COUNT_MAX).await.unwrap_or_default();
    // A store's own checks do not count deliveries.
    for problem in
        without_own_checks(&sample, limits).into_iter().filter(|one| one.grade != Grade::Ok)
    {
        if let Some(own) = findings.iter_mut().find(|own| {
            own.check == problem.check
                && (own.grade == Grade::Ok || own.grade == problem.grade && !subscribers.is_empty())
        }) {
            *own = problem;
        }
    }
    findings.extend(sample.retrying.filter(|count| *count > 0).map(|count| {
        let next = "`sendoff messages list --state retrying` shows their errors";
        Finding::warning("retrying", messages_are(count, Some(COUNT_MAX), "retrying"), next)
    }));
    findings.extend(sample.inbox_quarantined.filter(|count| *count > 0).map(|count| {
        let next = "run `sendoff messages list --inbox`, fix the cause, then requeue them";
        Finding::warning("inbox-quarantined", inbox_quarantine(count), next)
    }));
    findings.extend(pauses(store, &subscribers).await);

    let problems = subscribers.iter().filter_map(SubscriberStatus::problem);
    findings.extend(problems.map(|one| Finding::warning("subscriber", one.detail, one.advice)));
    findings
}

/// The problems that the counts alone show.
fn without_own_checks(sample: &Sample, limits: &Limits) -> Vec<Finding> {
    let Sample { due, held, quarantined, lag_ms, .. } = *sample;
    let stats = Stats { due, held, quarantined, oldest_due_ms: lag_ms, ..Stats::default() };
    let (is_capped, limits) = (due >= COUNT_MAX.into(), Limits { lanes: false, ..*limits });
    let mut findings = judge_stats(&stats, is_capped, &BeginWith::default(), &limits);
    findings.retain(|finding| finding.grade != Grade::Ok);
    findings.insert(0, Finding::ok("table", "reachable and migrated"));
    findings
}

/// Reports a target that the relay in this process cannot publish to.
pub(crate) fn outage(name: &str, error: &str) -> Finding {
    let stall = Stall::new(StallCause::Target, format!("target {name} is down: {error}"));
    Finding::failure("target", stall.detail, stall.advice)
}

/// Fits the advice for a stall that was seen only in the store to the processes that are running.
pub async fn name_targets(store: &Store, stall: &mut Stall) {
    if !matches!(stall.cause, StallCause::Target | StallCause::Unknown) {
        return;
    }
    let relays = live_relays(store).await;
    let mut targets = BTreeSet::from_iter(relays.iter().filter_map(|one| one.target.as_deref()));
    let has_plain_worker = targets.remove(WORKER);
    let targets = Vec::from_iter(targets).join(", ");

    stall.advice = match (stall.cause, targets.is_empty()) {
        (StallCause::Target, false) => {
            format!("check {targets}; the log of the relay or worker has the error")
        }
        (_, false) => format!("check {targets}, and the log of each worker or relay"),
        (StallCause::Target, true) if has_plain_worker => no_target_advice(),
        _ => return,
    };
}

/// Whether a live relay or worker publishes to a target.
pub async fn has_live_target(store: &Store) -> bool {
    live_relays(store).await.iter().any(|relay| relay.target.as_deref() != Some(WORKER))
}

/// Empty if they cannot be read, because they only refine a diagnosis.
async fn live_relays(store: &Store) -> Vec<LiveRelay> {
    let activity = store.admin().activity().await.ok();
    activity.and_then(|activity| activity.relays).unwrap_or_default()
}

/// Converts a stall to a finding. It is only a warning unless the cause is certain, because a slow
/// target looks the same in a short sample.
pub fn stalled(stall: &Stall) -> Finding {
    let found = format!("{}: {}", stall.cause.as_str(), stall.detail);
    if stall.cause.is_permanent() || stall.cause == StallCause::Locked {
        Finding::failure("stall", found, &stall.advice)
    } else {
        Finding::warning("stall", found, &stall.advice)
    }
}

/// Reports active pauses. Errors are ignored, because the earlier checks report a failing store.
async fn pauses(store: &Store, subscribers: &[SubscriberStatus]) -> Option<Finding> {
    let pauses = list_capped(store).await.unwrap_or_default();
    let first = pauses.first()?;
    let paused: u64 = pauses.iter().map(|pause| pause.parked).sum();
    let held: u64 = pauses.iter().map(|pause| pause.held).sum();
    let found = format!(
        "{}, and {}{} held behind: {} {} since {}{}",
        messages_are(paused, pauses.iter().any(is_capped).then_some(COUNT_MAX), "paused"),
        if held >= COUNT_MAX.into() { "at least " } else { "" },
        grouped(held),
        shown_kind(first, subscribers),
        first.name,
        first.paused_at,
        if pauses.len() > 1 { format!(", and {} more", pauses.len() - 1) } else { String::new() },
    );
    let next = "`sendoff pauses` lists them all, `sendoff resume` ends one";
    Some(Finding::warning("pauses", found, next))
}
