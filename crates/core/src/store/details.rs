//! Everything that a store knows about one message, and what that message is waiting for.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::value::RawValue;

use super::attempt::FailedAttempt;
use super::browse::{ListedMessage, MessageStatus, Place};
use super::lease::RelayId;
use super::pause::{ParkedFor, PauseScope, PauseStatus};
use super::stall::{Stall, StallCause};
use crate::message::RESERVED_PREFIX;
use crate::time::Timestamp;

/// The result of [`super::OutboxAdmin::details`]. Treat the headers and the response like a body.
#[derive(Clone)]
#[non_exhaustive]
pub struct MessageDetails {
    /// The message as a listing shows it.
    pub message: ListedMessage,
    /// The message that blocks its key, even if no relay has marked this one as held yet.
    pub ahead: Option<MessageStatus>,
    /// Why it is paused or postponed.
    pub parked_for: Option<ParkedFor>,
    /// It is postponed because an operator's action found it in flight.
    pub awaits_action: bool,
    /// When it was quarantined.
    pub quarantined_at: Option<Timestamp>,
    /// Its latest failed attempts, newest first.
    pub attempts: Vec<FailedAttempt>,
    /// The start of the target's response to the latest one.
    pub response: Option<String>,
    /// Its headers, by name. See [`Self::set_headers`].
    pub headers: Vec<(String, String)>,
    /// For a delivery, its subscriber. Its owner is then the worker that has claimed it.
    pub subscriber: Option<String>,
    /// The whole text of a handler's latest error, with its causes. Treat it like a body.
    pub error_detail: Option<String>,
    /// A window or throttle that the delivery waits for.
    pub(crate) timer: Option<WaitsFor>,
    /// The worker whose handler of it has timed out and not returned.
    pub(crate) hangs_on: Option<String>,
}

impl MessageDetails {
    /// Where a store stops reading the headers.
    pub const HEADERS_BYTES_MAX: u32 = 256 << 10;

    /// Creates details that add nothing to the listing.
    #[must_use]
    pub fn new(message: ListedMessage) -> Self {
        Self {
            message,
            ahead: None,
            parked_for: None,
            awaits_action: false,
            quarantined_at: None,
            attempts: Vec::new(),
            response: None,
            headers: Vec::new(),
            subscriber: None,
            error_detail: None,
            timer: None,
            hangs_on: None,
        }
    }

    /// Sets why the message is parked, from its stored mark.
    pub fn set_mark(&mut self, mark: Option<&str>) {
        self.parked_for = mark.and_then(ParkedFor::parse);
        self.awaits_action = mark.is_some_and(|mark| mark.starts_with("action:"));
    }

    /// Sets the headers from their stored form, without validation: invalid headers may be why the
    /// message is quarantined. Text that is not a JSON object becomes one value with an empty name.
    pub fn set_headers(&mut self, json: &[u8]) {
        let json = String::from_utf8_lossy(json);
        let text = |raw: &str| serde_json::from_str(raw).unwrap_or_else(|_| raw.to_owned());
        self.headers = match serde_json::from_str::<BTreeMap<String, &RawValue>>(&json) {
            Ok(all) => all.into_iter().map(|(name, value)| (name, text(value.get()))).collect(),
            Err(_) => vec![(String::new(), json.to_string())],
        };
    }

