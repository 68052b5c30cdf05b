//! The store interfaces over a [`Link`]. Each write is entered in the ledger as it takes effect.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use sendoff_core::store::delivery::DeliveryStore;
use sendoff_core::store::{
    ActionRequest, Backlog, ClaimRequest, ClaimStore, Claimed, ClaimedRow, Content, Excluded,
    FetchRequest, FetchResult, HeldRequest, LaneCursor, LeaseGrant, LeaseRequest, Mark, Marked,
    OpenSender, OutboxStore, Outcome, PublishFailure, PublishResult, Reading, RelayId,
    ResumeRequest, ResumeResult, Row, Settled,
};
use sendoff_core::{ErrorKind, Result};
use tokio::time::Instant;

use crate::link::{Call, Cost, Link, LinkFault, failure};
use crate::reach::Mechanism;

fn read_cost<'a>(rows: impl ExactSizeIterator<Item = &'a Content>) -> Cost {
    Cost { rows: rows.len(), bytes: rows.map(Content::size_bytes).sum() }
}

fn write_cost(rows: usize) -> Cost {
    Cost { rows, bytes: 0 }
}

/// The seqs of fetched rows. Blocked ones are marked `b`, and waiting ones `w`.
struct Seqs<'a>(&'a [Row]);

impl fmt::Display for Seqs<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|row| {
            let blocked = if matches!(row.content, Content::Blocked) { "b" } else { "" };
            write!(f, " {}{blocked}{}", row.seq, if row.waiting { "w" } else { "" })
        })
    }
}

impl Link {
    fn is_locked(&self, seq: i64) -> bool {
        let locks =
            |fault: &LinkFault| matches!(fault, LinkFault::LocksRows(nth) if seq % nth == 0);
        self.process.faults.lock().unwrap().iter().any(locks)
    }

    async fn fetch(
        &self,
        verb: &str,
        rows: impl Future<Output = Result<FetchResult>>,
    ) -> Result<FetchResult> {
        if !self.has_read_pauses.load(Ordering::Relaxed) {
            let violation = format!("pause: r{} fetched before reading them", self.process.number);
            self.process.world.ledger().violations.push(violation);
        }
        let statement = async {
            let result = rows.await?;
            Mechanism::TruncatedFetch.count_if(result.truncated);
            self.note(format_args!("{verb}{}", Seqs(&result.rows)));
            let cost = read_cost(result.rows.iter().map(|row| &row.content));
            Ok((result, cost))
        };
        self.call(Call::Fetch, statement).await
    }
}

#[async_trait]
impl OutboxStore for Link {
    fn address(&self) -> &str {
        "simulation:"
    }

    async fn lease(&self, request: &LeaseRequest) -> Result<LeaseGrant> {
        let statement = async {
            let grant = self.store.lease(request).await?;
            Mechanism::ReleasedLane.count_if(!request.release.is_empty());
            self.process.world.ledger().leased(self.process.number, request, &grant);
            self.note(format_args!("leases {} lanes ({:?})", grant.lanes.len(), request.ask));
            Ok((grant, Cost::default()))
        };
        let until = Instant::now() + request.ttl;
        let grant = self.call(Call::Lease, statement).await?;
        *self.process.leased_until.lock().unwrap() = Some(until);
        Ok(grant)
    }

    async fn look(&self, request: &FetchRequest) -> Result<FetchResult> {
        let afters = || request.lanes.iter().map(|lane| lane.after);
        Mechanism::FetchAboveFloor.count_if(afters().all(|after| after > 0));
        Mechanism::CappedLane.count_if(afters().any(|after| after == i64::MAX));
        Mechanism::TotalOrder.count_if(request.reading == Reading::Line);
        Mechanism::TopicRoots.count_if(matches!(request.reading, Reading::Roots(_)));
        let verb = if request.background { "scans" } else { "fetches" };
        self.fetch(verb, self.store.look(request)).await
    }

    async fn open_senders(&self, ranges: &[(LaneCursor, i64)]) -> Result<Option<Vec<OpenSender>>> {
        self.ask(self.store.open_senders(ranges)).await
    }

    async fn still_open(&self, ids: &[u64]) -> Result<Vec<u64>> {
        let open = self.ask(self.store.still_open(ids)).await?;
        self.note(format_args!("finds {open:?} of the senders {ids:?} open"));
        Mechanism::WatchedSender.count_if(!open.is_empty());
        Mechanism::EndedSender.count_if(open.len() < ids.len());
        Ok(open)
    }

    fn subscribed(&self) -> Option<Arc<dyn DeliveryStore>> {
        self.store.subscribed().map(|_| Arc::new(Self::new(&self.process)) as _)
    }

    fn reads_held(&self) -> bool {
        self.store.reads_held()
    }

    async fn fetch_held(&self, request: &HeldRequest) -> Result<FetchResult> {
        Mechanism::Stream.count_if(true);
        self.fetch("streams", self.store.fetch_held(request)).await
    }

    fn reads_roots(&self) -> bool {
        self.store.reads_roots()
    }

