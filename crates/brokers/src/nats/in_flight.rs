//! Tracks one connection's publishes until they are acknowledged.
//!
//! We match acknowledgements ourselves, because the JetStream layer of async-nats does not fail in-flight
//! publishes on disconnect. A client of our own would save some CPU time, but not enough to justify
//! maintaining it.

use std::sync::{Arc, Mutex};

use async_nats::Subject;
use rustc_hash::FxHashMap;
use sendoff_core::PublishError;
use sendoff_core::publisher::{Answers, PublishClass};
use tokio::sync::oneshot;

use crate::lock::lock;

/// The recipient of a publish result.
#[derive(Debug)]
pub(crate) enum Requester {
    /// A call to `publish`. The channel closes if the call is cancelled.
    Caller(oneshot::Sender<Result<(), PublishError>>),
    /// A batch from the relay, and this message's ticket in it.
    Relay(Arc<dyn Answers>, u64),
}

impl Requester {
    pub(crate) fn answer(self, result: Result<(), PublishError>) {
        match self {
            Self::Caller(answer) => drop(answer.send(result)),
            Self::Relay(answers, ticket) => answers.answer(ticket, result),
        }
    }

    pub(crate) fn refuse(self, error: PublishError) {
        self.answer(Err(error));
    }

    fn is_gone(&self) -> bool {
        matches!(self, Self::Caller(answer) if answer.is_closed())
    }
}

/// Pending publishes by token. A connection never reuses a token, so a late reply cannot be
/// attributed to another publish.
#[derive(Debug, Default)]
pub(crate) struct InFlight(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    next: u64,
    waiting: FxHashMap<u64, Waiting>,
    /// The table size at which cancelled publishes are next removed.
    sweep_at: usize,
    ending: Option<String>,
}

/// A publish that awaits its reply.
#[derive(Debug)]
pub(crate) struct Waiting {
    pub(crate) subject: Subject,
    pub(crate) requester: Requester,
}

impl InFlight {
    /// Registers a publish and returns its token.
    pub(crate) fn begin(&self, subject: Subject, requester: Requester) -> u64 {
        /// Fewer than this are not worth a sweep.
        const SWEEP_MIN: usize = 4_096;
        let mut table = lock(&self.0);
        if table.waiting.len() >= table.sweep_at.max(SWEEP_MIN) {
            // A cancelled publish may never get the reply that would remove its entry.
            table.waiting.retain(|_, waiting| !waiting.requester.is_gone());
            table.sweep_at = 2 * table.waiting.len();
        }
        let token = table.next;
        table.next += 1;
        table.waiting.insert(token, Waiting { subject, requester });
        token
    }

    /// Removes and returns the publish with this token.
    pub(crate) fn take(&self, token: u64) -> Option<Waiting> {
        lock(&self.0).waiting.remove(&token)
    }

    /// Fails all pending publishes to `subject`.
    pub(crate) fn refuse(&self, subject: &str, error: &PublishError) {
        let refused: Vec<Waiting> = {
            let mut table = lock(&self.0);
            let waits = table.waiting.extract_if(|_, waiting| waiting.subject.as_str() == subject);
            waits.map(|(_, waiting)| waiting).collect()
        };
        for waiting in refused {
            waiting.requester.refuse(error.clone());
        }
    }

    /// Marks the connection as ended and fails all pending publishes with an unknown outcome.
    pub(crate) fn end(&self, ending: &str) {
        let waiting = {
            let mut table = lock(&self.0);
            table.ending.get_or_insert_with(|| ending.to_owned());
            std::mem::take(&mut table.waiting)
        };
        for waiting in waiting.into_values() {
            // For `Requester::Caller`, dropping the sender reports this.
            if let Requester::Relay(answers, ticket) = waiting.requester {
                answers.answer(ticket, Err(lost(ending)));
            }
        }
    }

    /// Returns why the connection ended, if it has.
    pub(crate) fn ending(&self) -> Option<String> {
        lock(&self.0).ending.clone()
    }

    /// Whether no publish is waiting for a reply.
    pub(crate) fn is_idle(&self) -> bool {
        lock(&self.0).waiting.values().all(|waiting| waiting.requester.is_gone())
    }

    pub(crate) fn is_over(&self) -> bool {
        lock(&self.0).ending.is_some()
    }
}

/// The error for a publish whose connection ended before the reply.
pub(crate) fn lost(ending: &str) -> PublishError {
    let detail = format!("{ending}; it is unknown whether the message arrived");
    PublishError::new(PublishClass::Lost, detail)
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::{InFlight, Requester};

    #[test]
    fn a_late_answer_to_a_publish_that_was_dropped_confirms_no_other() {
        let in_flight = InFlight::default();
        let (answer, dropped) = oneshot::channel();
        let old = in_flight.begin("a".into(), Requester::Caller(answer));
        drop(dropped);
        let (answer, mut waiting) = oneshot::channel();
        let token = in_flight.begin("a".into(), Requester::Caller(answer));
        assert!(in_flight.take(old).is_some());
        assert!(in_flight.take(old).is_none(), "it was answered");
        assert!(waiting.try_recv().is_err(), "somebody else's answer");
        let Some(Requester::Caller(answer)) =
            in_flight.take(token).map(|waiting| waiting.requester)
        else {
            panic!("nobody waits under the token");
        };
        answer.send(Ok(())).unwrap();
        assert_eq!(waiting.try_recv(), Ok(Ok(())));
    }

    #[test]
    fn publishes_that_were_dropped_and_never_answered_do_not_pile_up() {
        let in_flight = InFlight::default();
        let (answer, _kept) = oneshot::channel();
        in_flight.begin("a".into(), Requester::Caller(answer));
        for _ in 0..50_000 {
            in_flight.begin("a".into(), Requester::Caller(oneshot::channel().0));
        }
        assert!(super::lock(&in_flight.0).waiting.len() < 10_000);
        assert!(super::lock(&in_flight.0).waiting.contains_key(&0), "one that is waited for");
    }

    #[test]
    fn closing_the_connection_drops_all_pending_replies() {
        let in_flight = InFlight::default();
        let (answer, mut waiting) = oneshot::channel();
        in_flight.begin("a".into(), Requester::Caller(answer));
        in_flight.end("it broke");
        assert_eq!(waiting.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        assert_eq!(in_flight.ending().as_deref(), Some("it broke"));
        assert!(in_flight.is_over());
    }
}
