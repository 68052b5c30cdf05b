//! The connections that all calls of a store share.
//!
//! Two are enough: one does the work, and one stays free for urgent calls. More are opened while
//! calls have to wait, and closed when they are little used. A store that is little used and makes
//! no urgent call keeps a single connection.

use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use sendoff_core::backend::{Options, Setting};
use sendoff_core::{Error, ErrorKind, Result};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until};

/// The connections that are opened without hesitation for an urgent call.
pub(crate) const CONNECTIONS_MIN: usize = 2;
pub(crate) const CONNECTIONS_DEFAULT: usize = 16;

/// Further connections are opened once calls have waited this long in total within [`WINDOW`].
const PATIENCE: Duration = Duration::from_millis(100);
const WINDOW: Duration = Duration::from_secs(1);
/// Connections being opened at once.
const OPENING_MAX: usize = 2;
/// The pause after the server refused the second connection, or a further one.
const RETRY_SECOND: Duration = Duration::from_secs(1);
const RETRY_FURTHER: Duration = Duration::from_secs(10);
/// How often spare connections are closed.
const TRIM_EVERY: Duration = Duration::from_secs(10);
/// Connections kept per connection that is busy on average, to absorb bursts.
const HEADROOM: u32 = 4;

/// Reads a setting that limits connections.
pub(crate) fn connections_max(options: &Options, setting: &Setting) -> Result<usize> {
    options.parse(setting, |text| {
        let count = text.parse().ok().filter(|count| *count >= CONNECTIONS_MIN);
        count.ok_or("expected a whole number, at least 2")
    })
}

/// Which connections a call may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    /// Any. For leases and stall checks, which wait only briefly for locks.
    Urgent,
    /// Any but the last.
    Work,
    /// Like `Work`, for a transaction that stays open while messages are published.
    Claim,
    /// Like `Work`, up to half of the limit. A claim may be waiting for such a call, to run a
    /// barrier's task, so one may then take the last connection.
    Admin,
}

/// An open connection.
pub(crate) trait Pooled: Send + 'static {
    /// False once it is known to be broken.
    fn is_reusable(&self) -> bool;
}

pub(crate) struct Connections<S> {
    state: Mutex<State<S>>,
    changed: Notify,
}

struct State<S> {
    max: usize,
    /// The most recently used comes last.
    idle: Vec<S>,
    /// Those in use, by priority.
    held: [usize; 4],
    opening: usize,
    /// The waiting calls, by ticket.
    queue: BTreeMap<u64, Priority>,
    tickets: u64,
    refused_at: Option<Instant>,
    /// How long calls have waited since `window` began.
    waited: Duration,
    window: Instant,
    /// How long connections were held since the last trim.
    busy: Duration,
    /// Since the last trim, an urgent call has come.
    has_urgent: bool,
    trimmer: Option<JoinHandle<()>>,
}

/// What a call does next.
enum Next<S> {
    Take(S),
    Open,
    /// Waits for a change, or until the given time.
    Wait(Option<Instant>),
}

impl<S> fmt::Debug for Connections<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connections").finish_non_exhaustive()
    }
}

impl<S> Connections<S> {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        let state = State {
            max,
            idle: Vec::new(),
            held: [0; 4],
            opening: 0,
            queue: BTreeMap::new(),
            tickets: 0,
            refused_at: None,
            waited: Duration::ZERO,
            window: Instant::now(),
            busy: Duration::ZERO,
            has_urgent: false,
            trimmer: None,
        };
        Arc::new(Self { state: Mutex::new(state), changed: Notify::new() })
    }

    #[cfg(feature = "postgres")]
    pub(crate) fn set_max(&self, max: usize) {
        self.state().max = max.max(CONNECTIONS_MIN);
    }

    /// Takes a particular connection if it is idle.
    #[cfg(feature = "postgres")]
    pub(crate) fn take_if(self: &Arc<Self>, is_it: impl Fn(&S) -> bool) -> Option<(S, Slot<S>)> {
        let mut state = self.state();
        let index = state.idle.iter().position(is_it)?;
        Some((state.take(index, Priority::Urgent), Slot::new(self, Priority::Urgent)))
    }

    /// Waits until an ordinary call would get an idle connection, or open the only one.
    #[cfg(feature = "postgres")]
    pub(crate) async fn not_busy(&self) {
        let is_free = || {
            let state = self.state();
            state.admits(Priority::Work) || state.open() + state.opening == 0
        };

        loop {
            let changed = self.changed.notified();
            if is_free() {
                return;
            }
            changed.await;
        }
    }

    /// Closes the idle connections.
    #[cfg(feature = "mysql")]
    pub(crate) fn clear(&self) {
        self.change(|state| state.idle.clear());
    }

    fn state(&self) -> MutexGuard<'_, State<S>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State<S>)) {
        change(&mut self.state());
        self.changed.notify_waiters();
    }
}