    /// The first thing that has to change before the message can be published, given the active
    /// pauses and the stall that a relay reports, if any.
    #[must_use]
    pub fn waits_for(&self, pauses: &[PauseStatus], stall: Option<&Stall>) -> WaitsFor {
        if let Some(worker) = &self.hangs_on {
            return WaitsFor::HungHandler(worker.clone());
        }

        let status = &self.message.status;
        match (status.place, status.due_at) {
            (Place::Gone, _) => return WaitsFor::Nothing,
            (Place::Quarantined, _) => return WaitsFor::Operator,
            (Place::DueLater, Some(due_at)) => return WaitsFor::DueTime(due_at),
            _ if self.awaits_action => return WaitsFor::Action,
            _ => {}
        }
        if let (Some(_), Some(worker), None) = (&self.subscriber, &status.owner, &self.ahead) {
            return WaitsFor::Handler(worker.clone());
        }
        if let Some(pause) = pauses.iter().find(|pause| self.is_paused_by(pause)) {
            let (name, reason) = (pause.name.clone(), pause.reason.clone());
            return WaitsFor::Pause { kind: pause.kind, name, reason };
        }
        if let Some(timer) = &self.timer {
            return timer.clone();
        }
        let ahead = self.ahead.as_ref();
        if let Some(id) = ahead.map(|ahead| &ahead.id).or(status.held_behind.as_ref()) {
            return WaitsFor::Message { id: id.clone(), state: ahead.map(|ahead| ahead.place) };
        }
        if let Some(name) = &self.subscriber {
            return status
                .retry_at
                .map_or_else(|| WaitsFor::Worker(name.clone()), WaitsFor::Backoff);
        }
        let applies = |stall: &&Stall| match stall.cause {
            // A failing message delays only itself and its key, which `ahead` covers.
            StallCause::NoRelay | StallCause::Paused | StallCause::Publish => false,
            // The message's own backoff or target is the more exact cause.
            StallCause::Unknown => status.place == Place::Ready,
            _ => true,
        };
        if let Some(stall) = stall.filter(applies) {
            return WaitsFor::Stall(stall.clone());
        }
        match (&status.owner, &self.parked_for, status.retry_at) {
            (None, ..) => WaitsFor::NoRelay,
            (_, Some(ParkedFor::Target(name)), _) => {
                WaitsFor::Target(name.trim_end_matches(ParkedFor::RETRY_SUFFIX).to_owned())
            }
            (_, _, Some(at)) if status.last_error.is_some() => WaitsFor::Backoff(at),
            (Some(relay), ..) => WaitsFor::Relay(relay.clone()),
        }
    }

    /// A pause applies before a relay has parked the message. Only a relay knows its target.
    fn is_paused_by(&self, pause: &PauseStatus) -> bool {
        let status = &self.message.status;
        match PauseScope::parse(pause.kind, &pause.name) {
            _ if status.topic.starts_with(RESERVED_PREFIX) => false,
            Some(scope) if self.subscriber.is_some() => {
                self.parked_for == Some(ParkedFor::Pause(scope))
            }
            Some(PauseScope::Topic(pattern)) => pattern.matches(&status.topic),
            Some(PauseScope::Key(key)) => status.key == Some(key),
            Some(target) => self.parked_for == Some(ParkedFor::Pause(target)),
            None => false,
        }
    }
}

impl fmt::Debug for MessageDetails {
    /// Omits the headers and the response, which must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MessageDetails").field("message", &self.message).finish_non_exhaustive()
    }
}

/// What a message is waiting for. It is displayed as a sentence for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitsFor {
    /// It has left the outbox.
    Nothing,
    /// It is quarantined.
    Operator,
    /// An operator, whose discard or quarantine found it in flight.
    Action,
    /// Another message with its key.
    Message {
        /// That message's id.
        id: String,
        /// Its state, if the store reports it.
        state: Option<Place>,
    },
    /// The end of a pause.
    Pause {
        /// `target`, `topic` or `key`.
        kind: &'static str,
        /// The target name, topic pattern or key.
        name: String,
        /// The operator's reason; empty if none was given.
        reason: String,
    },
    /// The due time that its sender set.
    DueTime(Timestamp),
    /// Its next attempt.
    Backoff(Timestamp),
    /// This target, which is down or busy.
    Target(String),
    /// The end of a stall, such as an outage of the target.
    Stall(Stall),
    /// A relay that leases its lane.
    NoRelay,
    /// Its turn at this relay, or the end of an attempt. The store cannot tell which.
    Relay(String),
    /// A worker with a free handler for this subscriber and the delivery's topic.
    Worker(String),
    /// The end of its handler, at this worker.
    Handler(String),
    /// The end of a handler that has timed out, at this worker.
    HungHandler(String),
    /// The end of its key's wait for further updates.
    Window(Timestamp),
    /// The end of the pause that one of its subscriber's handlers asked for.
    Throttle(Timestamp),
}

impl WaitsFor {
    /// The stable name of the cause.
    #[must_use]
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::Operator => "operator",
            Self::Action => "action",
            Self::Message { .. } => "message",
            Self::Pause { .. } => "pause",
            Self::DueTime(_) => "due_time",
            Self::Backoff(_) => "backoff",
            Self::Target(_) => "target",
            Self::Stall(_) => "stall",
            Self::NoRelay => "no_relay",
            Self::Relay(_) => "relay",
            Self::Worker(_) => "worker",
            Self::Handler(_) | Self::HungHandler(_) => "handler",
            Self::Window(_) => "window",
            Self::Throttle(_) => "throttle",
        }
    }
}

