//! The state of a replication slot that feeds an outbox.

use serde::Serialize;

use super::doctor::{Finding, Limits};

/// One result of [`super::OutboxStore::replication_slots`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SlotStatus {
    /// The slot's name.
    pub slot: String,
    /// Whether a client is reading it.
    pub active: bool,
    /// WAL written since its confirmed position.
    pub lag_bytes: u64,
    /// Everything committed longer ago than this has been published or stored in the outbox.
    pub lag_ms: u64,
    /// WAL that the server keeps for it. Open transactions make this larger than the lag.
    pub retained_bytes: u64,
    /// Why messages may be missing, and which. Relays do not read the slot while this is set.
    pub gap: Option<String>,
}

impl SlotStatus {
    /// What to do about a [gap](Self::gap).
    pub const GAP_ADVICE: &str =
        "find out what has to be sent again, then run `sendoff wal init --accept-gap`";

    /// The slot as a diagnostic check.
    #[must_use]
    pub fn finding(&self, limits: &Limits) -> Finding {
        const CHECK: &str = "wal-slot";
        let Self { slot, active, lag_bytes, lag_ms, retained_bytes, gap } = self;
        let (state, next) = match active {
            true => ("active", "check the target and the relay's log"),
            false => ("inactive", "start `sendoff relay --mode wal`, or run `sendoff wal drop`"),
        };
        let found = format!(
            "slot {slot} is {state}; lag {lag_bytes} bytes, {} s; {retained_bytes} bytes of WAL retained",
            lag_ms / 1000
        );
        match gap {
            Some(gap) => Finding::failure(CHECK, gap, Self::GAP_ADVICE),
            None if u128::from(*lag_ms) > limits.oldest_due.as_millis() => {
                Finding::warning(CHECK, found, next)
            }
            None => Finding::ok(CHECK, found),
        }
    }
}
