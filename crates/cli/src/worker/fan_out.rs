//! Publishes a message by writing a copy to the outbox for each of its subscribers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff::message::TopicPattern;
use sendoff::publisher::{PublishClass, PublisherLimits, RunLimits, RunResult};
use sendoff::store::{MessageAction, MessageFilter, MessageRef, OutboxAdmin};
use sendoff::{Error, ErrorKind, Message, PublishError, Publisher, Result, Wake};

use super::batcher::Batcher;
use super::copy::copy;
use super::crashes::Crashes;
use super::registry::Registry;

const NO_SUBSCRIBER: &str = "no subscriber or target takes this topic";
/// A write ends with the message whose copies bring it to either size.
const WRITE_ROWS: usize = 1_000;
const WRITE_BYTES: usize = 4 << 20;

/// Whether the messages had any subscriber.
type Copied = Result<bool, PublishError>;

/// Writes copies in the order in which it is asked.
#[derive(Debug)]
pub(super) struct Copier(Batcher<Vec<Message>, Copied>);

#[derive(Debug)]
pub(super) struct Writer {
    pub(super) admin: Arc<dyn OutboxAdmin>,
    pub(super) registry: Registry,
    /// This worker's subscribers count even if their entries were removed.
    pub(super) own: BTreeMap<String, Vec<TopicPattern>>,
    pub(super) crashes: Arc<Crashes>,
    pub(super) wake: Wake,
}

impl Copier {
    pub(super) fn spawn(writer: Writer) -> Arc<Self> {
        let writer = Arc::new(writer);
        Arc::new(Self(Batcher::spawn(move |runs: Vec<Vec<Message>>| {
            let writer = Arc::clone(&writer);
            async move { writer.copy_all(&runs).await }
        })))
    }

    async fn copy(&self, run: Vec<Message>) -> Copied {
        let ended = || Err(PublishError::unreachable("the worker is stopping"));
        self.0.ask(run).await.unwrap_or_else(ended)
    }
}

impl Writer {
    async fn copy_all(&self, runs: &[Vec<Message>]) -> Vec<Copied> {
        // Read after the messages were, so it has every subscriber registered before they were sent.
        let mut subscribers = match self.registry.load().await {
            Ok(subscribers) => subscribers,
            Err(error) => return vec![Err(failure(&error)); runs.len()],
        };
        for (name, topics) in &self.own {
            subscribers.entry(name.clone()).or_default().extend_from_slice(topics);
        }
        let copies_of = |run: &Vec<Message>| -> Result<Vec<Message>> {
            let pairs = run.iter().flat_map(|one| subscribers.iter().map(move |to| (one, to)));
            let taken = pairs.filter(|(one, (_, topics))| takes(topics, one.topic()));
            taken.map(|(one, (name, _))| copy(one, name)).collect()
        };
        let copies: Vec<_> = runs.iter().map(copies_of).collect();
        let all: Vec<Message> = copies.iter().flatten().flatten().cloned().collect();
        let written = self.write(&all).await;
        let mut results = Vec::new();
        for copies in copies {
            let result = match (&copies, &written) {
                (Err(error), _) => Err(failure(error)),
                (Ok(_), Ok(())) => Ok(()),
                (Ok(copies), Err(error)) if is_about_a_row(error) => self.write_each(copies).await,
                (Ok(_), Err(error)) => Err(failure(error)),
            };
            results.push(result.map(|()| copies.is_ok_and(|copies| !copies.is_empty())));
        }
        results
    }

    async fn write(&self, mut copies: &[Message]) -> Result<()> {
        while !copies.is_empty() {
            let mut bytes = 0;
            let fits = |copy: &&Message| {
                let has_room = bytes < WRITE_BYTES;
                bytes += copy.size_bytes();
                has_room
            };
            let (now, later) =
                copies.split_at(copies.iter().take(WRITE_ROWS).take_while(fits).count());
            self.admin.send_all(now).await?;
            self.crashes.copied(now);
            self.wake.wake();
            copies = later;
        }
        Ok(())
    }

    /// After a crash, some of the copies exist already.
    async fn write_each(&self, copies: &[Message]) -> Result<(), PublishError> {
        for copy in copies {
            match self.write(std::slice::from_ref(copy)).await {
                Err(error) if error.kind() != ErrorKind::Duplicate => return Err(failure(&error)),
                _ => {}
            }
        }
        Ok(())
    }
}

