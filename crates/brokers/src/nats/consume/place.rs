//! The position in a stream that a subscription keeps in the consumer's store.

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    /// Every message up to this stream sequence number is settled.
    pub(super) settled_up_to: u64,
    /// `None` while a process reads, and so after a crash.
    pub(super) stop: Option<Stop>,
}

/// What a reader left unsettled when it stopped cleanly. Any later delivery went to another application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stop {
    /// The last message that the server may not deliver again.
    pub(super) exhausted_up_to: u64,
    /// The last unsettled message.
    pub(super) returned_up_to: u64,
}

impl Place {
    pub(super) fn reading(settled_up_to: u64) -> Self {
        Self { settled_up_to, stop: None }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let numbers: Option<Vec<u64>> = text.split(' ').map(|part| part.parse().ok()).collect();

        match numbers?[..] {
            [settled_up_to] => Some(Self::reading(settled_up_to)),
            [settled_up_to, exhausted, returned] => {
                let stop = Stop {
                    exhausted_up_to: settled_up_to.checked_add(exhausted)?,
                    returned_up_to: settled_up_to.checked_add(returned)?,
                };
                Some(Self { settled_up_to, stop: Some(stop) })
            }
            _ => None,
        }
    }
}

impl fmt::Display for Place {
    /// Writes a stop as distances, because a checkpoint has room for only 36 bytes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.settled_up_to)?;
        let Some(stop) = self.stop else { return Ok(()) };

        let exhausted = stop.exhausted_up_to.saturating_sub(self.settled_up_to);
        let returned = stop.returned_up_to.saturating_sub(self.settled_up_to);
        write!(f, " {exhausted} {returned}")
    }
}
