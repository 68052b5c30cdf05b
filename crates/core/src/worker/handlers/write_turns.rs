//! Makes handlers take turns on a database with one write lock, and pause for the application's own writes.
//!
//! SQLite has no queue for its lock. A waiting writer only tries again every 100 ms, so transactions that follow
//! each other closely can keep it out until its timeout. A pause helps only if every worker keeps it. So the
//! workers note the latest turn in a small file beside the database.
//!
//! The file is only advice, and is locked only while it is changed. If it is lost or two turns overlap, SQLite
//! still keeps the transactions apart.
//!
//! Nothing shows that a writer waits, so a worker cannot yield on demand. The turns are not a row, because
//! writing one would need the very lock that they share out.

use std::convert::Infallible;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::sleep;

use crate::time::{Clock, whole_micros};

/// A pause is due once handlers have had the lock for this long.
pub(in crate::worker) const BUSY_MAX: Duration = Duration::from_millis(500);

/// Every waiting writer tries the lock twice in this time. Its first try may meet the workers' own writes.
const PAUSE: Duration = Duration::from_millis(225);

/// A writer keeps the lock for its next transaction if that begins this soon.
const HANDOVER: Duration = Duration::from_millis(10);

/// A longer turn no longer holds up others, since its process may have died. This exceeds the time that drivers
/// wait for the lock, so the application's writes fail beside such a turn in any case.
const TURN_MAX: Duration = Duration::from_secs(6);

/// How many milliseconds a writer waits for the file's lock. Only a frozen process keeps it for long.
const LOCK_TRIES: u32 = 20;

/// How often a writer checks whether another's turn has ended.
const CHECK_EVERY: Duration = Duration::from_millis(5);

/// One of the writers that take turns.
#[derive(Debug)]
pub(in crate::worker) struct WriteTurns {
    path: PathBuf,
    writer: u64,
    /// Stands in for a file that cannot be written.
    last_written: Mutex<Record>,
    /// Of the transactions that wait, only the first reads the file.
    queue: tokio::sync::Mutex<()>,
}

/// The right to run one transaction. Dropping it ends the turn.
#[derive(Debug)]
pub(in crate::worker) struct WriteTurn {
    turns: Arc<WriteTurns>,
    beginning: Record,
}

/// The beginning or end of the latest turn.
#[derive(Debug, Clone, Copy, Default)]
struct Record {
    writer: u64,
    /// Tells apart the turns of one writer.
    turn: u64,
    /// The time since the Unix epoch, which all processes share.
    at: Duration,
    is_running: bool,
    /// How long the finished turns since the last pause took.
    busy: Duration,
}

impl WriteTurns {
    pub(in crate::worker) fn new(path: &Path) -> Arc<Self> {
        Arc::new(Self {
            path: path.to_owned(),
            writer: fastrand::u64(1..),
            last_written: Mutex::default(),
            queue: tokio::sync::Mutex::default(),
        })
    }

    /// Returns how soon to ask again, or `None` if a turn may begin now.
    pub(in crate::worker) fn next_check(&self) -> Option<Duration> {
        let stored = fs::read(&self.path).unwrap_or_default();
        self.latest(&stored).next_check(self.writer, now())
    }

    /// Begins a turn, or returns how soon to try again. Of the writers that try at once, only one succeeds.
    pub(in crate::worker) fn try_begin(self: &Arc<Self>) -> Result<WriteTurn, Duration> {
        let beginning = self.update(|latest, now| match latest.next_check(self.writer, now) {
            Some(wait) => Err(wait),
            None => Ok(latest.followed_by(self.writer, now)),
        })?;
        Ok(WriteTurn { turns: Arc::clone(self), beginning })
    }

    /// Begins a turn even if another one is running.
    pub(in crate::worker) fn begin(self: &Arc<Self>) -> WriteTurn {
        let Ok(beginning) =
            self.update(|latest, now| Ok::<_, Infallible>(latest.followed_by(self.writer, now)));
        WriteTurn { turns: Arc::clone(self), beginning }
    }

    pub(in crate::worker) async fn take(self: Arc<Self>) -> WriteTurn {
        let _first_in_queue = self.queue.lock().await;
        loop {
            match self.try_begin() {
                Ok(turn) => return turn,
                Err(wait) => sleep(wait).await,
            }
        }
    }

