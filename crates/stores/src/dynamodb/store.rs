//! The store's handle and its `OutboxStore` implementation.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::barrier::{KeySource, run_task};
use sendoff_core::lane::Lane;
use sendoff_core::publisher::PublishError;
use sendoff_core::store::delivery::DeliveryStore;
use sendoff_core::store::{
    Backlog, FetchRequest, FetchResult, LeaseGrant, LeaseRequest, OutboxStore, ProgressCheck,
    PublishResult, RelayHeartbeat, RelayId, Settled,
};
use sendoff_core::time::{Clock, Timestamp};
use sendoff_core::{Message, Result};

use super::lane_state::LaneCache;
use super::options::DynamoDbOptions;
use super::table::Table;

/// The number of lanes. Each is a partition that one host at a time fetches from.
pub(super) const LANES: u16 = 4;

const CLOCK_SKEW_MAX: Duration = Duration::from_secs(30);

/// A DynamoDB table that holds a host's items, barriers and queue.
///
/// `docs/scripts/dynamodb.md` explains which operations are atomic.
#[derive(Debug)]
pub struct DynamoDbStore {
    pub(super) table: Table,
    pub(super) clock: Clock,
    /// The last seq assigned by this handle.
    last_seq: AtomicI64,
    caches: Box<[LaneCache; LANES as usize]>,
    /// When to poll for deadlines next.
    pub(super) next_deadlines: Mutex<Duration>,
    pub(super) keys: Option<Arc<dyn KeySource>>,
    /// The cached retention period of the inbox.
    pub(super) retention: Mutex<Option<CachedRetention>>,
}

impl DynamoDbStore {
    /// Creates a store without contacting DynamoDB. Credentials are resolved as in the AWS CLI.
    #[must_use]
    pub fn new(options: &DynamoDbOptions) -> Self {
        Self {
            table: Table::new(options),
            clock: options.clock.clone(),
            last_seq: AtomicI64::new(0),
            caches: Box::default(),
            next_deadlines: Mutex::default(),
            keys: None,
            retention: Mutex::default(),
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

    pub(super) fn cache(&self, lane: Lane) -> &LaneCache {
        &self.caches[usize::from(lane.0 % LANES)]
    }

    /// The lowest seq that could have been assigned `age` ago.
    pub(super) fn seq_before(&self, age: Duration) -> i64 {
        self.now().checked_sub(age).map_or(0, |at| at.as_microsecond() << 10)
    }

    /// Returns a seq above all that this handle has assigned. Across processes, seqs are
    /// approximately in time order.
    pub(super) fn next_seq(&self) -> i64 {
        let by_time = (self.now().as_microsecond() << 10) | fastrand::i64(0..1024);
        let next = |last: i64| Some(by_time.max(last + 1));
        match self.last_seq.try_update(Ordering::SeqCst, Ordering::SeqCst, next) {
            Ok(last) | Err(last) => by_time.max(last + 1),
        }
    }
}

/// The latest time that any host's clock should show at `now`. A lease or journal that was written
/// later comes from a clock that has since been set back, and is not waited for.
pub(super) fn latest(now: Timestamp) -> Timestamp {
    later(now, CLOCK_SKEW_MAX)
}

/// Adds a duration to a time, saturating.
pub(super) fn later(time: Timestamp, by: Duration) -> Timestamp {
    time.checked_add(by).unwrap_or(Timestamp::MAX)
}

#[async_trait]
impl OutboxStore for DynamoDbStore {
    fn address(&self) -> &str {
        &self.table.address
    }

    fn subscribed(&self) -> Option<Arc<dyn DeliveryStore>> {
        None
    }

    async fn lease(&self, request: &LeaseRequest) -> Result<LeaseGrant> {
        self.lease_lanes(request).await
    }

    async fn heartbeats(&self) -> Result<Vec<RelayHeartbeat>> {
        self.read_heartbeats().await
    }

    fn allows_quick_polls(&self) -> bool {
        false
    }

    async fn look(&self, request: &FetchRequest) -> Result<FetchResult> {
        self.fetch_rows(request).await
    }

    async fn settle(&self, relay: &RelayId, results: &[PublishResult]) -> Result<Settled> {
        self.settle_all(relay, results).await
    }

    async fn check_progress(&self) -> Result<ProgressCheck> {
        let mut check = ProgressCheck::from(self.count_backlog(10).await?);
        // Reads are billed, so an idle outbox skips this one.
        if check.has_due == Some(true) {
            let (lanes_leased, _, published) = self.activity_counts().await?;
            check.published = Some(published);
            check.hint = crate::stall::hint(lanes_leased > 0, None, false);
        }
        Ok(check)
    }

    async fn backlog(&self, count_max: u32) -> Result<Backlog> {
        self.count_backlog(count_max).await
    }

    /// DynamoDB has no notifications, so this never returns.
    async fn news(&self) -> Result<()> {
        std::future::pending().await
    }

    /// The table's TTL deletes expired rows. This only completes large sends whose process died.
    async fn sweep(&self, _rows_max: u32) -> Result<u64> {
        self.sweep_journals().await?;
        Ok(0)
    }

    async fn attend(&self, message: &Message) -> std::result::Result<(), PublishError> {
        run_task(self, message).await
    }
}

/// The cached retention period of admissions, and when to read it again.
#[derive(Debug, Clone, Copy)]
pub(super) struct CachedRetention {
    pub(super) keep_for: Duration,
    pub(super) good_until: Duration,
}
