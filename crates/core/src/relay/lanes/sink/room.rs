//! How much room the window and the targets' shares have for more rows.

use tokio::time::Instant;

use super::Sink;
use crate::relay::lanes::config::Fill;
use crate::relay::lanes::order::Window;
use crate::relay::{Parts, RelaySettings};
use crate::store::TargetCapacity;

#[derive(Clone, Copy)]
pub(crate) struct Room<'a> {
    settings: &'a RelaySettings,
    pub(crate) window: &'a Window,
    sinks: &'a [Sink],
    pub(crate) now: Instant,
}

impl<'a> Room<'a> {
    pub(crate) fn new(
        parts: &'a Parts,
        window: &'a Window,
        sinks: &'a [Sink],
        now: Instant,
    ) -> Self {
        Self { settings: &parts.settings, window, sinks, now }
    }

    fn waited_for(self) -> impl Iterator<Item = &'a Sink> {
        self.sinks.iter().filter(move |sink| sink.is_waited_for(self.now))
    }

    /// Whether the window and every healthy target's share are below this level.
    pub(crate) fn is_below(self, fill: Fill) -> bool {
        self.window.rows() < fill.of(self.settings.window_rows)
            && self.window.bytes() < fill.of(self.settings.window_bytes)
            && !self.waited_for().any(|sink| sink.uses(self.window, fill))
    }

    pub(crate) fn free_rows(self) -> usize {
        let free = |sink: &Sink| sink.share_rows().saturating_sub(self.window.rows_of(sink.index));
        self.waited_for().map(free).fold(self.free_in_window(), usize::min)
    }

    fn free_in_window(self) -> usize {
        self.settings.window_rows.saturating_sub(self.window.rows())
    }

    pub(crate) fn free_bytes(self) -> usize {
        self.settings.window_bytes.saturating_sub(self.window.bytes())
    }

    /// The row limit of a fetch that returns as many waiting rows as ready ones.
    pub(crate) fn free_rows_of_each_kind(self) -> usize {
        let half = self.free_rows().min(self.free_in_window().div_ceil(2));
        self.sinks[0].waiting_rows_max(self.window).map_or(half, |rows| rows.min(half))
    }

    /// How many parked rows each target can take back.
    pub(crate) fn capacities(self) -> Vec<TargetCapacity> {
        self.sinks
            .iter()
            .filter_map(|sink| sink.capacities(self.window, self.now))
            .flatten()
            .collect()
    }
}
