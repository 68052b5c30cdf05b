//! Summarises the outbox's health as its most serious current condition.

use std::time::Duration;

use sendoff_core::store::delivery::{SubscriberState, SubscriberStatus};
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

/// What is known about an outbox.
#[derive(Debug, Clone, Default)]
pub struct Conditions {
    /// Its counts.
    pub sample: Sample,
    /// Where the counts stop, unless they are exact.
    pub count_max: Option<u32>,
    /// Its stall.
    pub stall: Option<Stall>,
    /// The name and error of a target that is down.
    pub outage: Option<(String, String)>,
    /// Why a replication slot may have lost messages.
    pub wal_gap: Option<String>,
    /// Whether relays should have registered, and none has.
    pub lacks_relay: bool,
    /// The number of active pauses.
    pub pauses: usize,
    /// Its subscribers.
    pub subscribers: Vec<SubscriberStatus>,
}

/// The most serious current condition.
#[derive(Debug, Serialize, ToSchema)]
pub struct Health {
    /// `ok`, `warning` or `failure`.
    #[schema(value_type = String)]
    pub grade: Grade,
    /// The cause of a stall, `wal_gap`, `hidden`, `lagging`, `quarantined` or `inbox_quarantined`;
    /// null if healthy.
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
    /// Reports an external table's hidden rows instead, unless delivery has failed.
    #[must_use]
    pub fn or_hidden(self, hidden: Option<&Finding>) -> Self {
        let Some(hidden) = hidden.filter(|_| self.grade != Grade::Failure) else { return self };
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
    /// Picks the most serious condition.
    #[must_use]
    pub fn health(&self) -> Health {
        let subscribers = self
            .subscribers
            .iter()
            .filter_map(|one| Some((one.state(), Health::of_subscriber(one)?)));
        let worst =
            subscribers.min_by_key(|(state, health)| (health.grade != Grade::Failure, *state));
        // A lock that stops the workers also lets their leases expire.
        let is_blocked = matches!(worst, Some((SubscriberState::Blocked, _)));
        self.stopped()
            .filter(|health| !is_blocked || health.cause != Some(StallCause::NoRelay.as_str()))
            .or(worst.map(|(_, health)| health))
            .or_else(|| self.needs_attention())
            .unwrap_or_else(|| self.healthy())
    }

    fn stopped(&self) -> Option<Health> {
        if let Some((name, error)) = &self.outage {
            let stall = Stall::new(StallCause::Target, error);
            let summary = match name.as_str() {
                WORKER => "Messages wait for a relay".to_owned(),
                _ if self.subscribers.iter().any(|one| one.name == *name) => {
                    let summary = format!("Subscriber {name} cannot start its handlers");
                    return Some(Health {
                        advice: Some("Check the application's connection pool, and restart the application if its handlers hang.".to_owned()),
                        subscriber: Some(name.clone()),
                        ..Health::of_stall(summary, &stall)
                    });
                }
                _ => format!("Target {name} is down"),
            };
            return Some(Health::of_stall(summary, &stall));
        }
        // The subscribers' own states are more recent than their stall.
        let stall = self.stall.as_ref().filter(|stall| stall.subscriber.is_none());
        let lacks_relay = match stall.map(|stall| (stall.cause, stall)) {
            Some((StallCause::NoRelay, _)) => true,
            None | Some((StallCause::Paused, _)) => self.lacks_relay && !self.is_flowing(),
            Some((StallCause::Publish, stall)) if self.sample.retrying == Some(1) => {
                return Some(Health::of_stall("A message keeps failing", stall));
            }
            Some((_, stall)) => return Some(Health::of_stall("Delivery has stalled", stall)),
        };
        if let Some(gap) = &self.wal_gap {
            return Some(Health::new(Grade::Failure, "wal_gap", "Messages may be missing", gap));
        }
        lacks_relay.then(|| {
            let due = self.sample.due;
            let mut stall = Stall::new(StallCause::NoRelay, self.are(due, "due"));
            let mut summary = "No relay is running";
            if !self.subscribers.is_empty()
                && self.subscribers.iter().all(|one| one.workers.is_empty())
            {
                (summary, stall.advice) = (
                    "No worker or relay is running",
                    "start the application, or check its log if it is running".to_owned(),
                );
            }
            let grade = if due > 0 { Grade::Failure } else { Grade::Warning };
            Health { grade, ..Health::of_stall(summary, &stall) }
        })
    }

    fn needs_attention(&self) -> Option<Health> {
        let lag = Duration::from_millis(self.sample.lag_ms.unwrap_or(0));
        let inbox = self.sample.inbox_quarantined.unwrap_or(0);
        let mut notes = self.notes();
        let (cause, summary) = if lag >= Limits::default().oldest_due && !self.is_paused() {
            notes.insert(0, format!("The oldest due message has waited {}.", duration_text(lag)));
            ("lagging", "Delivery is behind".to_owned())
        } else if self.sample.quarantined > 0 {
            notes.extend(self.is_flowing().then(|| "Other messages are flowing.".to_owned()));
            let messages = messages(self.sample.quarantined, self.count_max);
            ("quarantined", capitalised(&format!("{messages} in quarantine")))
        } else if inbox > 0 {
            ("inbox_quarantined", capitalised(&inbox_quarantine(inbox)))
        } else if self.pauses > 0 {
            notes.push("Matching messages stay in the outbox until they are resumed.".to_owned());
            ("paused", counted(self.pauses as u64, "active pause"))
        } else {
            return None;
        };
        Some(Health::new(Grade::Warning, cause, summary, &notes.join(" ")))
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
