//! Hands rows over to operators, who may remove only what no relay has in memory.
//!
//! A requested row is parked as soon as it is not in flight. It then blocks its key, so order holds
//! whether the operator removes it or the request expires and the row is resumed.

use std::sync::Arc;

use tokio::time::Instant;

use crate::relay::lanes::order::{Offer, Source};
use crate::relay::lanes::tables::Tables;
use crate::store::ActionRequest;
use crate::time::Timestamp;

#[derive(Default)]
pub(crate) struct Handovers {
    /// The requests whose rows are not parked yet, in seq order.
    pending: Vec<ActionRequest>,
    latest_notice: Timestamp,
}

impl Handovers {
    /// Takes the current requests. Returns whether there are new notices, which end backoffs.
    pub(crate) fn update(
        &mut self,
        requests: Vec<ActionRequest>,
        Tables { window, sinks, .. }: &mut Tables,
        now: Instant,
    ) -> bool {
        let mut has_notices = false;
        for notice in ActionRequest::new_notices(&requests, &mut self.latest_notice) {
            has_notices = true;
            if let Some(entry) = window.get(notice.seq).filter(|entry| entry.is_queued()) {
                sinks[entry.sink].probe_now(now);
            }
        }
        self.pending = requests.into_iter().filter(|request| request.is_pending).collect();
        self.pending.sort_by_key(|request| request.seq);
        has_notices
    }

    /// Parks the requested rows, unless they are in flight or have a result. Tells `parked` of each.
    pub(crate) fn park(&mut self, tables: &mut Tables, mut parked: impl FnMut(i64)) {
        let Tables { lanes, window, .. } = tables;
        self.pending.retain(|&ActionRequest { seq, lane, ref key, ref mark, .. }| {
            let Some((owned, mark)) = lanes.get(lane).zip(mark.as_ref()) else { return true };
            if window.get(seq).is_some_and(|entry| !entry.is_queued()) {
                return true;
            }
            // If the row was not fetched, its entry keeps a running read from buffering it.
            window.offer(Offer {
                seq,
                lane,
                epoch: owned.epoch,
                key: key.clone(),
                sink: 0,
                attempts: 0,
                blocker: false,
                source: Source::Request,
                waiting: false,
                due: None,
                is_blocked: false,
                message: None,
            });
            window.park(seq, Arc::clone(mark));
            parked(seq);
            false
        });
    }
}