impl<S: Pooled> Connections<S> {
    /// Takes the idle connection with the highest `rank`, waiting for one or calling `open` as
    /// needed. `give_up` ends the waiting, but does not interrupt `open`.
    pub(crate) async fn acquire<F: Future<Output = Result<S>>>(
        self: &Arc<Self>,
        priority: Priority,
        rank: impl Fn(&S) -> u8,
        open: impl Fn() -> F,
        give_up: impl Future<Output = Error>,
    ) -> Result<(S, Slot<S>)> {
        let mut give_up = pin!(give_up);
        let mut call = Call::new(self, priority);
        loop {
            let changed = self.changed.notified();
            let until = match call.next(&rank) {
                Next::Take(session) => return Ok((session, Slot::new(self, priority))),
                Next::Wait(until) => until,
                Next::Open => {
                    // Calls that were behind this one may go ahead meanwhile.
                    self.changed.notify_waiters();
                    call.opened(Box::pin(open()).await)?;
                    continue;
                }
            };
            tokio::select! {
                biased;
                error = &mut give_up => return Err(error),
                () = changed => {}
                () = sleep_until(until.unwrap_or(call.since)), if until.is_some() => {}
            }
        }
    }
}

impl<S> State<S> {
    fn open(&self) -> usize {
        self.idle.len() + self.held.iter().sum::<usize>()
    }

    fn held(&self, priority: Priority) -> usize {
        self.held[priority as usize]
    }

    /// The connections held by calls that are not urgent.
    fn working(&self) -> usize {
        self.held(Priority::Work) + self.held(Priority::Claim) + self.held(Priority::Admin)
    }

    fn is_capped(&self, priority: Priority) -> bool {
        priority == Priority::Admin && self.held(priority) >= self.max / 2
    }

    /// Only open connections count, because the server may refuse another.
    fn admits(&self, priority: Priority) -> bool {
        let may_take_last = match priority {
            Priority::Urgent => true,
            Priority::Admin => self.held(Priority::Claim) > 0 && self.held(priority) == 0,
            Priority::Work | Priority::Claim => false,
        };
        !self.idle.is_empty()
            && !self.is_capped(priority)
            && (may_take_last || self.working() == 0 || self.working() + 1 < self.open())
    }

    fn take(&mut self, index: usize, priority: Priority) -> S {
        self.held[priority as usize] += 1;
        self.idle.remove(index)
    }

    /// When a call that has waited `since` may open a connection, unless a limit forbids it.
    fn opens_at(&self, priority: Priority, since: Instant) -> Option<Instant> {
        let (open, total) = (self.open(), self.open() + self.opening);
        if total >= self.max || self.opening >= OPENING_MAX || self.is_capped(priority) {
            return None;
        }
        let patience = if total < CONNECTIONS_MIN && (open == 0 || priority == Priority::Urgent) {
            Duration::ZERO
        } else {
            PATIENCE.saturating_sub(self.waited)
        };
        let retry = if open < CONNECTIONS_MIN { RETRY_SECOND } else { RETRY_FURTHER };
        let retry_at = self.refused_at.filter(|_| open > 0).map_or(since, |at| at + retry);
        Some(retry_at.max(since + patience))
    }

    fn trim(&mut self) {
        let busy = std::mem::take(&mut self.busy) * HEADROOM;
        let needed = usize::try_from(busy.as_millis().div_ceil(TRIM_EVERY.as_millis()));
        let keep = needed.unwrap_or(self.max).max(self.working()) + 1;
        let is_quiet = !std::mem::take(&mut self.has_urgent)
            && keep <= CONNECTIONS_MIN
            && self.idle.len() == self.open();
        let keep = if is_quiet { 1 } else { keep.max(CONNECTIONS_MIN) };
        let spare = self.open().saturating_sub(keep);
        self.idle.drain(..spare.min(self.idle.len()));
    }
}

async fn keep_trimming<S>(connections: Weak<Connections<S>>) {
    loop {
        sleep(TRIM_EVERY).await;
        let Some(connections) = connections.upgrade() else { return };
        connections.change(State::trim);
    }
}

