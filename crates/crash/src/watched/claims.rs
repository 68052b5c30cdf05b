//! A row-lock store wrapper that records marks for claims and their results.

use std::sync::Arc;

use async_trait::async_trait;
use sendoff_core::lane::Lane;
use sendoff_core::store::{
    ClaimRequest, ClaimResult, ClaimStore, Claimed, ClaimedRow, Content, Mark, Marked, RelayId,
};
use sendoff_core::{Message, PublishError, Result};
use uuid::Uuid;

use super::exit_on_error;
use crate::marks::{Marks, Phase, now};

/// Marks treat a claim as a lease on this lane: a publish must begin before the claim expires.
const LANE: Lane = Lane(0);

/// A row-lock store that records marks for claims and their results.
#[derive(Debug)]
pub struct WatchedClaims {
    inner: Arc<dyn ClaimStore>,
    marks: Arc<Marks>,
}

impl WatchedClaims {
    /// Wraps a store.
    #[must_use]
    pub fn new(inner: Arc<dyn ClaimStore>, marks: Arc<Marks>) -> Self {
        Self { inner, marks }
    }
}

struct WatchedClaim<'a> {
    inner: Box<dyn Claimed + 'a>,
    marks: Arc<Marks>,
}

#[async_trait]
impl ClaimStore for WatchedClaims {
    fn address(&self) -> &str {
        self.inner.address()
    }

    async fn claim<'a>(&'a self, request: &ClaimRequest) -> Result<Option<Box<dyn Claimed + 'a>>> {
        let lasts = u64::try_from(request.lasts.as_nanos()).unwrap_or(u64::MAX);
        let until = now().saturating_add(lasts);
        let Some(inner) = self.inner.claim(request).await? else {
            return Ok(None);
        };
        exit_on_error(self.marks.hold(&[LANE], until));
        let rows: Vec<(i64, u128, Lane)> = inner
            .rows()
            .iter()
            .filter_map(|row| match &row.content {
                Content::Message(message) => {
                    let id = Uuid::try_parse(message.id()).ok()?;
                    Some((row.seq, id.as_u128(), LANE))
                }
                Content::Undecodable(_) | Content::Blocked => None,
            })
            .collect();
        exit_on_error(self.marks.read(&rows));
        Ok(Some(Box::new(WatchedClaim { inner, marks: Arc::clone(&self.marks) })))
    }

    async fn low_watermark(&self, after: i64, up_to: i64) -> Result<Option<i64>> {
        self.inner.low_watermark(after, up_to).await
    }

    async fn news(&self) -> Result<()> {
        self.inner.news().await
    }

    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        self.inner.sweep(rows_max).await
    }

    async fn attend(&self, message: &Message) -> Result<(), PublishError> {
        self.inner.attend(message).await
    }

    async fn leave(&self, relay: &RelayId) -> Result<()> {
        self.inner.leave(relay).await
    }
}

#[async_trait]
impl Claimed for WatchedClaim<'_> {
    fn rows(&self) -> &[ClaimedRow] {
        self.inner.rows()
    }

    async fn mark(self: Box<Self>, marks: &[Mark]) -> Result<Marked> {
        let Self { inner, marks: watched } = *self;
        let published = || {
            let of = |mark: &&Mark| mark.verdict == ClaimResult::Published;
            marks.iter().filter(of).map(|mark| mark.seq)
        };
        exit_on_error(watched.rows_enter(Phase::Settling, published()));
        match inner.mark(marks).await {
            Ok(marked) => {
                let fenced = marked.fenced.iter().copied();
                exit_on_error(watched.rows_enter(Phase::Fenced, fenced));
                let rows = marks.iter().map(|mark| {
                    let phase = match mark.verdict {
                        ClaimResult::Published => Phase::Settled,
                        ClaimResult::Failed { .. } => Phase::Retried,
                        ClaimResult::Quarantined { .. } => Phase::Quarantined,
                    };
                    (mark.seq, phase)
                });
                exit_on_error(watched.settled(rows));
                Ok(marked)
            }
            Err(error) => {
                exit_on_error(watched.rows_enter(Phase::Confirmed, published()));
                Err(error)
            }
        }
    }

    async fn give_back(self: Box<Self>) -> Result<()> {
        self.inner.give_back().await
    }
}
