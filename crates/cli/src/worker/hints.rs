//! Turns the application's hints that it has sent a message into wake-ups.
//!
//! While commits wake the relay themselves, it waits 25 ms before it acts on a hint.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvError, RecvTimeoutError};
use std::time::{Duration, Instant};

use sendoff_core::Wake;
use sendoff_core::store::OutboxStore;

/// How long a hint causes wake-ups. After that, the relay's own polls are as frequent.
const WAKE_FOR: Duration = Duration::from_millis(200);
/// About the time that a commit takes. Tokio's timers would add a millisecond, so a thread does the waiting.
const DELAY_MIN: Duration = Duration::from_micros(700);
/// If the commit wakes the relay itself, a fetch before it only delays the one that finds the message.
const DELAY_IF_NOTIFIED: Duration = Duration::from_millis(25);

/// Returns the signal for the store's relay.
pub(crate) fn wake_on_hints(hints: Receiver<()>, store: &Arc<dyn OutboxStore>) -> Wake {
    // The thread must not keep the store open.
    let store = Arc::downgrade(store);
    let notified_at = move || store.upgrade()?.last_notified_send();

    let wake = Wake::new();
    let for_relay = wake.clone();
    std::thread::spawn(move || wake_after(&hints, &wake, notified_at));
    for_relay
}

/// A client cannot see the commit that follows a send, so this wakes at growing intervals.
fn wake_after(
    hints: &Receiver<()>,
    wake: &Wake,
    notified_at: impl Fn() -> Option<Instant>,
) -> Result<(), RecvError> {
    let mut hinted_at = Instant::now();
    hints.recv()?;

    loop {
        let delay = first_delay(hinted_at, notified_at());
        hinted_at = Instant::now();
        std::thread::sleep(delay);
        wake.wake();

        while let Err(error) = hints.recv_timeout(delay.max(hinted_at.elapsed() / 2)) {
            if hinted_at.elapsed() >= WAKE_FOR || error == RecvTimeoutError::Disconnected {
                hints.recv()?;
                break;
            }
            wake.wake();
        }
    }
}

/// Expects a notification if the previous hint had one. That hint may have been read after its notification.
fn first_delay(previous_hint_at: Instant, notified_at: Option<Instant>) -> Duration {
    if notified_at.is_some_and(|at| at + WAKE_FOR >= previous_hint_at) {
        DELAY_IF_NOTIFIED
    } else {
        DELAY_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_gives_way_only_while_commits_notify() {
        let start = Instant::now();
        assert_eq!(first_delay(start, None), DELAY_MIN);
        assert_eq!(first_delay(start, Some(start + DELAY_MIN)), DELAY_IF_NOTIFIED);
        assert_eq!(first_delay(start + WAKE_FOR, Some(start)), DELAY_IF_NOTIFIED);
        assert_eq!(first_delay(start + WAKE_FOR + DELAY_MIN, Some(start)), DELAY_MIN);
    }
}