/// A call that has no connection yet. It may be cancelled at any point.
struct Call<'a, S> {
    connections: &'a Arc<Connections<S>>,
    priority: Priority,
    ticket: u64,
    since: Instant,
    is_opening: bool,
    has_queued: bool,
}

impl<'a, S: Pooled> Call<'a, S> {
    fn new(connections: &'a Arc<Connections<S>>, priority: Priority) -> Self {
        let mut state = connections.state();
        state.tickets += 1;
        state.has_urgent |= priority == Priority::Urgent;
        let (ticket, since) = (state.tickets, Instant::now());
        Self { connections, priority, ticket, since, is_opening: false, has_queued: false }
    }

    fn next(&mut self, rank: impl Fn(&S) -> u8) -> Next<S> {
        let (mut state, now) = (self.connections.state(), Instant::now());
        state.idle.retain(S::is_reusable);
        if now >= state.window + WINDOW {
            (state.window, state.waited) = (now, Duration::ZERO);
        }
        if state.open() == 0 {
            // Waiting for the first connection is no sign of load.
            self.since = now;
        }
        let mut until = None;
        if state.admits(self.priority) {
            let is_urgent = self.priority == Priority::Urgent;
            let goes_first =
                |other: Priority| state.admits(other) && (!is_urgent || other == Priority::Urgent);
            let is_next = !state.queue.range(..self.ticket).any(|(_, other)| goes_first(*other));
            let best = (0..state.idle.len()).max_by_key(|index| rank(&state.idle[*index]));
            if let Some(index) = best.filter(|_| is_next) {
                if self.has_queued {
                    state.waited += now - self.since;
                }
                state.queue.remove(&self.ticket);
                return Next::Take(state.take(index, self.priority));
            }
        } else {
            until = state.opens_at(self.priority, self.since);
        }
        if until.is_some_and(|until| until <= now) {
            state.queue.remove(&self.ticket);
            state.opening += 1;
            self.is_opening = true;
            return Next::Open;
        }
        state.queue.insert(self.ticket, self.priority);
        self.has_queued = true;
        Next::Wait(until)
    }

    /// A refusal is no error while there are connections to wait for.
    fn opened(&mut self, result: Result<S>) -> Result<()> {
        let mut state = self.connections.state();
        state.opening -= 1;
        (self.is_opening, self.has_queued, self.since) = (false, true, Instant::now());
        state.queue.insert(self.ticket, self.priority);
        match result {
            Ok(session) => {
                state.refused_at = None;
                state.idle.push(session);
            }
            Err(error) if error.kind() == ErrorKind::Unreachable && state.open() > 0 => {
                if state.refused_at.replace(self.since).is_none() {
                    let open = state.open();
                    tracing::info!(%error, open, "cannot open another connection; sharing the open ones");
                }
            }
            Err(error) => return Err(error),
        }
        // A store can outlive the runtime that started the task.
        if state.open() > 1 && state.trimmer.as_ref().is_none_or(JoinHandle::is_finished) {
            state.trimmer = Some(tokio::spawn(keep_trimming(Arc::downgrade(self.connections))));
        }
        self.connections.changed.notify_waiters();
        Ok(())
    }
}

impl<S> Drop for Call<'_, S> {
    fn drop(&mut self) {
        if self.has_queued || self.is_opening {
            self.connections.change(|state| {
                state.queue.remove(&self.ticket);
                state.opening -= usize::from(self.is_opening);
            });
        }
    }
}

/// The place of a connection in use. Dropping it counts the connection as closed.
#[derive(Debug)]
pub(crate) struct Slot<S> {
    connections: Arc<Connections<S>>,
    priority: Priority,
    /// Absent once it is given up.
    taken: Option<Instant>,
}

impl<S> Slot<S> {
    fn new(connections: &Arc<Connections<S>>, priority: Priority) -> Self {
        Self { connections: Arc::clone(connections), priority, taken: Some(Instant::now()) }
    }

    /// Returns the connection for other calls.
    pub(crate) fn put(mut self, session: S) {
        self.release(Some(session));
    }

    fn release(&mut self, session: Option<S>) {
        let Some(taken) = self.taken.take() else { return };
        self.connections.change(|state| {
            state.held[self.priority as usize] -= 1;
            state.busy += taken.elapsed().min(TRIM_EVERY);
            state.idle.extend(session);
        });
    }
}

impl<S> Drop for Slot<S> {
    fn drop(&mut self) {
        self.release(None);
    }
}

#[cfg(test)]
mod tests;
