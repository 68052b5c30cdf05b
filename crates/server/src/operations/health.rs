//! Lists the outbox's present problems, and summarises its health as the most serious one.

use std::time::Duration;

use sendoff_core::store::delivery::{SubscriberState, SubscriberStatus, Subscribers};
use sendoff_core::store::doctor::Limits;
use sendoff_core::store::{Finding, Grade, Stall, StallCause};
use serde::Serialize;
use utoipa::ToSchema;

use super::COUNT_MAX;
use super::display::{counted, duration_text, plural};
use super::sample::{INBOX_COUNT_MAX, Sample};

/// The address of a worker's relay that has no target, and the start of each subscriber's.
pub const WORKER: &str = "worker:";
/// As in a stall check, so that a deploy or a short outage is no failure.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(30);
/// The headline that goes with the advice of [`StallCause::NoRelay`].
pub(crate) const NOTHING_RUNS: &str = "No worker or relay is running";

/// What to do while the outbox has targets, and no live process publishes to them.
#[must_use]
pub fn no_target_advice() -> String {
    format!(
        "start the relay or worker that has the target. If the target is gone for good, run \
         `sendoff subscribers remove {}`",
        Subscribers::RELAYS
    )
}

/// What is known about an outbox.
#[derive(Debug, Clone, Default)]
pub struct Conditions {
    /// Its counts.
    pub sample: Sample,
    /// Where the counts stop, unless they are exact.
    pub count_max: Option<u32>,
    /// Its stall.
    pub stall: Option<Stall>,
    /// The name and error of each target that is down.
    pub outages: Vec<(String, String)>,
    /// The name and error of each consumer that cannot read from its broker.
    pub unread_brokers: Vec<(String, String)>,
    /// Why a relay stands by for one with other targets.
    pub refusal: Option<String>,
    /// The rows of an external table that the relay passes over.
    pub hidden: Option<Finding>,
    /// Why a replication slot may have lost messages.
    pub wal_gap: Option<String>,
    /// Whether relays should have registered, and none has.
    pub lacks_relay: bool,
    /// The number of active pauses.
    pub pauses: usize,
    /// Its subscribers.
    pub subscribers: Vec<SubscriberStatus>,
}

/// A present problem, or the statement that there is none.
#[derive(Debug, Serialize, ToSchema)]
pub struct Health {
    /// `ok`, `warning` or `failure`.
    #[schema(value_type = String)]
    pub grade: Grade,
    /// The cause of a stall, `wal_gap`, `hidden`, `lagging`, `targets_differ`, `quarantined` or
    /// `inbox_quarantined`; null if healthy.
    pub cause: Option<&'static str>,
    /// A headline.
    pub summary: String,
    /// What was observed.
    pub detail: String,
    /// What to do about it.
    pub advice: Option<String>,
    /// The id of the message that keeps failing, if that is the cause.
    pub message_id: Option<String>,
    /// The subscriber that it is about.
    pub subscriber: Option<String>,
}

impl Health {
    fn of_hidden(hidden: &Finding) -> Self {
        let summary = "Some rows are hidden from the relay";
        let advice = hidden.next.as_deref().map(sentence);
        Self { advice, ..Self::new(Grade::Warning, "hidden", summary, &hidden.found) }
    }

    fn new(grade: Grade, cause: &'static str, summary: impl Into<String>, detail: &str) -> Self {
        let (summary, detail) = (summary.into(), sentence(detail));
        Self {
            grade,
            cause: Some(cause),
            summary,
            detail,
            advice: None,
            message_id: None,
            subscriber: None,
        }
    }

