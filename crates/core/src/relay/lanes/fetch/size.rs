//! Fits fetches to the link. They are unlimited until one is slow or times out.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::{Error, ErrorKind};
use crate::store::FetchResult;

/// Fetches should take no longer than this, well within a store's timeout.
const SLOW: Duration = Duration::from_secs(2);
/// The limit is lifted after this long without a slow fetch.
const FORGET_AFTER: Duration = Duration::from_secs(600);
const BYTES_MIN: usize = 16 << 10;
/// About what a row takes on the wire besides its headers and body.
const ROW_BYTES: usize = 128;

/// The byte limit, and when it was last lowered.
#[derive(Debug, Default)]
pub(crate) struct FetchSize(Option<(usize, Instant)>);

impl FetchSize {
    /// Lowers a fetch's row and byte limits.
    pub(super) fn limit(&self, (rows, bytes): (usize, usize)) -> (usize, usize) {
        self.0.map_or((rows, bytes), |(max, _)| (rows.min(max / ROW_BYTES), bytes.min(max)))
    }

    /// Records a fetch that asked for `bytes_max`.
    pub(super) fn observe(
        &mut self,
        result: Result<&FetchResult, &Error>,
        bytes_max: usize,
        took: Duration,
        now: Instant,
    ) {
        self.0.take_if(|(_, at)| now - *at >= FORGET_AFTER);
        let response = match result {
            Ok(response) => response,
            Err(error) if error.kind() == ErrorKind::Timeout => {
                return self.lower(bytes_max / 8, now);
            }
            Err(_) => return,
        };
        let bytes = || -> usize {
            response.rows.iter().map(|row| row.content.size_bytes() + ROW_BYTES).sum()
        };
        if took > SLOW {
            // A small fetch was slow for some other reason.
            let halvings = (took.as_millis() / SLOW.as_millis()).ilog2() + 1;
            if bytes() >= 2 * BYTES_MIN {
                self.lower(bytes() >> halvings.min(3), now);
            }
        } else if let Some((max, _)) = &mut self.0
            && took < SLOW / 4
            && bytes() >= *max / 4
        {
            *max = max.saturating_mul(2);
        }
    }

    fn lower(&mut self, bytes: usize, now: Instant) {
        let bytes = self.0.map_or(bytes, |(max, _)| max.min(bytes));
        self.0 = Some((bytes.max(BYTES_MIN), now));
    }
}
