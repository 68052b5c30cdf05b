//! Test fixtures: a migrated store, and minimal relays that lease, fetch and settle.

use std::future::Future;
use std::time::Duration;

use sendoff_core::backend::Store;
use sendoff_core::memory::PlainRow;
use sendoff_core::store::{
    ActionOutcome, Ask, Content, FetchRequest, FetchResult, LaneCursor, LaneLease, LeaseGrant,
    LeaseRequest, MessageAction, MessageRef, MessageStatus, Outcome, Place, PublishResult,
    QuarantineReason, RelayId, Row, Settled,
};
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, Message, Result};

use crate::capability::{Capability, by_holds, has};
use crate::outbox::OutboxSubject;

/// Longer than any case takes.
pub(crate) const LONG: Duration = Duration::from_secs(600);
/// Short enough to wait for.
pub(crate) const SHORT: Duration = Duration::from_millis(20);
/// The source of the suite's messages.
pub(crate) const SOURCE: &str = "suite";
/// How long a case waits for an expected event.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A migrated store with its own database.
pub(crate) struct Fixture<S> {
    pub(crate) subject: S,
    pub(crate) store: Store,
}

impl<S: OutboxSubject> Fixture<S> {
    /// Ends a case that needs an optional method which the store lacks.
    pub(crate) fn skip_without(&self, method: &str) -> Result<()> {
        assert!(!self.subject.has_optional_methods(), "the store does not implement {method}");
        eprintln!("SKIP: the store does not implement {method}");
        Ok(())
    }

    pub(crate) async fn new() -> Result<Self> {
        let subject = S::migrated().await?;
        let store = subject.open().await?;
        check_declaration(&store);
        Ok(Self { subject, store })
    }

    /// Commits messages in one application transaction.
    pub(crate) async fn send(&self, messages: &[Message]) -> Result<()> {
        if !has(Capability::Transactions) {
            return self.store.admin().send_all(messages).await;
        }
        let mut transaction = self.subject.begin().await?;
        transaction.send(messages).await?;
        transaction.commit().await
    }

    /// Commits messages with these ids and one key.
    pub(crate) async fn send_keyed(&self, key: &str, ids: &[&str]) -> Result<()> {
        let messages =
            ids.iter().map(|id| message(id).key(key).build()).collect::<Result<Vec<_>>>()?;
        self.send(&messages).await
    }

    /// Creates a relay with its own store handle and no lanes.
    pub(crate) async fn relay(&self) -> Result<Owner> {
        Ok(Owner { store: self.subject.open().await?, id: RelayId::new(), lanes: Vec::new() })
    }

    /// Creates a relay that has leased its share of lanes for `LONG`.
    pub(crate) async fn owner(&self) -> Result<Owner> {
        let mut owner = self.relay().await?;
        owner.lease(LONG).await?;
        Ok(owner)
    }

    /// Expires the relay's leases and its liveness record.
    pub(crate) async fn lapse(&self, owner: &Owner) -> Result<()> {
        let request = owner.request(SHORT, Ask::Nothing);
        owner.store.outbox().lease(&request).await?;
        self.subject.pass(SHORT * 2).await;
        Ok(())
    }