    /// `None` unless the subscriber needs attention.
    pub(crate) fn of_subscriber(one: &SubscriberStatus) -> Option<Self> {
        let problem = one.problem()?;
        let counts = [
            (one.waiting, "waiting"),
            (one.retrying, "retrying"),
            (one.quarantined, "quarantined"),
        ];
        let counts = counts.into_iter().filter(|(count, _)| *count > 0);
        let mut notes = Vec::from_iter(
            counts.map(|(count, state)| sentence(&messages_are(count, Some(COUNT_MAX), state))),
        );
        if one.oldest_wait.as_secs() > 0 {
            notes.push(format!("The oldest has waited {}.", duration_text(one.oldest_wait)));
        }
        let grade =
            if one.stalled_for() >= STALLED_AFTER { Grade::Failure } else { Grade::Warning };
        let cause =
            if one.state() == SubscriberState::Behind { "lagging" } else { problem.cause.as_str() };
        Some(Self {
            advice: Some(sentence(&problem.advice)),
            message_id: one.failing_id.clone(),
            subscriber: Some(one.name.clone()),
            ..Self::new(grade, cause, capitalised(&problem.detail), &notes.join(" "))
        })
    }

    fn of_stall(summary: impl Into<String>, stall: &Stall) -> Self {
        // Relays and stores name the message only in this text.
        let failing = stall.detail.strip_prefix("message ");
        let failing = failing.and_then(|rest| rest.split_once(" keeps failing: "));
        Self {
            advice: Some(sentence(&stall.advice)),
            message_id: failing.map(|(id, _)| id.to_owned()),
            ..Self::new(Grade::Failure, stall.cause.as_str(), summary, &stall.detail)
        }
    }
}

impl Conditions {
    /// The most serious condition.
    #[must_use]
    pub fn health(&self) -> Health {
        self.problems().into_iter().next().unwrap_or_else(|| self.healthy())
    }

    /// Every present problem, the most serious first. One that another explains is left out.
    #[must_use]
    pub fn problems(&self) -> Vec<Health> {
        let mut problems = Vec::from_iter(self.outages.iter().map(|one| self.of_outage(one)));
        problems.extend(self.unread_brokers.iter().map(|(name, error)| {
            Health::new(
                Grade::Failure,
                "not_reading",
                format!("Consumer {name} reads nothing"),
                error,
            )
        }));
        problems.extend(self.stalled());
        problems.extend(
            self.wal_gap
                .as_ref()
                .map(|gap| Health::new(Grade::Failure, "wal_gap", "Messages may be missing", gap)),
        );

        let nothing_runs = self.nothing_runs();
        let is_application_down = nothing_runs.is_some() && !self.has_worker();
        problems.extend(nothing_runs);

        let is_lag_explained = !problems.is_empty() || self.has_late_subscriber();
        problems.extend(self.of_subscribers(is_application_down));
        problems.extend(self.lagging().filter(|_| !is_lag_explained));
        problems.extend(self.refusal.as_ref().map(|refusal| {
            Health::new(Grade::Warning, "targets_differ", "A relay's targets get nothing", refusal)
        }));

        // Only the first problem says what else is waiting.
        let notes = if problems.is_empty() { self.notes() } else { Vec::new() };
        problems.extend(self.left_to_operators(notes));

        if let Some(hidden) = &self.hidden {
            let failures = problems.iter().take_while(|one| one.grade == Grade::Failure).count();
            problems.insert(failures, Health::of_hidden(hidden));
        }
        problems
    }

    fn of_outage(&self, (name, error): &(String, String)) -> Health {
        let mut stall = Stall::new(StallCause::Target, error);
        if name == WORKER {
            stall.detail = "Only workers without a target are running".to_owned();
            stall.advice = no_target_advice();
            return Health::of_stall("Messages wait for a target", &stall);
        }
        if self.subscribers.iter().all(|one| one.name != *name) {
            return Health::of_stall(format!("Target {name} is down"), &stall);
        }

        "check the application's connection pool, and restart the application if its handlers hang"
            .clone_into(&mut stall.advice);
        let summary = format!("Subscriber {name} cannot start its handlers");
        Health { subscriber: Some(name.clone()), ..Health::of_stall(summary, &stall) }
    }

    /// The outbox's own stall. The subscribers' states are more recent than theirs.
    fn outbox_stall(&self) -> Option<&Stall> {
        self.stall.as_ref().filter(|stall| stall.subscriber.is_none())
    }

