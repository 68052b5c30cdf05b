//! Sends one message per scheduled time, so that only one of several hosts handles it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use sendoff_core::step::StepStore;
use sendoff_core::time::Clock;
use sendoff_core::{Message, Result, Wake};

use super::cron::{Cron, minute};
use super::position::Position;
use crate::topic;

/// The source of schedule messages.
pub(super) const SOURCE: &str = "host.schedules";
/// How often the clock is polled, and failed sends are retried.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The most recent calls of one script that are kept while the store is unavailable.
const UNSENT_MAX: usize = 60;
/// How many minutes are caught up after the clock jumps forward.
const CATCH_UP_MINUTES: i64 = 24 * 60;

/// A script's schedule.
#[derive(Debug)]
pub(super) struct Schedule {
    tenant: String,
    script: String,
    cron: Cron,
    position: Position,
    /// The minute at which the host started, until the position is registered.
    unregistered_since: Option<i64>,
    /// The minutes that are due, oldest first.
    unsent: VecDeque<i64>,
    is_failing: bool,
}

/// Sends a message at each scheduled time, until the task is dropped. Of the times at which no
/// host was running, the latest is made up, unless the schedule turns that off.
pub(super) async fn run(mut schedules: Vec<Schedule>, steps: Arc<dyn StepStore>, wake: Wake) {
    let clock = Clock::system();
    let mut last = minute(clock.now());
    for schedule in &mut schedules {
        schedule.start(last);
    }
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let now = minute(clock.now());
        for schedule in &mut schedules {
            schedule.add_due(last, now);
            if schedule.send_due(&*steps).await {
                wake.wake();
            }
        }
        last = last.max(now);
    }
}

impl Schedule {
    /// Warns if the schedule cannot call its script. A missing one may still be added.
    pub(super) fn new(tenant: &str, script: String, cron: Cron, has_script: bool) -> Self {
        if !has_script {
            tracing::warn!(tenant, script, "a schedule names a script that does not exist");
        }

        let position = Position::new(tenant, &script, cron.definition());
        Self {
            tenant: tenant.to_owned(),
            script,
            cron,
            position,
            unregistered_since: None,
            unsent: VecDeque::new(),
            is_failing: false,
        }
    }

    /// Adds the call that may have been missed. The position decides whether it is sent.
    fn start(&mut self, now: i64) {
        if self.cron.makes_up {
            self.unregistered_since = Some(now);
            self.unsent.extend(self.cron.latest(now));
        }
    }

    /// Adds the scheduled minutes after `last`, up to `now`.
    fn add_due(&mut self, last: i64, now: i64) {
        if now <= last {
            return;
        }
        let mut horizon = now - CATCH_UP_MINUTES;
        if self.cron.makes_up
            && let Some(latest) = self.cron.latest(now)
        {
            horizon = horizon.min(latest - 1);
        }
        let first = self.cron.next_after(last.max(horizon));
        let minutes = std::iter::successors(first, |at| self.cron.next_after(*at));
        self.unsent.extend(minutes.take_while(|at| *at <= now));
        let skipped = self.unsent.len().saturating_sub(UNSENT_MAX);
        if skipped > 0 {
            self.unsent.drain(..skipped);
            let Self { tenant, script, .. } = self;
            tracing::error!(tenant, script, skipped, "skipped the oldest scheduled calls");
        }
    }

    /// Sends due calls in order until one fails. Returns whether any was sent.
    async fn send_due(&mut self, steps: &dyn StepStore) -> bool {
        let due = self.unsent.len();
        while let Some(&at) = self.unsent.front() {
            if let Err(error) = self.send(steps, at).await {
                if !std::mem::replace(&mut self.is_failing, true) {
                    let Self { tenant, script, .. } = self;
                    tracing::warn!(tenant, script, %error, "failed to enqueue a scheduled call; will retry");
                }
                break;
            }
            self.unsent.pop_front();
            self.is_failing = false;
        }
        self.unsent.len() < due
    }

    /// Every host sends the same id, so the outbox accepts only the first.
    async fn send(&mut self, steps: &dyn StepStore, at: i64) -> Result<()> {
        if let Some(started) = self.unregistered_since {
            self.position.register(steps, started).await?;
            self.unregistered_since = None;
        }
        let message = Message::builder(SOURCE, topic::schedule(&self.tenant, &self.script))
            .id(format!("{}/{}/{at}", self.tenant, self.script))
            .build()?;
        if self.cron.makes_up {
            self.position.advance(steps, at, message).await
        } else {
            self.position.bypass(steps, message).await
        }
    }
}

#[cfg(test)]
mod tests {
    use sendoff_core::store::OutboxAdmin;
    use sendoff_stores::sqlite::{SqliteOptions, SqliteStore};

    use super::{Cron, Position, Schedule, UNSENT_MAX, minute};

    const HOURLY: &str = "0 * * * *";

    fn skipping(cron: &str) -> Schedule {
        let cron = cron.parse::<Cron>().unwrap().make_up(false);
        Schedule::new("acme", "report".to_owned(), cron, true)
    }