pub(super) fn takes(patterns: &[TopicPattern], topic: &str) -> bool {
    patterns.iter().any(|pattern| pattern.matches(topic))
}

fn is_about_a_row(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Duplicate | ErrorKind::TooLarge)
}

/// A throttled message keeps its place, even at a target that holds nothing back.
fn failure(error: &Error) -> PublishError {
    let class = match error.kind() {
        ErrorKind::TooLarge => PublishClass::TooLarge,
        _ => PublishClass::Throttled { wait: Duration::from_millis(250) },
    };
    PublishError::new(class, error.to_string())
}

/// What else a [`FanOut`] does with a message.
#[derive(Debug)]
pub(super) enum Then {
    /// Nothing: it has a subscriber here.
    Done,
    /// Quarantines it if it has no subscriber.
    Quarantine,
    /// Publishes it to the target if it has no subscriber.
    Otherwise(Arc<dyn Publisher>),
    /// Publishes it to the target.
    Also(Arc<dyn Publisher>),
}

#[derive(Debug)]
pub(super) struct FanOut {
    pub(super) copier: Arc<Copier>,
    pub(super) then: Then,
}

impl FanOut {
    fn target(&self) -> Option<&dyn Publisher> {
        match &self.then {
            Then::Otherwise(target) | Then::Also(target) => Some(target.as_ref()),
            Then::Done | Then::Quarantine => None,
        }
    }
}

#[async_trait]
impl Publisher for FanOut {
    fn address(&self) -> &str {
        self.target().map_or("worker:", Publisher::address)
    }

    fn limits(&self) -> PublisherLimits {
        self.target().map(Publisher::limits).unwrap_or_default()
    }

    fn default_timeout(&self) -> Option<Duration> {
        // The store's own timeouts end a write.
        self.target().map_or(Some(Duration::MAX), Publisher::default_timeout)
    }

    fn keeps_default_timeout(&self) -> bool {
        self.target().is_none()
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        let is_copied = self.copier.copy(vec![message.clone()]).await?;
        let target = match &self.then {
            Then::Quarantine if !is_copied => return Err(PublishError::permanent(NO_SUBSCRIBER)),
            Then::Otherwise(target) if !is_copied => target,
            Then::Also(target) => target,
            _ => return Ok(()),
        };
        target.check(message)?;
        target.publish(message).await
    }

    fn run_limits(&self, _: &Message) -> Option<RunLimits> {
        matches!(self.then, Then::Done).then_some(RunLimits::new(WRITE_ROWS))
    }

    async fn publish_run(&self, messages: &[Arc<Message>]) -> RunResult {
        let run = messages.iter().map(|message| Message::clone(message)).collect();
        match self.copier.copy(run).await {
            Ok(_) => RunResult::confirmed(messages.len()),
            Err(_) => RunResult::declined(),
        }
    }

    async fn reset(&self) {
        if let Some(target) = self.target() {
            target.reset().await;
        }
    }

    fn duplicates(&self) -> u64 {
        self.target().map_or(0, Publisher::duplicates)
    }
}

/// Requeues the messages that were quarantined before their subscriber or target existed.
pub(crate) async fn requeue_unsubscribed(
    admin: &dyn OutboxAdmin,
    registry: &Registry,
    has_default_target: bool,
) -> Result<()> {
    let topics: Vec<TopicPattern> = registry.load().await?.into_values().flatten().collect();
    let mut filter = MessageFilter::default();
    (filter.quarantined, filter.error) = (true, Some(NO_SUBSCRIBER.to_owned()));
    filter.rows_max = 500;
    loop {
        let page = admin.browse(&filter).await?;
        let statuses = page.messages.iter().map(|message| &message.status);
        let taken = statuses.filter(|one| has_default_target || takes(&topics, &one.topic));
        let taken: Vec<MessageRef> = taken.filter_map(MessageRef::of).collect();
        admin.act(MessageAction::Retry, &taken, Duration::ZERO).await?;
        let Some(next) = page.next else { return Ok(()) };
        filter.continue_after(next);
    }
}