    fn stalled(&self) -> Option<Health> {
        let stall = self.outbox_stall()?;
        let summary = match stall.cause {
            StallCause::NoRelay | StallCause::Paused => return None,
            StallCause::Target | StallCause::Publish | StallCause::Unknown
                if !self.outages.is_empty() =>
            {
                return None;
            }
            StallCause::Publish if self.sample.retrying == Some(1) => "A message keeps failing",
            _ => "Delivery has stalled",
        };
        Some(Health::of_stall(summary, stall))
    }

    fn nothing_runs(&self) -> Option<Health> {
        let lacks_relay = match self.outbox_stall().map(|stall| stall.cause) {
            Some(StallCause::NoRelay) => true,
            None | Some(StallCause::Paused) => self.lacks_relay && !self.is_flowing(),
            Some(_) => false,
        };
        // A lock that stops the workers also lets their leases expire.
        let is_blocked = self.subscribers.iter().any(|one| one.state() == SubscriberState::Blocked);
        if !lacks_relay || is_blocked || !self.outages.is_empty() {
            return None;
        }

        let due = self.sample.due;
        let stall = Stall::new(StallCause::NoRelay, self.are(due, "due"));
        let summary =
            if self.has_worker() { "No worker or relay reads the outbox" } else { NOTHING_RUNS };
        let grade = if due > 0 { Grade::Failure } else { Grade::Warning };
        Some(Health { grade, ..Health::of_stall(summary, &stall) })
    }

    fn has_worker(&self) -> bool {
        self.subscribers.iter().any(|one| !one.workers.is_empty())
    }

    /// Whether a subscriber's problem has kept a delivery waiting for long enough to count as lag.
    fn has_late_subscriber(&self) -> bool {
        let limit = Limits::default().oldest_due;
        self.subscribers.iter().any(|one| one.oldest_wait >= limit && one.problem().is_some())
    }

    fn of_subscribers(&self, is_application_down: bool) -> Vec<Health> {
        let is_explained = |state| is_application_down && state == SubscriberState::NoWorker;
        let unexplained = self.subscribers.iter().filter(|one| !is_explained(one.state()));
        let mut problems = Vec::from_iter(
            unexplained.filter_map(|one| Some((one.state(), Health::of_subscriber(one)?))),
        );

        problems.sort_by_key(|(state, health)| (health.grade != Grade::Failure, *state));
        problems.into_iter().map(|(_, health)| health).collect()
    }

    fn lagging(&self) -> Option<Health> {
        let lag = Duration::from_millis(self.sample.lag_ms?);
        if lag < Limits::default().oldest_due || self.is_paused() {
            return None;
        }

        let mut notes = self.notes();
        notes.insert(0, format!("The oldest due message has waited {}.", duration_text(lag)));
        Some(Health::new(Grade::Warning, "lagging", "Delivery is behind", &notes.join(" ")))
    }

    /// The quarantines and the pauses. The first of them gets the notes.
    fn left_to_operators(&self, mut notes: Vec<String>) -> Vec<Health> {
        let mut warning = |cause, summary: &str, note: Option<&str>| {
            let mut notes = std::mem::take(&mut notes);
            notes.extend(note.map(str::to_owned));
            Health::new(Grade::Warning, cause, capitalised(summary), &notes.join(" "))
        };
        let mut problems = Vec::new();

        if self.sample.quarantined > 0 {
            let messages = messages(self.sample.quarantined, self.count_max);
            let note = self.is_flowing().then_some("Other messages are flowing.");
            problems.push(warning("quarantined", &format!("{messages} in quarantine"), note));
        }
        if let Some(count @ 1..) = self.sample.inbox_quarantined {
            problems.push(warning("inbox_quarantined", &inbox_quarantine(count), None));
        }
        if self.pauses > 0 {
            let summary = counted(self.pauses as u64, "active pause");
            let note = "Matching messages stay in the outbox until they are resumed.";
            problems.push(warning("paused", &summary, Some(note)));
        }
        problems
    }

    fn healthy(&self) -> Health {
        let summary = match (self.is_flowing(), self.sample.due) {
            (true, _) => "Messages are flowing".to_owned(),
            (false, 0) => "Nothing is due".to_owned(),
            (false, due) => capitalised(&format!("{} due", messages(due, self.count_max))),
        };
        let mut notes = self.notes();
        notes.push("Nothing is stalled, quarantined or paused.".to_owned());
        Health { cause: None, ..Health::new(Grade::Ok, "", summary, &notes.join(" ")) }
    }

