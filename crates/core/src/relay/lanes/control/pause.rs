//! Reads the pauses and operators' requests, and resumes parked rows, once per poll interval.
//!
//! Fetching waits for the first refresh, so a starting relay never publishes a paused message.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::Result;
use crate::message::{Message, TopicPattern};
use crate::relay::Parts;
use crate::relay::bounds::bound;
use crate::relay::lanes::config::STORE_BACKOFF;
use crate::relay::lanes::order::Window;
use crate::relay::lanes::sink::Room;
use crate::relay::route::Routes;
use crate::store::{
    ActionRequest, OutboxStore, ParkedFor, Pause, PauseScope, ResumeRequest, ResumeResult,
    TargetCapacity,
};

/// Maximum delay before a pause is noticed, whatever the poll interval.
const REFRESH_EVERY_MAX: Duration = Duration::from_secs(1);
/// How long a refresh waits for an idle poll that is late, and would make it unnecessary.
const POLL_GRACE: Duration = Duration::from_millis(50);
/// The interval while rows are being resumed.
const RESUME_EVERY: Duration = Duration::from_millis(20);
/// Rows resumed per call after a pause ends.
const RESUME_ROWS_MAX: usize = 5_000;

pub(crate) struct Pauses {
    parts: Arc<Parts>,
    is_running: bool,
    failures: u32,
    next: Instant,
    resumed_at: Option<Instant>,
    /// The last read was an idle poll that found nothing.
    is_confirmed: bool,
    /// `None` until the pauses have been read.
    matcher: Option<Matcher>,
}

pub(crate) struct Refreshed {
    pauses: Vec<Pause>,
    pub(crate) resumed: u64,
    pub(crate) requests: Vec<ActionRequest>,
}

/// Pauses indexed for matching.
#[derive(Default)]
struct Matcher {
    pauses: Vec<Pause>,
    keys: HashMap<String, Arc<str>>,
    topics: Vec<(TopicPattern, Arc<str>)>,
    /// By target index.
    targets: HashMap<usize, Arc<str>>,
}

impl Matcher {
    fn new(pauses: Vec<Pause>, routes: &Routes) -> Self {
        let mut matcher = Self::default();
        for pause in &pauses {
            let mark: Arc<str> = ParkedFor::Pause(pause.scope.clone()).mark().into();
            match &pause.scope {
                PauseScope::Key(key) => drop(matcher.keys.insert(key.clone(), mark)),
                PauseScope::Topic(topics) => matcher.topics.push((topics.clone(), mark)),
                PauseScope::Target(name) => {
                    let place = routes.list().iter().position(|target| target.name() == name);
                    matcher.targets.extend(place.map(|place| (place, mark)));
                }
            }
        }
        matcher.pauses = pauses;
        matcher
    }

    fn mark_of(&self, message: &Message, target: Option<usize>) -> Option<&Arc<str>> {
        if self.pauses.is_empty() || message.is_reserved() {
            return None;
        }
        let by_key = message.key().and_then(|key| self.keys.get(key));
        let by_topic = |topic| self.topics.iter().find(|(of, _)| of.matches(topic));
        by_key
            .or_else(|| by_topic(message.topic()).map(|(_, mark)| mark))
            .or_else(|| self.targets.get(&target?))
    }
}

/// Rows that were handed over stay parked for as long as their request lasts.
async fn refresh(store: Arc<dyn OutboxStore>, mut request: ResumeRequest) -> Result<Refreshed> {
    let requests = store.action_requests().await?;
    let marks: BTreeSet<&str> = requests.iter().filter_map(|one| one.mark.as_deref()).collect();
    for mark in marks {
        request.targets.push(TargetCapacity { mark: mark.to_owned(), rows_max: 0 });
    }
    let ResumeResult { pauses, recalled } = store.tend(&request).await?;
    Ok(Refreshed { pauses, resumed: recalled, requests })
}

impl Pauses {
    pub(crate) fn new(parts: &Arc<Parts>, start: Instant) -> Self {
        Self {
            parts: Arc::clone(parts),
            is_running: false,
            failures: 0,
            next: start,
            resumed_at: None,
            is_confirmed: false,
            matcher: None,
        }
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.matcher.is_some()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.matcher.as_ref().is_none_or(|matcher| matcher.pauses.is_empty())
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.failures > 0
    }

    /// When the next refresh is due.
    pub(crate) fn deadline(&self, is_idle: bool) -> Option<Instant> {
        let at = if self.is_confirmed && is_idle { self.next + POLL_GRACE } else { self.next };
        (!self.is_running).then_some(at)
    }

    pub(crate) fn begin(
        &mut self,
        room: Room<'_>,
        is_idle: bool,
        now: Instant,
    ) -> Option<impl Future<Output = Result<Refreshed>> + use<>> {
        self.deadline(is_idle).filter(|at| *at <= now)?;
        (self.is_running, self.is_confirmed) = (true, false);
        let (relay, targets) = (self.parts.id.clone(), room.capacities());
        let request = ResumeRequest { relay, targets, rows_max: bound(RESUME_ROWS_MAX) };
        Some(refresh(Arc::clone(&self.parts.store), request))
    }

    /// Parks the newly paused rows, and passes the result on.
    pub(crate) fn refreshed(
        &mut self,
        result: Result<Refreshed>,
        window: &mut Window,
        now: Instant,
    ) -> Result<Refreshed> {
        self.is_running = false;
        let refreshed = result.inspect_err(|_| {
            self.failures += 1;
            self.next = now + STORE_BACKOFF.wait_with_jitter(self.failures);
        })?;
        self.failures = 0;
        self.resumed_at = (refreshed.resumed > 0).then_some(now).or(self.resumed_at);
        // More rows may be waiting for room, so slow down gradually.
        let quiet = self.resumed_at.map_or(Duration::MAX, |at| RESUME_EVERY.max(now - at));
        self.next = now + quiet.min(self.parts.poll_interval()).min(REFRESH_EVERY_MAX);
        if self.matcher.as_ref().is_none_or(|matcher| matcher.pauses != refreshed.pauses) {
            self.matcher = Some(Matcher::new(refreshed.pauses.clone(), &self.parts.routes));
            self.park(&window.parkable(|_, _| true), window);
        }
        Ok(refreshed)
    }

    /// An idle poll finds no pause, parked row or request, so a refresh would find nothing. There
    /// is no jitter here, so that the next poll comes first.
    pub(crate) fn polled(&mut self, was_idle: bool, now: Instant) {
        self.is_confirmed = was_idle && self.is_empty() && !self.is_failing();
        if self.is_confirmed {
            self.next = now + self.parts.settings.poll.min(REFRESH_EVERY_MAX);
        }
    }

    /// The mark of the pause that applies to the message, if any.
    pub(crate) fn mark_of(&self, message: &Message, target: Option<usize>) -> Option<Arc<str>> {
        self.matcher.as_ref()?.mark_of(message, target).cloned()
    }

    /// Parks those of the rows that are paused, unless they are in flight or their outcome is unknown.
    pub(crate) fn park(&self, seqs: &[i64], window: &mut Window) {
        for &seq in seqs {
            let has_target = |sink| sink < self.parts.targets();
            let entry =
                window.get(seq).filter(|entry| entry.is_parkable() && has_target(entry.sink));
            let mark =
                entry.and_then(|entry| self.mark_of(entry.message.as_ref()?, Some(entry.sink)));
            mark.into_iter().for_each(|mark| window.park(seq, mark));
        }
    }
}
