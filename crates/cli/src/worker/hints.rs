//! Turns the application's hints that it has sent a message into wake-ups.

use std::sync::Arc;
use std::time::Duration;

use sendoff::Wake;
use tokio::time::{Instant, sleep, timeout};

use super::dispatch::Dispatcher;

/// From then on, the relay's own polls are as quick.
const WAKE_FOR: Duration = Duration::from_millis(200);
/// The timer rounds this up to its next millisecond.
const FIRST_DELAY: Duration = Duration::from_micros(300);

/// A client cannot see the commit that follows a send, so this wakes at growing intervals.
pub(crate) async fn wake_after_sends(dispatcher: Arc<Dispatcher>, wake: Wake) {
    dispatcher.sent().await;
    loop {
        let since = Instant::now();
        sleep(FIRST_DELAY).await;
        loop {
            wake.wake();
            let delay = since.elapsed() / 2;
            let delay = if since.elapsed() < WAKE_FOR { delay } else { Duration::MAX };
            if timeout(delay, dispatcher.sent()).await.is_ok() {
                break;
            }
        }
    }
}
