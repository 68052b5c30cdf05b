//! Finds the delivery that kills its process, without stopping the others for long.
//!
//! A crash adds 1 to the suspicion of each claimed delivery, until it is a suspect. From then on its
//! suspicion is raised before each start, and only a crash leaves it there. A suspect starts alone if
//! the running handlers end within a moment. A crash counts for more while it is still alone.

use std::time::Duration;

use crate::store::delivery::DeliveryRow;

/// One crash is what any kill leaves.
const SUSPECT: u32 = 2;

/// A worker runs one such delivery at a time, so that a long handler is not blamed with its neighbour.
const SEPARATE: u32 = 4;

const QUARANTINE: u32 = 8;

/// How long a suspect waits for a running handler to end.
pub(super) const WAITS_FOR: Duration = Duration::from_secs(1);

/// How long other deliveries wait for a suspect that has started alone.
pub(super) const ALONE_FOR: Duration = Duration::from_secs(2);

/// Long enough for both.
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

/// The new suspicion after a crash. A suspect's is stored already.
pub(super) fn after_crash(row: &DeliveryRow) -> Option<u32> {
    (!is_suspect(row)).then_some(row.suspicion + 1)
}