    async fn settle(&self, relay: &RelayId, results: &[PublishResult]) -> Result<Settled> {
        let statement = async {
            if let Some(result) = results.iter().find(|result| self.is_locked(result.seq)) {
                Mechanism::LockedRow.count_if(true);
                self.process.world.ledger().locked(result.seq);
                return Err(failure(ErrorKind::Locked, "a row is locked"));
            }
            let settled = self.store.settle(relay, results).await?;
            self.process.world.ledger().settled(self.process.number, results, &settled);
            for PublishResult { seq, outcome, .. } in results {
                self.note(format_args!("settles seq {seq}: {outcome:?}"));
                Mechanism::Retry.count_if(matches!(outcome, Outcome::Retry { .. }));
                Mechanism::Quarantine.count_if(matches!(outcome, Outcome::Quarantined { .. }));
                Mechanism::Held.count_if(*outcome == Outcome::Held);
                Mechanism::Parked.count_if(matches!(outcome, Outcome::Parked { .. }));
            }
            Mechanism::Released.count_if(settled.released > 0);
            Mechanism::Fenced.count_if(!settled.fenced.is_empty());
            self.note(format_args!("has {settled:?}"));
            let cost = write_cost(results.len() + usize::try_from(settled.released).unwrap());
            Ok((settled, cost))
        };
        self.call(Call::Settle, statement).await
    }

    async fn record_failures(&self, failures: &[PublishFailure]) -> Result<()> {
        self.ask(self.store.record_failures(failures)).await
    }

    async fn action_requests(&self) -> Result<Vec<ActionRequest>> {
        let requests = self.ask(OutboxStore::action_requests(&self.store)).await?;
        Mechanism::Handover.count_if(requests.iter().any(|request| request.mark.is_some()));
        Ok(requests)
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        self.ask(OutboxStore::backlog(&self.store, count_max)).await
    }

    async fn news(&self) -> Result<()> {
        if !self.model.notifies {
            return std::future::pending().await;
        }
        OutboxStore::news(&self.store).await
    }

    async fn sweep(&self, rows_max: u32) -> Result<u64> {
        self.ask(OutboxStore::sweep(&self.store, rows_max)).await
    }

    async fn tend(&self, request: &ResumeRequest) -> Result<ResumeResult> {
        let statement = async {
            let result = self.store.tend(request).await?;
            self.process.world.ledger().read_pauses(self.process.number, &result.pauses);
            Mechanism::Resumed.count_if(result.recalled > 0);
            if result.recalled > 0 {
                self.note(format_args!("resumes {} rows", result.recalled));
            }
            let cost = write_cost(usize::try_from(result.recalled).unwrap());
            Ok((result, cost))
        };
        let result = self.call(Call::Other, statement).await?;
        self.has_read_pauses.store(true, Ordering::Relaxed);
        Ok(result)
    }
}

#[async_trait]
impl ClaimStore for Link {
    fn address(&self) -> &str {
        OutboxStore::address(self)
    }

    async fn claim<'a>(&'a self, request: &ClaimRequest) -> Result<Option<Box<dyn Claimed + 'a>>> {
        self.claim_except(request, &Excluded::default()).await
    }

    async fn claim_except<'a>(
        &'a self,
        request: &ClaimRequest,
        excluded: &Excluded,
    ) -> Result<Option<Box<dyn Claimed + 'a>>> {
        let statement = async {
            Mechanism::ClaimAboveFloor.count_if(request.after > 0);
            Mechanism::SkippedKey.count_if(!excluded.keys.is_empty());
            let claimed = self.store.claim_except(request, excluded).await?;
            let rows = claimed.as_ref().map_or(&[][..], |claimed| claimed.rows());
            for row in rows {
                self.note(format_args!("claims seq {}", row.seq));
                self.process.world.ledger().claimed(self.process.number, row.seq, request.lasts);
            }
            let cost = read_cost(rows.iter().map(|row| &row.content));
            Ok((claimed, cost))
        };
        let claimed = self.call(Call::Fetch, statement).await?;
        Ok(claimed.map(|claimed| Box::new(Claim { link: self, claimed }) as _))
    }

    async fn low_watermark(&self, after: i64, up_to: i64) -> Result<Option<i64>> {
        self.ask(self.store.low_watermark(after, up_to)).await
    }

    async fn has_pauses(&self) -> Result<bool> {
        self.ask(self.store.has_pauses()).await
    }

    async fn action_requests(&self) -> Result<Vec<ActionRequest>> {
        OutboxStore::action_requests(self).await
    }

    async fn news(&self) -> Result<()> {
        OutboxStore::news(self).await
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        OutboxStore::backlog(self, count_max).await
    }
}

struct Claim<'a> {
    link: &'a Link,
    claimed: Box<dyn Claimed + 'a>,
}

#[async_trait]
impl Claimed for Claim<'_> {
    fn rows(&self) -> &[ClaimedRow] {
        self.claimed.rows()
    }

    fn row_name(&self, seq: i64) -> Option<String> {
        self.claimed.row_name(seq)
    }

    async fn mark(self: Box<Self>, marks: &[Mark]) -> Result<Marked> {
        let Self { link, claimed } = *self;
        let statement = async {
            let seqs: Vec<i64> = claimed.rows().iter().map(|row| row.seq).collect();
            let marked = claimed.mark(marks).await?;
            link.note(format_args!("marks {marks:?}: {marked:?}"));
            link.process.world.ledger().marked(link.process.number, &seqs, marks);
            Ok((marked, write_cost(marks.len())))
        };
        link.call(Call::Settle, statement).await
    }

    async fn give_back(self: Box<Self>) -> Result<()> {
        self.link.ask(self.claimed.give_back()).await
    }
}