    fn latest(&self, stored: &[u8]) -> Record {
        let records = [Some(*self.last_written()), Record::decode(stored)].into_iter().flatten();

        // A record from the future means that the clock was set back.
        let now = now();
        records.filter(|record| record.at <= now).max_by_key(|record| record.at).unwrap_or_default()
    }

    /// Replaces the latest record, unless `change` refuses.
    fn update<E>(
        &self,
        change: impl FnOnce(Record, Duration) -> Result<Record, E>,
    ) -> Result<Record, E> {
        let opened = open_and_read(&self.path);
        let stored = opened.as_ref().map_or(&[][..], |(_, bytes)| bytes);

        let record = change(self.latest(stored), now())?;
        *self.last_written() = record;

        if let Err(error) = opened.and_then(|(file, _)| overwrite(file, &record.encode())) {
            tracing::debug!(%error, "cannot share a write turn with other workers");
        }
        Ok(record)
    }

    fn last_written(&self) -> MutexGuard<'_, Record> {
        self.last_written.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for WriteTurns {
    fn drop(&mut self) {
        let stored = fs::read(&self.path).unwrap_or_default();
        if self.latest(&stored).writer == self.writer {
            // Another worker's next turn creates it again.
            let _ = fs::remove_file(&self.path);
        }
    }
}

impl Drop for WriteTurn {
    fn drop(&mut self) {
        let end =
            |latest: Record, now| Ok::<_, Infallible>(latest.after_end_of(self.beginning, now));
        let Ok(_) = self.turns.update(end);
    }
}

impl Record {
    fn next_check(&self, writer: u64, now: Duration) -> Option<Duration> {
        let wait = self.wait_of(writer, now);
        let wait = if self.is_running { wait.min(CHECK_EVERY) } else { wait };
        (!wait.is_zero()).then_some(wait)
    }

    fn wait_of(&self, writer: u64, now: Duration) -> Duration {
        let is_own = writer == self.writer;
        let gap = match (self.is_running, self.busy >= BUSY_MAX) {
            (true, _) => TURN_MAX,
            // Another writer that is waiting goes first after the pause.
            (false, true) if is_own => PAUSE + HANDOVER,
            (false, true) => PAUSE,
            (false, false) if is_own => Duration::ZERO,
            (false, false) => HANDOVER,
        };
        self.at.saturating_add(gap).saturating_sub(now)
    }

    fn followed_by(&self, writer: u64, now: Duration) -> Self {
        let has_paused = now >= self.at.saturating_add(PAUSE);
        let busy = if has_paused { Duration::ZERO } else { self.busy };
        Self { writer, turn: fastrand::u64(..), at: now, is_running: true, busy }
    }

    fn after_end_of(&self, beginning: Self, now: Duration) -> Self {
        match (self.is_running, self.turn == beginning.turn) {
            (true, true) => self.ended(now),
            // The two overlapped, so the other has only now got the lock. A pause that began now would pass while
            // it works, and every later turn would overlap too.
            (true, false) => Self { at: now, busy: BUSY_MAX, ..*self },
            (false, _) => beginning.ended(now),
        }
    }

    fn ended(&self, now: Duration) -> Self {
        let busy = self.busy.saturating_add(now.saturating_sub(self.at));
        Self { at: now, is_running: false, busy, ..*self }
    }

    fn encode(&self) -> Vec<u8> {
        let [at, busy] = [self.at, self.busy].map(whole_micros);
        [self.writer, self.turn, at, self.is_running.into(), busy].map(u64::to_le_bytes).concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let numbers: [[u8; 8]; 5] = *bytes.as_chunks().0.first_chunk()?;
        let [writer, turn, at, is_running, busy] = numbers.map(u64::from_le_bytes);
        Some(Self {
            writer,
            turn,
            at: Duration::from_micros(at),
            is_running: is_running == 1,
            busy: Duration::from_micros(busy),
        })
    }
}

/// The file stays locked until it is closed. If the lock cannot be had, two turns may overlap.
fn open_and_read(path: &Path) -> io::Result<(File, Vec<u8>)> {
    let mut file =
        OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
    for _ in 0..LOCK_TRIES {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => std::thread::sleep(Duration::from_millis(1)),
            Ok(()) | Err(TryLockError::Error(_)) => break,
        }
    }

    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok((file, bytes))
}

