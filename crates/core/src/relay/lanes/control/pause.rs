//! Reads the pauses and operators' requests, and resumes parked rows, once per poll interval.
//!
//! Fetching waits for the first refresh, so a starting relay never publishes a paused message.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::Result;
use crate::message::{Message, TopicPattern, split_subscriber};
use crate::relay::lanes::{Engine, Event, STORE_BACKOFF};
use crate::relay::route::Routes;
use crate::store::{
    ActionRequest, OutboxStore, Outcome, ParkedFor, Pause, PauseScope, ResumeRequest, ResumeResult,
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
    running: bool,
    pub(crate) failures: u32,
    next: Instant,
    /// The last fetch was an idle poll that found nothing.
    pub(crate) is_confirmed: bool,
    /// The pauses have been read at least once.
    pub(crate) loaded: bool,
    matcher: Matcher,
}

impl Pauses {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            running: false,
            failures: 0,
            next: now,
            is_confirmed: false,
            loaded: false,
            matcher: Matcher::default(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.matcher.pauses.is_empty()
    }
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
        let by_key = message.key().and_then(|key| names(key).find_map(|key| self.keys.get(key)));
        let by_topic = |topic| self.topics.iter().find(|(of, _)| of.matches(topic));
        by_key
            .or_else(|| names(message.topic()).find_map(by_topic).map(|(_, mark)| mark))
            .or_else(|| self.targets.get(&target?))
    }
}

/// A pause of a topic or key also applies to subscribers' copies.
fn names(name: &str) -> impl Iterator<Item = &str> {
    std::iter::once(name).chain(split_subscriber(name).map(|(_, original)| original))
}

/// Rows that were handed over stay parked for as long as their request lasts.
async fn refresh(
    store: &dyn OutboxStore,
    mut request: ResumeRequest,
) -> Result<(ResumeResult, Vec<ActionRequest>)> {
    let requests = store.action_requests().await?;
    let marks: BTreeSet<&str> = requests.iter().filter_map(|one| one.mark.as_deref()).collect();
    for mark in marks {
        request.targets.push(TargetCapacity { mark: mark.to_owned(), rows_max: 0 });
    }
    Ok((store.tend(&request).await?, requests))
}

impl Engine {
    /// When the next refresh is due.
    pub(crate) fn pause_deadline(&self, now: Instant) -> Option<Instant> {
        let may_wait = self.pauses.is_confirmed && self.is_idle(now);
        let at = if may_wait { self.pauses.next + POLL_GRACE } else { self.pauses.next };
        (!self.pauses.running && self.stop_by.is_none()).then_some(at)
    }

    pub(crate) fn begin_pause_refresh(&mut self, now: Instant) {
        if self.pause_deadline(now).is_none_or(|at| now < at) {
            return;
        }
        (self.pauses.running, self.pauses.is_confirmed) = (true, false);
        let request = ResumeRequest {
            relay: self.parts.id.clone(),
            targets: self.capacities(now),
            rows_max: RESUME_ROWS_MAX,
        };
        let store = self.parts.store.clone();
        self.tasks.spawn(async move { Event::Pauses(refresh(store.as_ref(), request).await) });
    }

    pub(crate) fn on_pauses_refreshed(
        &mut self,
        result: Result<(ResumeResult, Vec<ActionRequest>)>,
        now: Instant,
    ) {
        self.pauses.running = false;
        match result {
            Err(error) => {
                self.pauses.failures += 1;
                self.pauses.next = now + STORE_BACKOFF.wait_with_jitter(self.pauses.failures);
                self.work_failed(error, now);
            }
            Ok((ResumeResult { pauses, recalled }, requests)) => {
                self.pauses.failures = 0;
                self.store_succeeded();
                self.pauses.loaded = true;
                self.pauses.next = now + self.poll_interval().min(REFRESH_EVERY_MAX);
                if recalled > 0 {
                    self.pauses.next = now + RESUME_EVERY;
                    self.fetches.waiting_in(now, Duration::ZERO);
                }
                if pauses != self.pauses.matcher.pauses {
                    self.pauses.matcher = Matcher::new(pauses, &self.parts.routes);
                    self.park_paused();
                }
                self.on_requests(requests, now);
            }
        }
    }

    /// An idle poll found no pause, parked row or request, so a refresh would find nothing.
    /// There is no jitter here, so that the next poll comes first.
    pub(crate) fn confirm_no_pauses(&mut self, now: Instant) {
        if self.pauses.is_empty() && self.pauses.failures == 0 {
            self.pauses.next = now + self.parts.settings.poll.min(REFRESH_EVERY_MAX);
            self.pauses.is_confirmed = true;
        }
    }

    /// The mark of the pause that applies to the message, if any.
    pub(crate) fn paused(&self, message: &Message, target: Option<usize>) -> Option<Arc<str>> {
        self.pauses.matcher.mark_of(message, target).cloned()
    }

    /// Parks newly paused rows, except those in flight or with an unknown outcome.
    fn park_paused(&mut self) {
        let matcher = &self.pauses.matcher;
        if matcher.pauses.is_empty() {
            return;
        }
        let queued = self
            .window
            .queued_of(|target, message| matcher.mark_of(message, Some(target)).is_some());
        for seq in queued {
            self.park_if_paused(seq);
        }
    }

    pub(crate) fn park_if_paused(&mut self, seq: i64) {
        let entry = self.window.get(seq).filter(|entry| entry.is_parkable());
        let mark = entry.and_then(|entry| self.paused(entry.message.as_ref()?, Some(entry.sink)));
        if let Some(mark) = mark {
            self.park_queued(seq, mark);
        }
    }

    pub(crate) fn park_queued(&mut self, seq: i64, mark: Arc<str>) {
        self.decide(seq, Outcome::Parked { mark }, None);
        for lane in self.window.parked(seq) {
            self.lanes.rewind_for_key(lane, self.fetches.started);
        }
    }
}
