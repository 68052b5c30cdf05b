//! Names a message in a form, together with the state in which the operator saw it.

use std::fmt;
use std::str::FromStr;

use sendoff_core::store::Place;

use crate::operations::inbox::InboxMessage;

/// A message of the outbox, written like `17.quarantined`.
#[derive(Clone, Copy)]
pub(super) struct OutboxPick {
    pub(super) seq: i64,
    pub(super) state: Place,
}

impl fmt::Display for OutboxPick {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.seq, self.state.as_str())
    }
}

impl FromStr for OutboxPick {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (seq, state) = text.split_once('.').ok_or(())?;
        Ok(Self { seq: seq.parse().map_err(drop)?, state: state.parse().map_err(drop)? })
    }
}

/// A message that a consumer has quarantined, written like `17` or `17.requeued`.
#[derive(Clone, Copy)]
pub(super) struct InboxPick {
    pub(super) position: i64,
    pub(super) is_requeued: bool,
}

const REQUEUED: &str = ".requeued";

impl InboxPick {
    pub(super) fn of(message: &InboxMessage) -> Self {
        Self { position: message.n, is_requeued: message.requeued }
    }
}

impl fmt::Display for InboxPick {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.position, if self.is_requeued { REQUEUED } else { "" })
    }
}

impl FromStr for InboxPick {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let requeued = text.strip_suffix(REQUEUED);
        let position = requeued.unwrap_or(text).parse().map_err(drop)?;

        Ok(Self { position, is_requeued: requeued.is_some() })
    }
}
