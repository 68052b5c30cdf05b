//! Turns the application's hints that it has sent a message into wake-ups.

use std::sync::mpsc::{Receiver, RecvError, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use sendoff::Wake;

/// How long a hint causes wake-ups. After that, the relay's own polls are as frequent.
const WAKE_FOR: Duration = Duration::from_millis(200);
/// About the time that a commit takes. Tokio's timers would add a millisecond, so a thread does the waiting.
const DELAY_MIN: Duration = Duration::from_micros(700);

/// Returns where to send the hints.
pub(super) fn spawn(wake: Wake) -> SyncSender<()> {
    let (sender, hints) = sync_channel(1);
    std::thread::spawn(move || wake_after(&hints, &wake));
    sender
}

/// A client cannot see the commit that follows a send, so this wakes at growing intervals.
fn wake_after(hints: &Receiver<()>, wake: &Wake) -> Result<(), RecvError> {
    hints.recv()?;
    loop {
        let since = Instant::now();
        std::thread::sleep(DELAY_MIN);
        wake.wake();
        while let Err(error) = hints.recv_timeout(DELAY_MIN.max(since.elapsed() / 2)) {
            if since.elapsed() >= WAKE_FOR || error == RecvTimeoutError::Disconnected {
                hints.recv()?;
                break;
            }
            wake.wake();
        }
    }
}