    /// Advances the database's clock until `found` returns a value.
    ///
    /// # Panics
    /// On timeout.
    pub(crate) async fn eventually<T, F>(
        &self,
        what: &str,
        mut found: impl FnMut() -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<Option<T>>>,
    {
        let begun = std::time::Instant::now();
        loop {
            if let Some(found) = found().await? {
                return Ok(found);
            }
            assert!(begun.elapsed() < TIMEOUT, "it did not come: {what}");
            self.subject.pass(SHORT / 4).await;
        }
    }

    /// Returns the time `wait` from now, by the database's clock.
    pub(crate) async fn time_in(&self, wait: Duration) -> Result<Timestamp> {
        let now = self.subject.now().await?;
        now.checked_add(wait).map_err(|error| Error::invalid("making a time", error.to_string()))
    }

    /// Returns the status of the only message with this id, or `None` if there is none.
    pub(crate) async fn find(&self, id: &str) -> Result<Option<MessageStatus>> {
        let mut found = self.store.admin().find(id, None).await?;
        assert!(found.len() < 2, "{id} is in two places");
        Ok(found.pop())
    }

    /// Refers to a message, even if it has left the outbox.
    pub(crate) async fn reference(&self, id: &str) -> Result<MessageRef> {
        let seq = self.find(id).await?.and_then(|status| status.seq);
        Ok(MessageRef::new(seq.unwrap_or(0), SOURCE, id))
    }

    /// Acts on one message, without waiting for a relay.
    pub(crate) async fn act(&self, action: MessageAction, id: &str) -> Result<ActionOutcome> {
        let messages = [self.reference(id).await?];
        Ok(self.store.admin().act(action, &messages, Duration::ZERO).await?.outcomes[0])
    }

    pub(crate) async fn place(&self, id: &str) -> Result<Option<Place>> {
        Ok(self.find(id).await?.map(|status| status.place))
    }
}

/// A subject cannot exclude the cases of a capability that its store offers.
fn check_declaration(store: &Store) {
    for (capability, offered) in [
        (Capability::Pauses, store.pauses().is_ok()),
        (Capability::Retention, store.retention().is_ok()),
        (Capability::Tail, store.tail().is_ok()),
        (Capability::RowLocks, store.row_locks().is_ok()),
        (Capability::FairFetch, store.outbox().reads_roots()),
    ] {
        assert!(has(capability) || !offered, "{capability:?} is offered but declared missing");
    }
}

/// Starts building a message with the suite's source and topic.
pub(crate) fn message(id: &str) -> sendoff_core::message::MessageBuilder {
    Message::builder(SOURCE, "suite.topic").id(id)
}

/// A minimal relay that leases, fetches and settles.
#[derive(Debug, Clone)]
pub(crate) struct Owner {
    pub(crate) store: Store,
    pub(crate) id: RelayId,
    pub(crate) lanes: Vec<LaneLease>,
}

impl Owner {
    pub(crate) fn request(&self, ttl: Duration, ask: Ask) -> LeaseRequest {
        LeaseRequest {
            relay: self.id.clone(),
            target: None,
            ttl,
            keep: self.lanes.clone(),
            release: Vec::new(),
            ask,
        }
    }

    /// Renews its leases and acquires lanes up to its share.
    pub(crate) async fn lease(&mut self, ttl: Duration) -> Result<LeaseGrant> {
        let grant = self.store.outbox().lease(&self.request(ttl, Ask::Share)).await?;
        self.lanes.clone_from(&grant.lanes);
        Ok(grant)
    }

    /// Renews the first `keep` lanes and releases the rest.
    pub(crate) async fn shrink_to(&mut self, keep: usize) -> Result<LeaseGrant> {
        let mut request = self.request(LONG, Ask::Share);
        request.release = request.keep.split_off(keep.min(request.keep.len()));
        let grant = self.store.outbox().lease(&request).await?;
        self.lanes.clone_from(&grant.lanes);
        Ok(grant)
    }

    /// Builds a fetch request for everything due in its lanes.
    pub(crate) fn fetch_request(&self) -> FetchRequest {
        FetchRequest {
            lanes: self
                .lanes
                .iter()
                .map(|lease| LaneCursor { lane: lease.lane, after: 0 })
                .collect(),
            ready: true,
            waiting: true,
            rows_max: 1_000,
            lane_rows_max: 1_000,
            bytes_max: 64 << 20,
            ..FetchRequest::default()
        }
    }

    pub(crate) async fn fetch(&self) -> Result<FetchResult> {
        self.store.outbox().look(&self.fetch_request()).await
    }

    pub(crate) async fn rows(&self) -> Result<Vec<Row>> {
        Ok(self.fetch().await?.rows)
    }

    /// Returns the ids of the fetched messages, in fetch order.
    pub(crate) async fn ids(&self) -> Result<Vec<String>> {
        Ok(ids_of(&self.rows().await?))
    }

    /// Fetches the row of a message.
    ///
    /// # Panics
    /// If the fetch does not return it.
    pub(crate) async fn row(&self, id: &str) -> Result<Row> {
        let row = self.seen(id).await?;
        assert!(row.is_some(), "a fetch does not return {id}");
        row.ok_or_else(|| Error::invalid("fetching", "not seen"))
    }

    /// Fetches the row of a message, if it is available.
    pub(crate) async fn seen(&self, id: &str) -> Result<Option<Row>> {
        let rows = self.rows().await?;
        Ok(rows.into_iter().find(|row| id_of(row) == Some(id)))
    }