impl fmt::Display for WaitsFor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing => f.write_str("It was published, cancelled or discarded."),
            Self::Operator => f.write_str("Waiting for an operator to retry or discard it."),
            Self::Action => f.write_str(
                "Waiting briefly for an operator to repeat an action that found it in flight.",
            ),
            Self::Message { id, state } => {
                let state = state.map(|state| format!(" and is {state}")).unwrap_or_default();
                write!(f, "Waiting for message {id}, which has the same key{state}.")
            }
            Self::Pause { kind, name, reason } => {
                let reason = if reason.is_empty() { String::new() } else { format!(" ({reason})") };
                write!(f, "Waiting for the pause of {kind} {name} to end{reason}.")
            }
            Self::DueTime(at) => write!(f, "Waiting for its due time, {at:.0}."),
            Self::Backoff(at) => write!(f, "Waiting for its next attempt, due at {at:.0}."),
            Self::Target(name) => write!(f, "Waiting for target {name}, which is down or busy."),
            Self::Stall(stall) if stall.cause == StallCause::Target => {
                write!(f, "Waiting for the target to recover: {}.", stall.detail)
            }
            Self::Stall(stall) => write!(f, "Waiting for a stall to end: {stall}."),
            Self::NoRelay => f.write_str("Waiting for a relay or worker: none leases its lane."),
            Self::Relay(id) if id.ends_with(RelayId::WORKER_SUFFIX) => {
                let host = RelayId::host_of(id);
                write!(f, "Waiting for its turn at the worker on {host}, or in flight.")
            }
            Self::Relay(id) => write!(f, "Waiting for its turn at relay {id}, or in flight."),
            Self::Worker(name) => write!(f, "Waiting for a worker with a free handler for {name}."),
            Self::Handler(id) => write!(f, "Running on {}.", RelayId::host_of(id)),
            Self::HungHandler(id) => write!(
                f,
                "Its handler has timed out, and is still running on {}. Restart that process first: \
                 until then, its key stays blocked and it cannot be discarded.",
                RelayId::host_of(id)
            ),
            Self::Window(at) => write!(f, "Waiting for further updates of its key, until {at:.0}."),
            Self::Throttle(at) => {
                write!(f, "Waiting for its subscriber, which has paused itself until {at:.0}.")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn details(place: Place) -> MessageDetails {
        let mut status = MessageStatus::new("1".to_owned(), "shop".to_owned(), place);
        status.owner = Some("r".to_owned());
        if place == Place::Retrying {
            (status.retry_at, status.last_error) =
                (Some(Timestamp::UNIX_EPOCH), Some("500".into()));
        }
        MessageDetails::new(ListedMessage::new(status, None, 0))
    }

    #[test]
    fn a_stall_is_the_cause_unless_the_message_has_a_more_exact_one() {
        for (place, cause, expected) in [
            (Place::Ready, StallCause::Target, "Waiting for the target to recover: refused."),
            (Place::Retrying, StallCause::Target, "Waiting for the target to recover: refused."),
            (Place::Ready, StallCause::Paused, "Waiting for its turn at relay r, or in flight."),
            (Place::Ready, StallCause::Publish, "Waiting for its turn at relay r, or in flight."),
            (
                Place::Retrying,
                StallCause::Publish,
                "Waiting for its next attempt, due at 1970-01-01T00:00:00Z.",
            ),
            (
                Place::Quarantined,
                StallCause::Target,
                "Waiting for an operator to retry or discard it.",
            ),
        ] {
            let stall = Stall::new(cause, "refused");
            assert_eq!(details(place).waits_for(&[], Some(&stall)).to_string(), expected);
        }
    }

    #[test]
    fn invalid_headers_are_shown_but_never_logged() {
        let mut details = details(Place::Quarantined);
        details.set_headers(br#"{"b": [1], "a": "hush"}"#);
        assert_eq!(details.headers, [("a".into(), "hush".into()), ("b".into(), "[1]".into())]);
        assert!(!format!("{details:?}").contains("hush"));
        details.set_headers(b"[\xff");
        assert_eq!(details.headers, [(String::new(), "[\u{fffd}".to_owned())]);
    }
}