    fn making_up(cron: &str) -> Schedule {
        Schedule::new("acme", "report".to_owned(), cron.parse().unwrap(), true)
    }

    fn empty_store() -> (tempfile::TempDir, SqliteStore) {
        let folder = tempfile::tempdir().unwrap();
        let options = SqliteOptions { create: true, ..SqliteOptions::default() };
        let store = SqliteStore::open(&folder.path().join("host.db"), options).unwrap();
        (folder, store)
    }

    /// Runs a host between two minutes, and returns how many calls it added to the outbox.
    async fn calls(store: &SqliteStore, mut host: Schedule, from: i64, to: i64) -> u64 {
        let before = store.stats().await.unwrap().pending;
        host.start(from);
        host.add_due(from, to);
        host.send_due(store).await;
        assert!(host.unsent.is_empty());
        store.stats().await.unwrap().pending - before
    }

    /// The same schedule with other message ids, as if the outbox had forgotten the earlier ones.
    fn with_forgotten_ids() -> Schedule {
        Schedule { script: "forgotten".to_owned(), ..making_up(HOURLY) }
    }

    #[tokio::test]
    async fn only_the_latest_missed_call_is_made_up() {
        let (_folder, store) = empty_store();
        store.migrate().await.unwrap();
        for (host, started, expected, why) in [
            (making_up(HOURLY), 70, 0, "the schedule is new"),
            (making_up(HOURLY), 80, 0, "minute 60 came before it"),
            (skipping(HOURLY), 250, 0, "the option is off"),
            (making_up(HOURLY), 250, 1, "three calls were missed"),
            (with_forgotten_ids(), 260, 0, "it was made up before"),
            (making_up("30 * * * *"), 400, 0, "the schedule has changed"),
            (making_up("30 * * * *"), 450, 1, "the host starts in the scheduled minute"),
        ] {
            assert_eq!(calls(&store, host, started, started).await, expected, "{why}");
        }
        assert_eq!(store.find("acme/report/240", None).await.unwrap().len(), 1);
    }

    #[tokio::test]
    async fn a_call_that_another_host_sent_is_not_made_up() {
        let (_folder, store) = empty_store();
        store.migrate().await.unwrap();
        assert_eq!(calls(&store, making_up(HOURLY), 70, 190).await, 2);
        assert_eq!(calls(&store, with_forgotten_ids(), 200, 200).await, 0);

        assert_eq!(calls(&store, skipping(HOURLY), 200, 250).await, 1);
        assert_eq!(calls(&store, with_forgotten_ids(), 260, 260).await, 0);

        // An older version leaves the position alone.
        let position = Position::new("acme", "unrelated", String::new());
        assert_eq!(calls(&store, Schedule { position, ..skipping(HOURLY) }, 260, 310).await, 1);
        assert_eq!(calls(&store, making_up(HOURLY), 320, 320).await, 0);
        assert_eq!(calls(&store, with_forgotten_ids(), 330, 330).await, 0);
    }

    #[test]
    fn a_call_is_made_up_after_the_clock_jumps_by_days() {
        for (mut monthly, due) in [(skipping("0 0 2 * *"), 0), (making_up("0 0 2 * *"), 1)] {
            monthly.add_due(0, 70 * 1_440);
            assert_eq!(monthly.unsent.len(), due);
        }
    }

    #[test]
    fn a_schedule_has_names_and_a_zone() {
        let at = |text: &str| minute(text.parse().unwrap());
        let cron = "0 3 * JAN MON".parse::<Cron>().unwrap().in_zone("Europe/Oslo").unwrap();
        assert_eq!(cron.next_after(at("2026-12-01T00:00:00Z")), Some(at("2027-01-04T02:00:00Z")));
    }

    #[tokio::test]
    async fn a_call_whose_send_failed_is_sent_later_and_once() {
        let (_folder, store) = empty_store();
        let mut hosts = [skipping("0 * * * *"), skipping("0 * * * *")];
        for hourly in &mut hosts {
            hourly.add_due(59, 130);
            assert!(!hourly.send_due(&store).await, "the store has no tables yet");
        }
        store.migrate().await.unwrap();
        for hourly in &mut hosts {
            assert!(hourly.send_due(&store).await && hourly.unsent.is_empty());
        }
        assert_eq!(store.stats().await.unwrap().pending, 2);
    }

    #[test]
    fn only_the_latest_calls_are_kept() {
        let mut always = skipping("* * * * *");
        always.add_due(0, 30_000_000);
        assert_eq!((always.unsent.len(), always.unsent.back()), (UNSENT_MAX, Some(&30_000_000)));
    }

    #[test]
    fn a_date_that_does_not_exist_is_refused() {
        for (cron, exists) in [("0 0 30 2 *", false), ("0 0 29 2 *", true), ("0 0 31 4 1", true)] {
            assert_eq!(cron.parse::<Cron>().is_ok(), exists, "{cron}");
        }
    }
}
