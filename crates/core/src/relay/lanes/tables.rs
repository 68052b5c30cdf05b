//! What the stages pass to each other.

use tokio::time::Instant;

use super::order::Window;
use super::sink::{Room, Sink};
use super::watermark::Lanes;
use crate::relay::Parts;

pub(crate) struct Tables {
    pub(super) lanes: Lanes,
    pub(super) window: Window,
    /// One per target in route order, then one for the store's internal tasks.
    pub(super) sinks: Vec<Sink>,
}

impl Tables {
    pub(super) fn new(parts: &Parts, sinks: Vec<Sink>) -> Self {
        let window = match sinks.len() {
            sinks if parts.is_strict() => Window::strict(sinks),
            sinks => Window::new(sinks).with_streams(parts.can_hold_backlog()),
        };
        Self { lanes: Lanes::default(), window, sinks }
    }

    pub(super) fn room<'a>(&'a self, parts: &'a Parts, now: Instant) -> Room<'a> {
        Room::new(parts, &self.window, &self.sinks, now)
    }
}
