//! Divides work into transactions of a bounded size, because all other writers wait for each one.
//!
//! Rows, copied bytes and the text of statements are counted in one unit, the *weight*. A copied byte weighs 1.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use sendoff_core::store::delivery::{BatchMember, Change, Update};
use sendoff_core::{ErrorKind, Result};

const WEIGHT_MAX: usize = 8 << 20;
/// A lighter write does not fail for its size.
const WEIGHT_MIN: usize = WEIGHT_MAX / 32;

/// An inserted or updated row. A transaction has at most 512.
const ROW: usize = WEIGHT_MAX / 512;
/// A deleted row, which shares its statement with others.
const DELETED_ROW: usize = ROW / 8;
/// A byte of a value in a statement. MySQL gets it in hexadecimal, so a transaction sends about 1 MiB of values.
const TEXT_BYTE: usize = 16;
/// Changing or deleting this many bytes of a stored message costs about as much as copying one.
const STORED_BYTES_PER_COPIED: usize = 8;

/// The weight that a transaction may have. It falls after a failure, and recovers as large writes succeed.
#[derive(Debug)]
pub(super) struct WriteLimit(AtomicUsize);

/// The work of one transaction.
pub(super) struct Part<'a, T> {
    pub(super) items: &'a [T],
    pub(super) weight: usize,
}

impl WriteLimit {
    pub(super) fn new() -> Self {
        Self(WEIGHT_MAX.into())
    }

    pub(super) fn allows(&self, weight: usize) -> bool {
        weight <= self.0.load(Relaxed)
    }

    /// Keeps the items' order. An item that is over the limit gets a transaction of its own.
    pub(super) fn split<'a, T>(
        &self,
        items: &'a [T],
        weigh: impl Fn(&T) -> usize,
    ) -> Vec<Part<'a, T>> {
        let mut parts = Vec::new();
        let mut start = 0;
        let mut weight = 0;

        for (index, item) in items.iter().enumerate() {
            let added = weigh(item);
            if index > start && !self.allows(weight + added) {
                parts.push(Part { items: &items[start..index], weight });
                start = index;
                weight = 0;
            }
            weight += added;
        }

        if start < items.len() {
            parts.push(Part { items: &items[start..], weight });
        }
        parts
    }

    /// Learns from the result of a write, and passes that result on.
    ///
    /// Few errors say that a write was too large: it times out, or the server closes the connection.
    pub(super) fn adapt<T>(&self, weight: usize, result: Result<T>) -> Result<T> {
        let limit = self.0.load(Relaxed);
        match &result {
            Err(error) if weight > WEIGHT_MIN && error.kind() != ErrorKind::Locked => {
                self.0.store((weight.min(limit) / 2).max(WEIGHT_MIN), Relaxed);
            }
            Ok(_) if weight > limit / 2 => {
                self.0.store((limit + limit / 16).min(WEIGHT_MAX), Relaxed)
            }
            _ => {}
        }
        result
    }
}

/// The weight of a new delivery with this much content.
pub(super) fn of_copy(size: usize) -> usize {
    size.max(ROW)
}

/// The weight of a new delivery whose content is in the statement.
pub(super) fn of_incoming(size: usize) -> usize {
    (size * TEXT_BYTE).max(ROW)
}

/// The weight of a member's report. Members with different errors need a statement each.
pub(super) fn of_report(member: &BatchMember, error: Option<&str>) -> usize {
    let names = member.batch.len() + member.source.len() + member.id.len();
    DELETED_ROW + (names + error.map_or(0, str::len)) * TEXT_BYTE
}

pub(super) fn of_update(update: &Update) -> usize {
    let mut weight = if update.change.outcome().is_some() { DELETED_ROW } else { ROW };
    weight += update.size / STORED_BYTES_PER_COPIED;

    if let Some(result) = &update.result {
        weight += of_copy(result.len());
    }
    if update.change.rejoins().is_some() {
        weight += of_copy(update.size);
    }
    if let Some(member) = &update.member {
        weight += of_report(member, update.failure().map(|(_, error)| error).as_deref());
    }

    if let Change::Release(release) = &update.change {
        let texts = [&release.queue, &release.failures, &release.stack, &release.error_detail];
        weight += texts.into_iter().flatten().map(String::len).sum::<usize>() * TEXT_BYTE;

        if let Some(give_up) = &release.give_up {
            weight +=
                of_copy(update.size) + give_up.error.as_deref().map_or(0, str::len) * TEXT_BYTE;
        }
    }
    weight
}

#[cfg(test)]
mod tests {
    use sendoff_core::Error;

    use super::*;

    fn lengths(limit: &WriteLimit, sizes: &[usize]) -> Vec<usize> {
        limit.split(sizes, |size| of_copy(*size)).iter().map(|part| part.items.len()).collect()
    }

    fn fail(limit: &WriteLimit, weight: usize, kind: ErrorKind) {
        assert!(limit.adapt::<()>(weight, Err(Error::new(kind, "writing"))).is_err());
    }

    #[test]
    fn a_transaction_is_bounded_in_rows_and_bytes() {
        let limit = WriteLimit::new();
        assert!(lengths(&limit, &[]).is_empty());
        assert_eq!(lengths(&limit, &[0; 512]), [512]);
        assert_eq!(lengths(&limit, &[0; 513]), [512, 1]);
        assert_eq!(lengths(&limit, &[4 << 20, 4 << 20]), [2]);
        assert_eq!(lengths(&limit, &[4 << 20, (4 << 20) + 1]), [1, 1]);
        assert_eq!(lengths(&limit, &[16 << 20, 0, 0, 16 << 20]), [1, 2, 1]);
    }

    #[test]
    fn a_failed_write_is_halved_until_large_writes_succeed() {
        let limit = WriteLimit::new();
        fail(&limit, WEIGHT_MIN, ErrorKind::Unreachable);
        fail(&limit, WEIGHT_MAX, ErrorKind::Locked);
        assert_eq!(lengths(&limit, &[0; 512]), [512]);

        fail(&limit, ROW * 100, ErrorKind::Timeout);
        (0..100).for_each(|_| limit.adapt(ROW, Ok(())).unwrap());
        assert_eq!(lengths(&limit, &[0; 100]), [50, 50]);

        (0..100).for_each(|_| limit.adapt(WEIGHT_MAX, Ok(())).unwrap());
        assert_eq!(lengths(&limit, &[0; 513]), [512, 1]);
    }
}
