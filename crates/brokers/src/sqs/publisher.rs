//! The SQS publisher. Concurrent publishes share a request, and each gets its own result.

use std::fmt;
use std::sync::{Mutex, PoisonError};

use async_trait::async_trait;
use sendoff_amazon::AmazonOptions;
use sendoff_core::publisher::{PublishClass, PublisherLimits};
use sendoff_core::{Message, PublishError, Publisher};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use super::SqsAddress;
use super::delivery::{BYTES_MAX, Encoded};
use super::send::{Job, Sender, WAITING_MAX};

/// Sends messages to one queue. See [`crate::sqs`] for the wire format.
///
/// It connects at the first publish. A message is confirmed when SQS lists it as successful.
pub struct SqsPublisher {
    address: SqsAddress,
    shown: String,
    options: AmazonOptions,
    state: Mutex<State>,
}

/// The state of the sending task.
enum State {
    /// Not started yet.
    New,
    Open(mpsc::Sender<Job>, Task),
    Closed,
}

/// Aborts the task, and its requests, when dropped.
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl SqsPublisher {
    /// Creates a publisher for a queue. The region comes from the address; unset options follow
    /// the AWS SDK's defaults.
    ///
    /// ```
    /// use sendoff_brokers::sqs::SqsPublisher;
    /// use sendoff_core::Publisher;
    /// let publisher = SqsPublisher::new("sqs://eu-central-1/orders".parse()?, Default::default());
    /// assert_eq!(publisher.address(), "sqs://eu-central-1/orders");
    /// # Ok::<(), sendoff_core::Error>(())
    /// ```
    #[must_use]
    pub fn new(address: SqsAddress, options: AmazonOptions) -> Self {
        let region = Some(address.region().to_owned());
        // The relay does the retrying.
        let options = AmazonOptions { region, attempts_max: Some(1), ..options };
        Self { shown: address.to_string(), address, options, state: Mutex::new(State::New) }
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the channel to the sending task, starting the task on first use.
    fn open(&self) -> Result<mpsc::Sender<Job>, PublishError> {
        let mut state = self.state();
        if let State::New = *state {
            let (jobs, receiver) = mpsc::channel(WAITING_MAX);
            let sender = Sender::new(self.address.clone(), self.options.clone());
            *state = State::Open(jobs, Task(tokio::spawn(sender.run(receiver))));
        }
        match &*state {
            State::Open(jobs, _) => Ok(jobs.clone()),
            State::New | State::Closed => Err(closed()),
        }
    }
}

fn closed() -> PublishError {
    PublishError::unreachable("the publisher is closed")
}

#[async_trait]
impl Publisher for SqsPublisher {
    fn address(&self) -> &str {
        &self.shown
    }

    fn limits(&self) -> PublisherLimits {
        PublisherLimits { in_flight_max: WAITING_MAX, body_bytes_max: BYTES_MAX }
    }

    fn check(&self, message: &Message) -> Result<(), PublishError> {
        Encoded::of(message, self.address.is_fifo()).map(drop)
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        let encoded = Encoded::of(message, self.address.is_fifo())?;
        let (answer, answered) = oneshot::channel();
        let jobs = self.open()?;
        let lost = || {
            let what = "the request was cancelled; it is unknown whether the message arrived";
            PublishError::new(PublishClass::Lost, what)
        };
        jobs.send(Job { encoded, answer }).await.map_err(|_| lost())?;
        // Not `reply_to`, which keeps the sender: `close` waits until every sender is dropped.
        drop(jobs);
        answered.await.unwrap_or_else(|_| Err(lost()))
    }

    async fn reset(&self) {
        let mut state = self.state();
        if let State::Open(..) = *state {
            *state = State::New;
        }
    }

    async fn close(&self) {
        let state = std::mem::replace(&mut *self.state(), State::Closed);
        if let State::Open(jobs, mut task) = state {
            drop(jobs);
            // The task ends after the last queued message.
            drop((&mut task.0).await);
        }
    }
}

impl fmt::Debug for SqsPublisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SqsPublisher").field("address", &self.shown).finish_non_exhaustive()
    }
}
