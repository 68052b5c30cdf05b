//! A worker's handler may acknowledge a barrier that has ended. No retry would change that, so if it
//! fails with the refusal, it runs once more and such acknowledgements are ignored.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::answer::{AckBatch, Acked, AckedBatch, MemberAnswer};
use super::failed::Failed;
use super::refusal::{Refusal, RefusalCode};

tokio::task_local! {
    pub(crate) static LATE_ACKS: Arc<LateAcks>;
}

#[derive(Default)]
pub(crate) struct LateAcks {
    are_ignored: bool,
    was_refused: AtomicBool,
}

impl LateAcks {
    pub(crate) fn caused(&self, error: &(dyn std::error::Error + 'static)) -> bool {
        let mut causes = std::iter::successors(Some(error), |error| error.source());
        self.was_refused.load(Relaxed)
            && causes.any(|cause| cause.downcast_ref().is_some_and(is_late))
    }
}

pub(crate) async fn tolerating<T, E, F: Future<Output = Result<T, E>>>(
    run: impl Fn() -> F,
    repeats: impl FnOnce(&LateAcks, &E) -> bool,
) -> Result<T, E> {
    let late = Arc::default();
    match LATE_ACKS.scope(Arc::clone(&late), run()).await {
        Err(error) if repeats(&late, &error) => {}
        result => return result,
    }
    LATE_ACKS.scope(Arc::new(LateAcks { are_ignored: true, ..LateAcks::default() }), run()).await
}

fn is_late(refusal: &Refusal) -> bool {
    matches!(refusal.code(), RefusalCode::Conflict | RefusalCode::Cancelled | RefusalCode::Expired)
}

pub(super) fn unless_ignored<E>(error: Failed<E>) -> Result<Acked, Failed<E>> {
    let is_ignored = |late: &Arc<LateAcks>| {
        late.was_refused.store(true, Relaxed);
        late.are_ignored
    };
    if error.refusal().is_some_and(is_late) && LATE_ACKS.try_with(is_ignored).unwrap_or(false) {
        return Ok(Acked {
            duplicate: false,
            complete: false,
            remaining: None,
            winner: None,
            conflict: false,
        });
    }
    Err(error)
}

/// An ignored refusal becomes the answer for each member, as it is after a deadline.
pub(super) fn unless_all_ignored<E>(
    batch: &AckBatch,
    error: Failed<E>,
) -> Result<AckedBatch, Failed<E>> {
    let Some(refusal) = error.refusal().cloned() else { return Err(error) };
    unless_ignored(error)?;
    let answers = vec![MemberAnswer::Refused(refusal); batch.acks.len()];
    Ok(AckedBatch { answers, complete: false, closing: false, remaining: None })
}

pub(super) fn is_in_handler() -> bool {
    LATE_ACKS.try_with(|_| ()).is_ok()
}
