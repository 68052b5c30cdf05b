//! Signal handling: the first SIGINT or SIGTERM requests a graceful stop, and a second exits.

use std::time::{Duration, Instant};

use sendoff_core::{Error, ErrorKind, Result};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

/// A second signal within this time is ignored, because `timeout` and some supervisors signal both
/// the process and its group.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// Whether a stop was requested. Clones share the state.
#[derive(Debug, Clone)]
pub(crate) struct Stop(watch::Receiver<bool>);

impl Stop {
    /// Installs the signal handlers.
    pub(crate) fn listen() -> Result<Self> {
        let handler = |kind| {
            signal(kind).map_err(|error| {
                Error::new(ErrorKind::Unexpected, "listening for signals").caused_by(error)
            })
        };
        let mut interrupt = handler(SignalKind::interrupt())?;
        let mut terminate = handler(SignalKind::terminate())?;
        let (ask, asked) = watch::channel(false);
        tokio::spawn(async move {
            let _ = next(&mut interrupt, &mut terminate).await;
            // This fails only if the program is already exiting.
            let _ = ask.send(true);
            tracing::info!("stopping; a second signal ends the program at once");
            let asked_at = Instant::now();
            let mut number = next(&mut interrupt, &mut terminate).await;
            while asked_at.elapsed() < DEBOUNCE {
                number = next(&mut interrupt, &mut terminate).await;
            }
            crate::terminal::clear();
            std::process::exit(128 + number);
        });
        Ok(Self(asked))
    }

    /// Creates a stop that is triggered by sending `true` instead of by a signal.
    pub(crate) fn manual() -> (watch::Sender<bool>, Self) {
        let (ask, asked) = watch::channel(false);
        (ask, Self(asked))
    }

    /// Waits until a stop is requested.
    pub(crate) async fn asked(&self) {
        let mut asked = self.0.clone();
        // An error means that the sender is gone, so no stop can follow.
        if asked.wait_for(|asked| *asked).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    pub(crate) fn is_asked(&self) -> bool {
        *self.0.borrow()
    }
}

/// Waits for the next signal and returns its number.
async fn next(interrupt: &mut Signal, terminate: &mut Signal) -> i32 {
    tokio::select! {
        _ = interrupt.recv() => SignalKind::interrupt().as_raw_value(),
        _ = terminate.recv() => SignalKind::terminate().as_raw_value(),
    }
}
