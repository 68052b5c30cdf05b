//! Key probes: find acknowledgements that are stored as objects under a key prefix.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;

use super::answer::{Ack, AckedBatch};
use super::name::BarrierId;
use super::refusal::{Refusal, RefusalCode};
use super::{Answer, MEMBERS_MAX};
use crate::error::{Error, ErrorKind, Result};

/// The listing timeout for an on-demand probe.
const ON_DEMAND_TIMEOUT: Duration = Duration::from_secs(300);
/// The listing timeout at a deadline: well under the relay's publish timeout.
const DEADLINE_TIMEOUT: Duration = Duration::from_secs(2);

const PROBING: &str = "listing the keys of a barrier's probe";

/// The folder or bucket that [`super::Probe::Keys`] lists. If a store has none, the probe is
/// skipped at a deadline and refused on demand.
///
/// ```
/// use async_trait::async_trait;
/// use sendoff_core::Result;
/// use sendoff_core::barrier::{Ack, KeyPages, KeySource, MemberName, Outcome};
///
/// /// Lists one object for any prefix.
/// #[derive(Debug)]
/// struct One(bool);
///
/// #[async_trait]
/// impl KeySource for One {
///     async fn keys(&self, _prefix: &str) -> Result<Box<dyn KeyPages>> {
///         Ok(Box::new(One(true)))
///     }
/// }
///
/// #[async_trait]
/// impl KeyPages for One {
///     async fn next(&mut self) -> Result<Vec<Ack>> {
///         let is_there = std::mem::take(&mut self.0);
///         let found = is_there.then(|| MemberName::new("a.xml")).transpose()?;
///         Ok(found.map(|member| Ack { member, outcome: Outcome::ok() }).into_iter().collect())
///     }
/// }
/// # use std::sync::Arc;
/// # use sendoff_core::barrier::{BarrierAdmin, Barriers, Probe};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> std::result::Result<(), Box<dyn std::error::Error>> {
/// let store = sendoff_core::memory::MemoryStore::new().with_key_source(Arc::new(One(true)));
/// let plan = Barriers::new().plan("batch-7")?.members(["a.xml", "b.xml"]);
/// let plan = plan.probe(Probe::Keys("one:".to_owned())).build()?;
/// store.create_barrier(&plan).await??;
/// assert_eq!(store.reconcile_barrier(plan.id()).await??.resolved(), 1);
/// # Ok(()) }
/// ```
#[async_trait]
pub trait KeySource: fmt::Debug + Send + Sync + 'static {
    /// Starts listing the keys under `prefix`. The rest of each key is a member's name.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the source does not recognize the prefix, or the source's error.
    async fn keys(&self, prefix: &str) -> Result<Box<dyn KeyPages>>;

    /// Like [`Self::keys`], for a barrier of `tenant`. Stores call this method, so a source can
    /// override it to keep tenants apart.
    ///
    /// # Errors
    /// As [`Self::keys`].
    async fn tenant_keys(&self, tenant: &str, prefix: &str) -> Result<Box<dyn KeyPages>> {
        let _ = tenant;
        self.keys(prefix).await
    }
}

/// A paginated listing of the keys under a prefix, in any order.
#[async_trait]
pub trait KeyPages: Send {
    /// Returns the next page of up to about 1,000 keys with their outcomes. An empty page ends the
    /// listing. Keys that do not yield a valid member name are omitted. Use
    /// [`super::Outcome::unreadable`] for an answer that cannot be read.
    ///
    /// # Errors
    /// If the source fails.
    async fn next(&mut self) -> Result<Vec<Ack>>;
}

/// Runs a key probe, for store implementations. Its time and key count are limited, so a source
/// that hangs or never ends cannot block the caller.
pub struct KeyProbe {
    pages: Box<dyn KeyPages>,
    within: Duration,
    until: Instant,
    found: usize,
}

impl fmt::Debug for KeyProbe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyProbe").field("found", &self.found).finish_non_exhaustive()
    }
}

