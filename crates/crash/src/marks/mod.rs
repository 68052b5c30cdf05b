//! Marks: a log of each message's progress in a relay process, which survives a kill.
//!
//! The relay appends a fixed-size record to a file whenever a message enters a phase. Each record
//! is a single `write`, so it survives SIGKILL. It is written *before* the step that it announces,
//! so a message is never further along than its marks show. [`Marks`] writes the file, [`Log`]
//! reads it, and [`crate::ledger`] judges the result.

mod read;
mod write;

pub use read::{Counts, Log, Span, history};
pub use write::Marks;

/// A message's state in one relay process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Phase {
    /// Fetched from the store, not yet sent to the broker.
    Read = 1,
    /// Sent to the broker, not yet confirmed.
    Published = 2,
    /// Confirmed by the broker, not yet being settled.
    Confirmed = 3,
    /// Being settled as published.
    Settling = 4,
    /// The publish got no response: it timed out or the connection was lost.
    Unknown = 5,
    /// Rejected by the broker or the harness. Nothing is in flight.
    Refused = 6,
    /// Settled as published. This process is done with it.
    Settled = 7,
    /// Fetched and then dropped, because its lane moved to another relay.
    Dropped = 8,
    /// Its publish result had a stale epoch: the lane had another owner by then.
    Fenced = 9,
    /// Fenced although the lease, measured from before it was requested, had not expired.
    FencedEarly = 10,
    /// Settled for a retry.
    Retried = 11,
    /// Settled as quarantined.
    Quarantined = 12,
    /// Settled as held behind its key.
    Held = 13,
    /// About to be sent to the broker although its lane's lease has expired.
    Late = 14,
    /// Failed and will keep failing for a while. The failure is not yet settled.
    Failing = 15,
    /// Like [`Self::Published`], behind another message in an ordered run.
    InRun = 16,
}

impl Phase {
    /// The phases that kills are counted in, in order.
    pub const COUNTED: [Self; 4] = [Self::Read, Self::Published, Self::Confirmed, Self::Settling];

    /// The phase's name in reports.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Published => "published",
            Self::Confirmed => "confirmed",
            Self::Settling => "settling",
            Self::Unknown => "unknown",
            Self::Refused => "refused",
            Self::Settled => "settled",
            Self::Dropped => "dropped",
            Self::Fenced => "fenced",
            Self::FencedEarly => "fenced during a valid lease",
            Self::Retried => "retried",
            Self::Quarantined => "quarantined",
            Self::Held => "held",
            Self::Late => "late",
            Self::Failing => "failing",
            Self::InRun => "published in a run",
        }
    }

    fn from_byte(byte: u8) -> Option<Self> {
        [
            Self::Read,
            Self::Published,
            Self::Confirmed,
            Self::Settling,
            Self::Unknown,
            Self::Refused,
            Self::Settled,
            Self::Dropped,
            Self::Fenced,
            Self::FencedEarly,
            Self::Retried,
            Self::Quarantined,
            Self::Held,
            Self::Late,
            Self::Failing,
            Self::InRun,
        ]
        .into_iter()
        .find(|phase| *phase as u8 == byte)
    }

    /// Whether this process is done with the message until it fetches it again.
    fn is_over(self) -> bool {
        matches!(
            self,
            Self::Settled | Self::Dropped | Self::Retried | Self::Quarantined | Self::Held
        )
    }

    /// Whether a duplicate is possible if the process dies now.
    fn in_flight(self) -> bool {
        matches!(
            self,
            Self::Published | Self::InRun | Self::Confirmed | Self::Settling | Self::Unknown
        )
    }
}

/// A record of one message entering a phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    /// The row's sequence number.
    pub seq: i64,
    /// The phase entered.
    pub phase: Phase,
    /// The time, in nanoseconds since boot.
    pub at: u64,
    /// The message's id, a UUID.
    pub id: u128,
}

/// A record's size. Layout: phase, 7 bytes of padding, time, id, seq.
const RECORD_BYTES: usize = 40;

impl Mark {
    fn encode(self, to: &mut Vec<u8>) {
        to.extend([self.phase as u8, 0, 0, 0, 0, 0, 0, 0]);
        to.extend(self.at.to_le_bytes());
        to.extend(self.id.to_le_bytes());
        to.extend(self.seq.to_le_bytes());
    }

    fn decode(record: &[u8; RECORD_BYTES]) -> Option<Self> {
        Some(Self {
            phase: Phase::from_byte(*record.first()?)?,
            at: u64::from_le_bytes(record.get(8..16)?.try_into().ok()?),
            id: u128::from_le_bytes(record.get(16..32)?.try_into().ok()?),
            seq: i64::from_le_bytes(record.get(32..40)?.try_into().ok()?),
        })
    }
}

/// Returns nanoseconds since boot, a clock that all processes share.
#[must_use]
pub fn now() -> u64 {
    let since_boot = sendoff_core::time::Clock::system().since_boot();
    u64::try_from(since_boot.as_nanos()).unwrap_or(u64::MAX)
}
