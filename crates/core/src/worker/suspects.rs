//! Finds the delivery that kills its process, without stopping the others for long.
//!
//! Each delivery has a count, its *suspicion*. A crash adds 1 to the suspicion of every claimed delivery.
//! From [`SUSPECT`] on, the delivery is a *suspect*, and only a crash during its own attempt counts.
//! To achieve that, the worker stores a higher suspicion before the attempt, and lowers it afterwards.
//!
//! A suspect starts alone if the running handlers end soon. A crash counts three times while it is alone.

use std::time::Duration;

use crate::store::delivery::DeliveryRow;

/// Any kill of a process leaves a suspicion of 1, so that proves nothing.
const SUSPECT: u32 = 2;

/// A worker runs only one delivery with this suspicion at a time, so that a slow, healthy suspect is not
/// blamed for another suspect's crashes.
const SEPARATE: u32 = 4;

const QUARANTINE: u32 = 8;

/// How long a suspect waits for a running handler to end.
pub(super) const WAITS_FOR: Duration = Duration::from_secs(1);

/// How long other deliveries wait for a suspect that has started alone.
pub(super) const ALONE_FOR: Duration = Duration::from_secs(2);

/// How long a suspect stays claimed without starting. This covers both waits above.
pub(super) const STARTS_WITHIN: Duration = Duration::from_secs(4);

pub(super) fn is_suspect(row: &DeliveryRow) -> bool {
    row.suspicion >= SUSPECT
}

pub(super) fn is_separated(row: &DeliveryRow) -> bool {
    row.suspicion >= SEPARATE
}

pub(super) fn is_fatal(row: &DeliveryRow) -> bool {
    row.suspicion >= QUARANTINE
}

/// The suspicion that a crash would leave a running suspect with.
pub(super) fn while_running(row: &DeliveryRow, is_alone: bool) -> u32 {
    row.suspicion + if is_alone { 3 } else { 1 }
}

/// The new suspicion after a crash. `None` for a suspect, whose suspicion was raised before it started.
pub(super) fn after_crash(row: &DeliveryRow) -> Option<u32> {
    (!is_suspect(row)).then_some(row.suspicion + 1)
}