impl KeyProbe {
    /// Runs the probe. `take` acknowledges one page in its own transaction. It is first called with
    /// an empty page, to check that the barrier accepts acknowledgements. `at_deadline` selects the
    /// shorter timeout used just before a deadline closes the barrier.
    ///
    /// Returns a refusal if there is no source or `take` refuses.
    ///
    /// # Errors
    /// The error of the source or `take`, [`ErrorKind::Timeout`], or [`ErrorKind::TooLarge`] if
    /// there are more keys than a barrier can have members. Earlier pages stay acknowledged.
    pub async fn run<T>(
        source: Option<&Arc<dyn KeySource>>,
        id: &BarrierId,
        prefix: &str,
        at_deadline: bool,
        mut take: impl FnMut(Vec<Ack>) -> T + Send,
    ) -> Result<Answer<AckedBatch>>
    where
        T: Future<Output = Result<Answer<AckedBatch>>> + Send,
    {
        let mut probe = match Self::begin(source, id, prefix, at_deadline).await? {
            Ok(probe) => probe,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let mut whole = match take(Vec::new()).await? {
            Ok(whole) => whole,
            Err(refusal) => return Ok(Err(refusal)),
        };
        while let Some(acks) = probe.next().await? {
            match take(acks).await? {
                Ok(acked) => whole.join(acked),
                Err(refusal) => return Ok(Err(refusal)),
            }
        }
        Ok(Ok(whole))
    }

    async fn begin(
        source: Option<&Arc<dyn KeySource>>,
        id: &BarrierId,
        prefix: &str,
        at_deadline: bool,
    ) -> Result<Answer<Self>> {
        let Some(source) = source else {
            return Ok(Err(Refusal::new(
                RefusalCode::Invalid,
                format!(
                    "the probe of barrier {id} is a prefix of keys, but the store has no key \
                     source; configure one or acknowledge the members yourself"
                ),
            )));
        };
        let within = if at_deadline { DEADLINE_TIMEOUT } else { ON_DEMAND_TIMEOUT };
        let until = Instant::now() + within;
        let pages = bounded(until, within, source.tenant_keys(id.tenant(), prefix)).await?;
        Ok(Ok(Self { pages, within, until, found: 0 }))
    }

    /// Returns the next page, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Vec<Ack>>> {
        let page = bounded(self.until, self.within, self.pages.next()).await?;
        self.found += page.len();
        if self.found > MEMBERS_MAX {
            let detail = format!("there are more than {MEMBERS_MAX} keys under the prefix");
            return Err(Error::new(ErrorKind::TooLarge, PROBING)
                .detail(detail)
                .advice("give each barrier a prefix of its own"));
        }
        Ok((!page.is_empty()).then_some(page))
    }
}

async fn bounded<T>(
    until: Instant,
    within: Duration,
    asked: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::time::timeout_at(until, asked).await.map_err(|_| {
        Error::new(ErrorKind::Timeout, PROBING)
            .detail(format!("timed out after {within:?}"))
            .advice("reconcile again, and delete keys that were already acknowledged")
    })?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::barrier::{
        BarrierAdmin, BarrierState, InternalTask, MemberName, OnDeadline, Outcome, Plan, Probe,
        TaskKind,
    };
    use crate::memory::MemoryStore;
    use crate::time::Clock;

    /// A key source that hangs or never ends.
    #[derive(Debug, Clone)]
    struct Endless {
        hangs: bool,
    }

    #[async_trait]
    impl KeySource for Endless {
        async fn keys(&self, _prefix: &str) -> Result<Box<dyn KeyPages>> {
            Ok(Box::new(self.clone()))
        }
    }

    #[async_trait]
    impl KeyPages for Endless {
        async fn next(&mut self) -> Result<Vec<Ack>> {
            if self.hangs {
                std::future::pending::<()>().await;
            }
            let ack = Ack { member: MemberName::new("a")?, outcome: Outcome::ok() };
            Ok(vec![ack; 1_000])
        }
    }

    async fn ended(hangs: bool, at_deadline: bool) -> (ErrorKind, usize) {
        let source: Arc<dyn KeySource> = Arc::new(Endless { hangs });
        let id = BarrierId::new("b").unwrap();
        let probe = KeyProbe::begin(Some(&source), &id, "p", at_deadline).await.unwrap();
        let mut probe = probe.unwrap();
        loop {
            match probe.next().await {
                Ok(page) => assert!(page.is_some()),
                Err(error) => return (error.kind(), probe.found),
            }
        }
    }

    #[tokio::test]
    async fn a_missing_source_is_reported_and_the_deadline_still_fires() {
        let clock = Clock::manual();
        let store = MemoryStore::with_clock(clock.clone());
        let plan = Plan::builder(BarrierId::new("b").unwrap()).members(["a"]);
        let plan = plan.deadline(ON_DEMAND_TIMEOUT).on_deadline(OnDeadline::Continue);
        let plan = plan.probe(Probe::Keys("folder:a/".to_owned())).build().unwrap();
        store.create_barrier(&plan).await.unwrap().unwrap();
        let refusal = store.reconcile_barrier(plan.id()).await.unwrap().unwrap_err();
        assert!(refusal.detail().contains("has no key source"), "{refusal}");
        clock.advance(ON_DEMAND_TIMEOUT + DEADLINE_TIMEOUT);
        let status = store.barrier_status(plan.id()).await.unwrap().unwrap();
        let task = InternalTask {
            tenant: String::new(),
            barrier: "b".to_owned(),
            incarnation: status.incarnation,
            epoch: 1,
            act: TaskKind::Deadline,
        };
        assert!(store.run_errand(&task).await.unwrap());
        let status = store.barrier_status(plan.id()).await.unwrap().unwrap();
        assert_eq!((status.state, status.missing), (BarrierState::Deadline, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_hanging_source_times_out() {
        for (at_deadline, within) in [(true, DEADLINE_TIMEOUT), (false, ON_DEMAND_TIMEOUT)] {
            let begun = Instant::now();
            assert_eq!(ended(true, at_deadline).await.0, ErrorKind::Timeout);
            assert!(begun.elapsed() < within + Duration::from_secs(1));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_endless_source_is_abandoned() {
        assert_eq!(ended(false, true).await, (ErrorKind::TooLarge, MEMBERS_MAX + 1_000));
    }
}
