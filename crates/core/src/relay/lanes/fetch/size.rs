//! Applies a [`Limit`] to the bytes of each read.

use std::time::Duration;

use crate::error::{Error, ErrorKind};
use crate::relay::limit::{Limit, STORE_BUDGET};
use crate::store::FetchResult;

/// A smaller read is slow for some other reason.
const BYTES_MIN: usize = 16 << 10;
/// A read usually asks for far more than the outbox holds, so an eighth of that would time out again.
/// One that timed out is taken to have had at most this size. Quick reads soon raise the limit.
const TIMED_OUT_BYTES_MAX: usize = 512 << 10;
/// About what a row takes on the wire besides its headers and body.
const ROW_BYTES: usize = 128;

#[derive(Debug, Default)]
pub(super) struct FetchSize(Limit);

impl FetchSize {
    pub(super) fn rows(&self) -> usize {
        self.bytes() / ROW_BYTES
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.get().max(BYTES_MIN)
    }

    /// Records a read that asked for `bytes_max`.
    pub(super) fn observe(
        &mut self,
        result: Result<&FetchResult, &Error>,
        bytes_max: usize,
        took: Duration,
    ) {
        match result {
            Ok(FetchResult { rows, .. }) => {
                let bytes: usize =
                    rows.iter().map(|row| row.content.size_bytes() + ROW_BYTES).sum();
                if bytes >= BYTES_MIN || took <= STORE_BUDGET {
                    self.0.fit(bytes, took, STORE_BUDGET);
                }
            }
            Err(error) if error.kind() == ErrorKind::Timeout => {
                self.0.timed_out(bytes_max.min(TIMED_OUT_BYTES_MAX))
            }
            Err(_) => {}
        }
    }
}
