//! The store, and the relay's side of its queue. What it does is in `lease`, `look` and `settle`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::barrier::{KeySource, attend};
use sendoff_core::lane::Lane;
use sendoff_core::publisher::PublishError;
use sendoff_core::store::{
    Backlog, LeaseGrant, LeaseRequest, Look, OutboxStore, ProgressCheck, RelayId, Settled, Sight,
    Verdict,
};
use sendoff_core::time::{Clock, Timestamp};
use sendoff_core::{Message, Result};

use super::inbox::Keeps;
use super::options::DynamoDbOptions;
use super::table::Table;

/// A DynamoDB table that holds a host's items, barriers and queue.
///
/// `docs/explanation/dynamodb.md` explains which operations are atomic.
#[derive(Debug)]
pub struct DynamoDbStore {
    pub(super) table: Table,
    pub(super) clock: Clock,
    /// The last position that was given out by this process.
    last_seq: AtomicI64,
    /// Lanes in which a key was let go lately: until when they are read from the front.
    pub(super) rereads: Mutex<HashMap<Lane, Duration>>,
    quiet: Mutex<HashMap<Lane, Quiet>>,
    /// Goes up with everything that may have put something into the queue.
    pub(super) sends: AtomicU64,
    /// When deadlines are looked for again.
    pub(super) next_deadlines: Mutex<Duration>,
    pub(super) keys: Option<Arc<dyn KeySource>>,
    /// How long the inbox keeps admissions, as it was read last.
    pub(super) keeps: Mutex<Option<Keeps>>,
}

/// A lane that had nothing to publish. Reads cost money, so it is not read again for a moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Quiet {
    pub(super) until: Duration,
    /// Nothing is known about ready rows at or below this seq.
    pub(super) after: i64,
    pub(super) next_due: Option<Timestamp>,
    pub(super) first_retry: Option<i64>,
}

impl DynamoDbStore {
    /// Creates a store without contacting DynamoDB. Credentials are resolved as in the AWS CLI.
    #[must_use]
    pub fn new(options: &DynamoDbOptions) -> Self {
        Self {
            table: Table::new(options),
            clock: options.clock.clone(),
            last_seq: AtomicI64::new(0),
            rereads: Mutex::default(),
            quiet: Mutex::default(),
            sends: AtomicU64::new(0),
            next_deadlines: Mutex::default(),
            keys: None,
            keeps: Mutex::default(),
        }
    }

    /// Sets the source for barrier probes that list keys. Without one, such a probe is skipped and
    /// logged at a deadline, and refused on demand.
    #[must_use]
    pub fn with_key_source(mut self, source: Arc<dyn KeySource>) -> Self {
        self.keys = Some(source);
        self
    }

    pub(super) fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// Something may be in the queue now.
    pub(super) fn has_sent(&self) {
        self.sends.fetch_add(1, Ordering::SeqCst);
        self.quiet_lanes().clear();
    }

    pub(super) fn quiet_lanes(&self) -> MutexGuard<'_, HashMap<Lane, Quiet>> {
        self.quiet.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A position behind every one that this process has given out, and about in the order of time
    /// among several.
    pub(super) fn next_seq(&self) -> i64 {
        let by_time = (self.now().as_microsecond() << 10) | fastrand::i64(0..1024);
        let next = |last: i64| Some(by_time.max(last + 1));
        match self.last_seq.fetch_update(Ordering::SeqCst, Ordering::SeqCst, next) {
            Ok(last) | Err(last) => by_time.max(last + 1),
        }
    }
}

/// A time so much later.
pub(super) fn later(time: Timestamp, by: Duration) -> Timestamp {
    time.checked_add(by).unwrap_or(Timestamp::MAX)
}

#[async_trait]
impl OutboxStore for DynamoDbStore {
    fn address(&self) -> &str {
        &self.table.address
    }

    async fn lease(&self, request: &LeaseRequest) -> Result<LeaseGrant> {
        self.lease_lanes(request).await
    }

    fn allows_quick_polls(&self) -> bool {
        false
    }

    async fn look(&self, look: &Look) -> Result<Sight> {
        self.look_at(look).await
    }

    async fn settle(&self, relay: &RelayId, verdicts: &[Verdict]) -> Result<Settled> {
        self.settle_all(relay, verdicts).await
    }

    async fn check_progress(&self) -> Result<ProgressCheck> {
        let mut check = ProgressCheck::from(self.count_backlog(10).await?);
        // Reads are billed, so an idle outbox skips this one.
        if check.has_due == Some(true) {
            let (lanes_leased, _, published) = self.tallies().await?;
            check.published = Some(published);
            check.hint = crate::stall::hint(lanes_leased > 0, None, false);
        }
        Ok(check)
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        self.count_backlog(count_max).await
    }

    /// DynamoDB tells nobody anything.
    async fn news(&self) -> Result<()> {
        std::future::pending().await
    }

    /// The table's TTL deletes expired rows. This only completes large sends whose process died.
    async fn sweep(&self, _rows_max: u32) -> Result<u64> {
        self.sweep_journals().await?;
        Ok(0)
    }

    async fn attend(&self, message: &Message) -> std::result::Result<(), PublishError> {
        attend(self, message).await
    }
}