    /// A sentence for each state that keeps due messages waiting.
    fn notes(&self) -> Vec<String> {
        let Sample { retrying, postponed, held, paused, .. } = self.sample;
        let states = [
            (retrying, "retrying"),
            (postponed, "postponed"),
            (paused, "paused"),
            (Some(held), "held to preserve key order"),
        ];
        let note = |(count, state): (Option<u64>, &str)| {
            count.filter(|count| *count > 0).map(|count| sentence(&self.are(count, state)))
        };
        states.into_iter().filter_map(note).collect()
    }

    fn are(&self, count: u64, state: &str) -> String {
        messages_are(count, self.count_max, state)
    }

    fn is_flowing(&self) -> bool {
        self.sample.published_per_s.is_some_and(|rate| rate > 0.0)
    }

    /// Whether a pause may explain the lag: the relay has not marked its messages as paused yet.
    fn is_paused(&self) -> bool {
        self.stall.as_ref().is_some_and(|stall| stall.cause == StallCause::Paused)
    }
}

fn messages(count: u64, count_max: Option<u32>) -> String {
    let is_capped = count_max.is_some_and(|max| count >= max.into());
    format!("{}{}", if is_capped { "at least " } else { "" }, counted(count, "message"))
}

/// Such as "1 message is retrying".
pub(super) fn messages_are(count: u64, count_max: Option<u32>, state: &str) -> String {
    format!("{} {} {state}", messages(count, count_max), plural(count, "is", "are"))
}

/// Describes the consumers' quarantine.
pub(super) fn inbox_quarantine(count: u64) -> String {
    let by = plural(count, "a consumer", "consumers");
    format!("{} quarantined by {by}", messages(count, Some(INBOX_COUNT_MAX)))
}

/// Leaves a leading URL, path or identifier as it is.
fn capitalised(text: &str) -> String {
    let mut text = text.to_owned();
    let is_word =
        text.bytes().take_while(|byte| *byte != b' ').all(|byte| byte.is_ascii_lowercase());
    if is_word && let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

fn sentence(text: &str) -> String {
    let end = if text.is_empty() || text.ends_with(['.', '!', '?']) { "" } else { "." };
    capitalised(text) + end
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_separates_its_advice_and_names_the_failing_message() {
        let stall = Stall::new(StallCause::Publish, "message order 7 keeps failing: 500");
        let health = Conditions { stall: Some(stall), ..Conditions::default() }.health();
        assert_eq!(health.detail, "Message order 7 keeps failing: 500.");
        assert_eq!(health.message_id.as_deref(), Some("order 7"));
        assert!(!health.advice.unwrap().contains(';'));
    }

    fn causes(conditions: &Conditions) -> Vec<&'static str> {
        conditions.problems().iter().filter_map(|problem| problem.cause).collect()
    }

    #[test]
    fn every_problem_is_listed_except_the_lag_and_stall_that_an_outage_explains() {
        let sample = Sample { due: 1, quarantined: 1, lag_ms: Some(90_000), ..Sample::default() };
        let mut conditions = Conditions { sample, pauses: 1, ..Conditions::default() };
        assert_eq!(causes(&conditions), ["lagging", "quarantined", "paused"]);

        conditions.stall = Some(Stall::new(StallCause::Unknown, "nothing was published"));
        conditions.outages = ["a", "b"].map(|name| (name.into(), "refused".into())).to_vec();
        assert_eq!(causes(&conditions), ["target", "target", "quarantined", "paused"]);
    }

    #[test]
    fn a_leading_address_keeps_its_case() {
        assert_eq!(sentence("nats://a is unavailable"), "nats://a is unavailable.");
        assert_eq!(sentence(""), "");
    }

    #[test]
    fn a_pause_does_not_hide_the_lag_of_other_messages() {
        let sample = Sample { due: 1, lag_ms: Some(90_000), ..Sample::default() };
        let health = Conditions { sample, pauses: 1, ..Conditions::default() }.health();
        assert_eq!(health.cause, Some("lagging"));
    }
}
