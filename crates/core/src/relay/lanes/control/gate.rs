//! Holds the gate while there is work in progress, and yields it on request.

use std::future::{Future, pending};
use std::pin::Pin;
use std::sync::Arc;

use tokio::time::Instant;

use crate::error::Result;
use crate::relay::gate::{Gate, GateHold, ask};
use crate::relay::lanes::Engine;
use crate::relay::report::Report;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GateState {
    /// The gate is held, or there is none.
    Open,
    /// Exclusive access was requested: finish current work and start nothing new.
    Closing,
    /// The gate is not held: nothing may start.
    Closed,
}

pub(crate) enum GateEvent {
    Admitted(Result<GateHold>),
    Wanted,
}

type Wait = Pin<Box<dyn Future<Output = GateEvent> + Send>>;

/// Owns the shared hold and the future of the next gate event.
pub(crate) struct Holder {
    gate: Option<Arc<dyn Gate>>,
    hold: Option<GateHold>,
    wait: Option<Wait>,
}

impl Holder {
    pub(crate) fn new(gate: Option<Arc<dyn Gate>>) -> Self {
        let mut holder = Self { gate, hold: None, wait: None };
        holder.ask_at(Instant::now());
        holder
    }

    fn ask_at(&mut self, at: Instant) {
        self.wait = self.gate.clone().map(|gate| -> Wait {
            Box::pin(async move {
                tokio::time::sleep_until(at).await;
                GateEvent::Admitted(ask(gate.as_ref()).await)
            })
        });
    }

    fn watch(&mut self) {
        self.wait = self.gate.clone().map(|gate| -> Wait {
            Box::pin(async move {
                gate.wanted().await;
                GateEvent::Wanted
            })
        });
    }

    /// Waits for the next event. Cancel safe.
    pub(crate) async fn event(&mut self) -> GateEvent {
        let event = match &mut self.wait {
            Some(wait) => wait.await,
            None => pending().await,
        };
        self.wait = None;
        event
    }
}

impl Engine {
    pub(crate) fn initial_gate_state(gate: Option<&Arc<dyn Gate>>) -> GateState {
        if gate.is_some() { GateState::Closed } else { GateState::Open }
    }

    pub(crate) fn on_gate(&mut self, holder: &mut Holder, event: GateEvent, now: Instant) {
        match event {
            GateEvent::Admitted(Ok(hold)) => {
                holder.hold = Some(hold);
                holder.watch();
                self.gate = GateState::Open;
                self.fetches.want();
            }
            GateEvent::Admitted(Err(error)) => {
                self.report(&Report::GateFailed(error));
                self.fail_drain();
                holder.ask_at(now + self.parts.settings.poll);
            }
            GateEvent::Wanted => {
                self.gate = GateState::Closing;
                self.evict_queued(true, |_| true);
            }
        }
    }

    /// Releases the gate once nothing is in flight or unsettled, then queues for it again.
    pub(crate) fn release_gate_if_idle(&mut self, holder: &mut Holder, now: Instant) {
        if self.gate != GateState::Closing {
            return;
        }
        // A running fetch may have added rows since.
        self.evict_queued(true, |_| true);
        let is_idle = self.tasks.is_empty()
            && self.started.is_empty()
            && self.window.in_flight() == 0
            && self.is_settled();
        if is_idle {
            self.gate = GateState::Closed;
            holder.hold = None;
            holder.ask_at(now);
        }
    }
}
