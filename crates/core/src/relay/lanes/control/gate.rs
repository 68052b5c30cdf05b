//! Holds the gate while there is work in progress, and yields it on request.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::sleep;

use crate::error::Result;
use crate::relay::Parts;
use crate::relay::gate::{GateHold, ask};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GateState {
    /// The gate is held, or there is none.
    Open,
    /// Exclusive access was requested: finish current work and start nothing new.
    Closing,
    /// The gate is not held: nothing may start.
    Closed,
}

pub(crate) struct GateKeeper {
    parts: Arc<Parts>,
    state: GateState,
    hold: Option<GateHold>,
    /// Yields a hold, or `None` when the gate is wanted.
    wait: BoxFuture<'static, Result<Option<GateHold>>>,
}

impl GateKeeper {
    pub(crate) fn new(parts: &Arc<Parts>) -> Self {
        let (parts, wait) = (Arc::clone(parts), pending().boxed());
        let mut keeper = Self { parts, state: GateState::Open, hold: None, wait };
        keeper.release();
        keeper
    }

    pub(crate) fn state(&self) -> GateState {
        self.state
    }

    /// Releases the gate, and queues for it again.
    pub(crate) fn release(&mut self) {
        self.ask_after(Duration::ZERO);
    }

    fn ask_after(&mut self, delay: Duration) {
        let Some(gate) = self.parts.gate.clone() else { return };
        (self.state, self.hold) = (GateState::Closed, None);
        self.wait = sleep(delay).then(async move |()| ask(gate.as_ref()).await.map(Some)).boxed();
    }

    /// Waits for the state to change, or for the gate to fail. Cancel safe.
    pub(crate) async fn changed(&mut self) -> Result<()> {
        let hold =
            (&mut self.wait).await.inspect_err(|_| self.ask_after(self.parts.settings.poll))?;
        if let Some((hold, gate)) = hold.zip(self.parts.gate.clone()) {
            (self.state, self.hold) = (GateState::Open, Some(hold));
            self.wait = async move { gate.wanted().await }.map(|()| Ok(None)).boxed();
        } else {
            (self.state, self.wait) = (GateState::Closing, pending().boxed());
        }
        Ok(())
    }
}