/// Truncating the file first would let a reader find it empty.
fn overwrite(mut file: File, bytes: &[u8]) -> io::Result<()> {
    file.rewind()?;
    file.write_all(bytes)
}

fn now() -> Duration {
    Duration::from_micros(Clock::system().now().as_microsecond().try_into().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::from_secs(1_000);
    const MILLISECOND: Duration = Duration::from_millis(1);

    /// Lets three writers take every turn that they can for ten seconds. Returns the turns' ends.
    fn compete(handler_takes: Duration) -> Vec<Record> {
        let mut ends = vec![Record::default()];
        let mut now = START;
        while now < START + Duration::from_secs(10) {
            let latest = ends[ends.len() - 1];
            let writer = (1..=3).min_by_key(|writer| latest.wait_of(*writer, now)).unwrap();

            now += latest.wait_of(writer, now);
            let beginning = latest.followed_by(writer, now);
            now += handler_takes;
            ends.push(beginning.ended(now));
        }
        ends.split_off(1)
    }

    #[test]
    fn a_backlog_pauses_at_least_once_a_second_and_changes_hands() {
        for millis in [1, 60, 499, 500, 501] {
            let handler_takes = MILLISECOND * millis;
            let ends = compete(handler_takes);

            let mut paused_at = START;
            for pair in ends.windows(2) {
                let began_at = pair[1].at - handler_takes;
                assert!(pair[0].at <= paused_at + Duration::from_secs(1), "{millis} ms");

                let has_paused = began_at > pair[0].at + MILLISECOND * 200;
                assert_eq!(has_paused, pair[0].writer != pair[1].writer, "{millis} ms");
                if has_paused {
                    paused_at = began_at;
                }
            }

            let worked = handler_takes * u32::try_from(ends.len()).unwrap();
            assert!(worked >= Duration::from_millis(6_500), "{millis} ms");
        }
    }

    #[test]
    fn a_turn_that_never_ends_holds_up_others_only_briefly() {
        let beginning = Record::default().followed_by(1, START);
        assert_eq!(beginning.wait_of(2, START), TURN_MAX);
        assert!(beginning.wait_of(2, START + TURN_MAX).is_zero());
    }

    #[test]
    fn a_pause_follows_the_last_of_two_overlapping_turns() {
        let first = Record::default().followed_by(1, START);
        let first_ends = START + TURN_MAX * 2;
        let last_ends = first_ends + MILLISECOND;

        for writer in [1, 2] {
            let second = first.followed_by(writer, START + TURN_MAX);
            let overlapping = second.after_end_of(first, first_ends);
            assert_eq!(overlapping.wait_of(3, first_ends), TURN_MAX);
            assert_eq!(overlapping.after_end_of(second, last_ends).wait_of(3, last_ends), PAUSE);

            let reversed = second.after_end_of(second, first_ends).after_end_of(first, last_ends);
            assert_eq!(reversed.wait_of(3, last_ends), PAUSE);
        }
    }

    #[test]
    fn a_writer_waits_for_the_files_lock_but_not_for_a_frozen_process() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("turns");
        let _frozen = open_and_read(&path).unwrap();

        let began = now();
        let _turn = WriteTurns::new(&path).try_begin().unwrap();
        assert!(now() - began >= MILLISECOND * LOCK_TRIES);
    }

    #[test]
    fn writers_see_each_others_turns_and_leave_no_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("turns");
        let first = WriteTurns::new(&path);
        let second = WriteTurns::new(&path);

        let turn = first.begin();
        assert!(second.try_begin().is_err());
        drop(turn);
        assert!(!second.latest(&fs::read(&path).unwrap()).is_running);

        drop((first, second));
        assert!(!path.exists());
    }

    #[test]
    fn a_damaged_or_unwritable_file_holds_up_nobody() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("turns");
        for contents in [&b""[..], b"short", &[0xff; 40], &[1; 100]] {
            fs::write(&path, contents).unwrap();
            assert_eq!(WriteTurns::new(&path).next_check(), None);
        }

        let turns = WriteTurns::new(&folder.path().join("missing/turns"));
        let _turn = turns.begin();
        assert!(turns.try_begin().is_err());
    }
}