    /// Builds a row's publish result, with this relay's last known epoch for the lane.
    pub(crate) fn result(&self, row: &Row, outcome: Outcome) -> PublishResult {
        let held = self.lanes.iter().find(|lease| lease.lane == row.lane);
        PublishResult {
            seq: row.seq,
            lane: row.lane,
            epoch: held.map_or(-1, |lease| lease.epoch),
            key: row.key.clone(),
            id: id_of(row).map(Into::into),
            outcome,
        }
    }

    pub(crate) async fn settle(&self, row: &Row, outcome: Outcome) -> Result<Settled> {
        let result = self.result(row, outcome);
        self.store.outbox().settle(&self.id, &[result]).await
    }

    /// Settles blocked rows as held, as a relay does. Asserts that there are `expected` of them.
    pub(crate) async fn hold_blocked(&self, expected: usize) -> Result<()> {
        let rows = self.rows().await?;
        let blocked: Vec<PublishResult> = rows
            .iter()
            .filter(|row| matches!(row.content, Content::Blocked))
            .map(|row| self.result(row, Outcome::Held))
            .collect();
        assert_eq!(blocked.len(), by_holds(expected, 0), "so many are blocked");
        if !has(Capability::StoredHolds) {
            assert!(
                self.store.admin().stats().await?.held >= expected as u64,
                "they count as held"
            );
        }
        self.store.outbox().settle(&self.id, &blocked).await.map(drop)
    }

    /// Fetches and publishes until nothing is left. Returns the ids in order.
    ///
    /// # Panics
    /// If a fetch returns a blocked or undecodable row.
    pub(crate) async fn drain(&self) -> Result<Vec<String>> {
        self.drain_rows(false).await
    }

    /// Like `drain`, but settles blocked rows as held, as a relay does.
    pub(crate) async fn drain_holding(&self) -> Result<Vec<String>> {
        self.drain_rows(true).await
    }

    async fn drain_rows(&self, holding: bool) -> Result<Vec<String>> {
        let mut drained = Vec::new();
        loop {
            let rows = self.rows().await?;
            if rows.is_empty() {
                return Ok(drained);
            }
            // Blocked rows from a fetch are settled as held before their blockers are published.
            let (messages, rest): (Vec<Row>, Vec<Row>) =
                rows.into_iter().partition(|row| matches!(row.content, Content::Message(_)));
            assert!(holding || rest.is_empty(), "only messages are to be drained here");
            let held = rest.iter().map(|row| self.result(row, Outcome::Held));
            let gone = messages.iter().map(|row| self.result(row, published(row.blocker)));
            let results: Vec<PublishResult> = held.chain(gone).collect();
            drained.extend(ids_of(&messages));
            self.store.outbox().settle(&self.id, &results).await?;
        }
    }
}

pub(crate) fn id_of(row: &Row) -> Option<&str> {
    match &row.content {
        Content::Message(message) => Some(message.id()),
        Content::Undecodable(_) | Content::Blocked => None,
    }
}

pub(crate) fn ids_of(rows: &[Row]) -> Vec<String> {
    rows.iter().filter_map(id_of).map(str::to_owned).collect()
}

pub(crate) fn published(releases: bool) -> Outcome {
    Outcome::Published { releases }
}

/// A failure that uses an attempt and holds the key.
pub(crate) fn retry(after: Duration) -> Outcome {
    Outcome::Retry { after, error: "the target said no".to_owned(), attempts: 1, holds: true }
}

/// A permanent failure that quarantines the message and holds the key.
pub(crate) fn quarantined() -> Outcome {
    Outcome::Quarantined {
        reason: QuarantineReason::Permanent,
        error: "the target can never take it".to_owned(),
        holds: true,
    }
}

/// Builds a row as an external program would insert it.
pub(crate) fn plain(id: &str) -> PlainRow {
    PlainRow {
        id: id.to_owned(),
        source: SOURCE.to_owned(),
        topic: "suite.topic".to_owned(),
        headers: "{}".to_owned(),
        ..PlainRow::default()
    }
}

/// Returns a task's result, and panics if the task panicked.
pub(crate) fn joined<T>(
    ended: std::result::Result<Result<T>, tokio::task::JoinError>,
) -> Result<T> {
    match ended {
        Ok(result) => result,
        Err(panicked) => panic!("a task ended badly: {panicked}"),
    }
}
