//! Stores a broker's records for all subscribers of their queue.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::gate::Gate;
use super::own_records::OwnRecords;
use super::routing::{Routed, route};
use super::store_of;
use super::tally::Tally;
use crate::consumer::{BulkStep, HandlerError, NoSubscriber, StepError};
use crate::error::{Error, ErrorKind, Result};
use crate::inbox::ConsumerName;
use crate::message::Message;
use crate::relay::local_worker::Arrival;
use crate::store::delivery::{Incoming, RecordCounts, Subscribers};
use crate::worker::intake_state::Intake;
use crate::worker::setup::Setup;

/// Applications that are deployed together start at slightly different times. For this long, a
/// new reader drops nothing from a queue that another of them may be about to register for.
const OTHERS_REGISTER_WITHIN: Duration = Duration::from_secs(5);

pub(super) struct IntakeStep {
    setup: Arc<Setup>,
    intake: Arc<Intake>,
    own: Subscribers,
    own_records: OwnRecords,
    arrivals: mpsc::Sender<Arrival>,
    may_drop_at: Instant,
    tally: Mutex<Tally>,
    pub(super) gate: Gate,
}

impl IntakeStep {
    pub(super) fn new(
        setup: &Arc<Setup>,
        intake: &Arc<Intake>,
        arrivals: mpsc::Sender<Arrival>,
    ) -> Self {
        let wait = if intake.names_its_queue() { OTHERS_REGISTER_WITHIN } else { Duration::ZERO };

        Self {
            setup: Arc::clone(setup),
            intake: Arc::clone(intake),
            own: setup.own(),
            own_records: OwnRecords::default(),
            arrivals,
            may_drop_at: Instant::now() + wait,
            tally: Mutex::default(),
            gate: Gate::new(setup, intake),
        }
    }

    /// Halves the messages until the database takes them, so that a bad one fails alone. Returns how many
    /// it took, or `None` if the first one must be kept in the quarantine.
    async fn store_first(&self, messages: &[Arc<Message>]) -> Result<Option<usize>> {
        let mut count = self.gate.admit(messages).await?;
        if count == 0 {
            return Ok(Some(0));
        }

        loop {
            match self.store(&messages[..count]).await {
                Ok(stored) => return Ok((stored > 0).then_some(stored)),
                Err(error) if count <= 1 || !is_about_message(&error) => return Err(error),
                Err(_) => count /= 2,
            }
        }
    }

    /// Returns how many of the records it has stored or dropped. It stops at one that must be kept.
    async fn store(&self, records: &[Arc<Message>]) -> Result<usize> {
        let records = &self.own_records.restore(&self.setup.store, records).await?;

        loop {
            let may_drop = Instant::now() >= self.may_drop_at;
            let registry = self.read_registry().await?;

            let routed = route(&self.intake, &registry, records)?;
            if may_drop || (routed.ignored_topic.is_none() && routed.kept.is_none()) {
                let count = routed.kept.unwrap_or(records.len());
                return self.write(routed).await.map(|()| count);
            }
            sleep_until(self.may_drop_at).await;
        }
    }

    /// It is read for every write, because a subscriber gets each record that arrives after it has registered.
    async fn read_registry(&self) -> Result<Subscribers> {
        let mut registry = self.setup.deliveries.subscribers().await?;

        // An operator may have removed a subscriber that this worker is about to register again.
        registry.include(&self.own);
        self.intake.find_sharers(&registry);
        Ok(registry)
    }

    async fn write(&self, routed: Routed<'_>) -> Result<()> {
        let mut tally = self.tally.lock().await;

        for (&subscriber, share) in &routed.shares {
            self.write_share(subscriber, &share.incoming, &mut tally).await?;
        }

        // These count only now, because the records are routed again after a failed write.
        for (&subscriber, share) in &routed.shares {
            for record in &share.repeated {
                tally.log_duplicate(subscriber, record);
            }

            let repeated = share.repeated.len() as u64;
            let counts =
                RecordCounts { taken: repeated, duplicates: repeated, ignored: share.ignored };
            tally.add(subscriber, counts);
            tally.written.forget(subscriber, &share.incoming);
        }
        if let Some(topic) = routed.ignored_topic {
            tally.log_ignored(self.intake.name(), topic);

            let mut observed = self.intake.observed();
            observed.ignored_topic = Some(topic.to_owned());
            observed.ignored += routed.shares.get(self.intake.name()).map_or(0, |own| own.ignored);
        }

        // The counts are stored before the records are acknowledged, so that a crash hides no drop.
        tally.store(store_of(&self.setup)?).await;
        Ok(())
    }

    /// Makes one transaction at a time, so that it is known what a failure leaves stored.
    async fn write_share(
        &self,
        subscriber: &str,
        incoming: &[Incoming],
        tally: &mut Tally,
    ) -> Result<()> {
        let store = store_of(&self.setup)?;
        let unwritten = tally.written.without(subscriber, incoming);

        let mut rest = unwritten.as_slice();
        while !rest.is_empty() {
            let part;
            (part, rest) = rest.split_at(store.first_write(rest));

            let known = store.take_in(subscriber, part).await?;
            tally.written.add(subscriber, part);
            if known.len() < part.len() {
                // If the channel is full, the worker's next poll finds the deliveries.
                let _ = self.arrivals.try_send(Arrival::FannedOut([subscriber.to_owned()].into()));
            }

            for index in &known {
                tally.log_duplicate(subscriber, &part[*index].message);
            }
            let counts = RecordCounts {
                taken: part.len() as u64,
                duplicates: known.len() as u64,
                ignored: 0,
            };
            tally.add(subscriber, counts);
        }
        Ok(())
    }
}

#[async_trait]
impl BulkStep for IntakeStep {
    async fn take(&self, messages: &[Arc<Message>]) -> Result<usize, StepError> {
        let result = self.store_first(messages).await;

        let outage = result.as_ref().err().filter(|error| !is_about_message(error));
        self.intake.observed().error = outage.map(ToString::to_string);

        match result {
            Ok(Some(count)) => Ok(count),
            Ok(None) => Err(StepError::Handler(HandlerError::permanent(NoSubscriber))),
            Err(error) if is_about_message(&error) => {
                Err(StepError::Handler(HandlerError::permanent(error)))
            }
            Err(error) => Err(StepError::Store(error)),
        }
    }

    fn consumers(&self) -> BTreeSet<ConsumerName> {
        self.intake.sharers().exclusive
    }

    fn sharers(&self) -> BTreeSet<ConsumerName> {
        self.intake.sharers().all.iter().flat_map(ConsumerName::new).collect()
    }

    fn is_open(&self) -> watch::Receiver<bool> {
        self.gate.is_open.subscribe()
    }

    fn recheck(&self) {
        self.gate.recheck();
    }
}

fn is_about_message(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Invalid | ErrorKind::TooLarge)
}
