//! Refills the streams (`order::stream`) from their keys' held rows.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::route::Router;
use super::size::FetchSize;
use crate::error::Result;
use crate::relay::Parts;
use crate::relay::lanes::order::{Refill, Source, Window};
use crate::relay::lanes::sink::Room;
use crate::relay::lanes::tables::Tables;
use crate::relay::lanes::watermark::Lanes;
use crate::store::{Content, FetchResult, HeldRequest, Row};

/// One refill of all streams is at most this part of the window. Two can be buffered.
const WINDOW_PART: usize = 8;

/// A finished call.
pub(super) struct Refilled {
    refills: Vec<Refill>,
    bytes_max: usize,
    took: Duration,
    result: Result<FetchResult>,
}

pub(super) fn begin(
    parts: &Arc<Parts>,
    Tables { lanes, window, sinks }: &mut Tables,
    size: &FetchSize,
    now: Instant,
) -> Option<impl Future<Output = Refilled> + use<>> {
    let (part, room) = (WINDOW_PART * parts.targets(), Room::new(parts, window, sinks, now));
    let rows = size.rows().min(parts.settings.window_rows / part);
    let bytes = size.bytes().min(parts.settings.window_bytes / part);
    let (free_rows, bytes_max) = (room.free_rows(), bytes.min(room.free_bytes()).max(1));
    let refills =
        window.refills(rows, bytes, free_rows, |lane, epoch| lanes.serves(lane, epoch), now);
    if refills.is_empty() {
        return None;
    }
    parts.progress.looks(1);
    let keys = refills.iter().map(|refill| refill.cursor.clone()).collect();
    let (parts, request) = (Arc::clone(parts), HeldRequest::new(keys, bytes_max));
    Some(async move {
        let read = async {
            let response = parts.store.fetch_held(&request).await?;
            parts.prepare_sources(&response).await?;
            parts
                .subscribers
                .refresh(&*parts.store, &parts.routes, &response, false)
                .await
                .map(|()| response)
        };
        let result = read.await;
        Refilled { refills, bytes_max, took: now.elapsed(), result }
    })
}

impl Refilled {
    /// Returns whether a stream was interrupted.
    pub(super) fn buffer(
        self,
        parts: &Parts,
        lanes: &Lanes,
        window: &mut Window,
        router: &Router<'_>,
        size: &mut FetchSize,
    ) -> Result<bool> {
        size.observe(self.result.as_ref(), self.bytes_max, self.took);
        let close_all = |_: &_| self.refills.iter().for_each(|refill| window.close_stream(refill));
        let response = self.result.inspect_err(close_all)?;
        parts.progress.read(response.rows.len() as u64);
        let mut by_key: HashMap<Option<Arc<str>>, Vec<Row>> = HashMap::new();
        for row in response.rows {
            by_key.entry(row.key.clone()).or_default().push(row);
        }
        let mut is_any_interrupted = false;
        for refill in &self.refills {
            let rows = by_key.remove(&Some(Arc::clone(&refill.cursor.key))).unwrap_or_default();
            let is_last = !response.truncated && rows.len() < refill.cursor.rows_max;
            let continues = lanes.serves(refill.cursor.lane, refill.epoch)
                && rows.into_iter().all(|row| stream(refill, row, window, router));
            is_any_interrupted |= !continues;
            if is_last || !continues {
                window.close_stream(refill);
            }
        }
        Ok(is_any_interrupted)
    }
}

/// Buffers the row, or returns `false` if the stream must end before it.
fn stream(refill: &Refill, row: Row, window: &mut Window, router: &Router<'_>) -> bool {
    let is_blocker = matches!(row.content, Content::Blocked);
    let must_end =
        window.has_passed(refill, row.seq) || (is_blocker && !window.has_fetched(refill, row.seq));
    if !must_end && window.stream_to(refill, row.seq, row.content.size_bytes()) {
        let row = Row { blocker: false, waiting: true, ..row };
        router.offer(row, refill.epoch, Source::Stream, window);
    }
    !must_end
}
