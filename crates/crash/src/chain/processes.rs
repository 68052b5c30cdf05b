//! The child processes: a relay and a consumer.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_brokers::Target;
use sendoff_core::consumer::{
    ConsumerCounters, ConsumerSettings, Delivery, Handled, HandlerError, Outstanding, Receipt,
    Step, StepError, Subscription,
};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::relay::{Backoff, RelaySettings};
use sendoff_core::{Consumer, Error, ErrorKind, Message, Outbox, Relay, Result};
use sendoff_stores::postgres::{PostgresOptions, PostgresStore};
use tokio_postgres::NoTls;

use super::Broken;
use crate::failed;
use crate::process::stopped;
use crate::subscription::subscribe;

const LEASE: Duration = Duration::from_millis(900);

/// Arguments of a relay in the chain.
#[derive(Debug, Clone, clap::Args)]
pub struct ChainRelay {
    /// `postgres://...`
    #[arg(long)]
    pub store: String,
    /// The target's URL.
    #[arg(long)]
    pub to: String,
}

/// Arguments of the consumer.
#[derive(Debug, Clone, clap::Args)]
pub struct ChainConsumer {
    /// `postgres://...`
    #[arg(long)]
    pub store: String,
    /// The broker's URL.
    #[arg(long)]
    pub from: String,
    /// The bug to inject.
    #[arg(long, value_enum, default_value_t)]
    pub broken: Broken,
}

/// Runs a relay until SIGTERM, or until the harness exits.
///
/// # Errors
/// If the relay cannot be set up.
pub async fn relay(arguments: ChainRelay) -> io::Result<()> {
    let store = PostgresStore::new(&arguments.store, PostgresOptions::default())
        .map_err(|error| failed("opening the store", error))?;
    let publisher =
        Target::parse(&arguments.to).map_err(|error| failed("opening the target", error))?;
    // Their handshakes take several round trips and disk writes.
    let slowness = if ["kafka:", "amqp:"].iter().any(|scheme| arguments.to.starts_with(scheme)) {
        4
    } else {
        1
    };
    let settings = RelaySettings {
        lease: LEASE * slowness,
        publish_timeout: Duration::from_millis(400) * slowness,
        backoff: Backoff { first: Duration::from_millis(20), max: Duration::from_millis(200) },
        ..RelaySettings::default()
    };
    let relay = Relay::builder(Arc::new(store), publisher).settings(settings).build();
    relay.map_err(|error| failed("building the relay", error))?.run(stopped()?).await;
    Ok(())
}

/// Runs the consumer until SIGTERM, or until the harness exits.
///
/// # Errors
/// If the consumer cannot be set up, or fails.
pub async fn consumer(arguments: ChainConsumer) -> io::Result<ConsumerCounters> {
    let bank = ConsumerName::new("bank").map_err(|error| failed("naming the consumer", error))?;
    let store = PostgresStore::new(&arguments.store, PostgresOptions::default())
        .map_err(|error| failed("opening the store", error))?;
    let subscription =
        subscribe(&arguments.from, &bank).await.map_err(|error| failed("subscribing", error))?;
    let subscription: Arc<dyn Subscription> = match arguments.broken {
        Broken::AckFirst => Arc::new(AckFirst(subscription)),
        Broken::No | Broken::NoInbox => subscription,
    };
    let step: Arc<dyn Step> = match arguments.broken {
        Broken::NoInbox => Arc::new(NoInbox(arguments.store)),
        Broken::No | Broken::AckFirst => store.steps(4, |transaction, message| {
            Box::pin(async move {
                apply(transaction, message).await?;
                Outbox::new("bank").send(transaction, &receipt(message)?).await?;
                Ok(())
            })
        }),
    };
    let settings = ConsumerSettings {
        in_flight_max: 4,
        backoff: Backoff { first: Duration::from_millis(20), max: Duration::from_millis(200) },
        lease: LEASE,
        cancel_after: Duration::from_secs(3),
        ..ConsumerSettings::default()
    };
    let consumer = Consumer::new(&bank, subscription, Arc::new(store), step, settings);
    let consumer = consumer.map_err(|error| failed("building the consumer", error))?;
    let tally = consumer.run(stopped()?).await;
    tally.map_err(|error| failed("consuming", error))
}

/// Parses a transfer's payer, payee and amount.
fn transfer(message: &Message) -> Result<(i32, i32, i64), HandlerError> {
    let text = std::str::from_utf8(message.body()).map_err(HandlerError::permanent)?;
    let mut parts = text.split(' ');
    let mut next = || parts.next().ok_or_else(|| HandlerError::permanent("a part is missing"));
    Ok((next()?.parse()?, next()?.parse()?, next()?.parse()?))
}

/// Moves the money and appends to the book. Accounts are locked in id order to avoid deadlocks.
async fn apply(
    transaction: &tokio_postgres::Transaction<'_>,
    message: &Message,
) -> Result<(), HandlerError> {
    let (payer, payee, amount) = transfer(message)?;
    let mut moves = [(payer, -amount), (payee, amount)];
    moves.sort_unstable();
    for (account, by) in moves {
        let add = "UPDATE accounts SET balance = balance + $2 WHERE id = $1";
        transaction.execute(add, &[&account, &by]).await?;
    }
    // Fail one attempt in ten, so that partial work must be rolled back.
    if fastrand::u8(..10) == 0 {
        return Err(HandlerError::retry("on purpose"));
    }
    let line = "INSERT INTO book (id, payer) VALUES ($1, $2)";
    transaction.execute(line, &[&message.id(), &payer]).await?;
    Ok(())
}

fn receipt(message: &Message) -> Result<Message, HandlerError> {
    let key = message.key().unwrap_or_default();
    Ok(Outbox::new("bank").message("receipts").id(message.id()).key(key).build()?)
}

/// A deliberately broken step that skips the inbox and gives each receipt a new id.
#[derive(Debug)]
struct NoInbox(String);

#[async_trait]
impl Step for NoInbox {
    async fn handle(&self, _: &ConsumerName, message: &Message) -> Result<Handled, StepError> {
        let failed = |error: tokio_postgres::Error| {
            StepError::Store(Error::new(ErrorKind::Unreachable, "handling").caused_by(error))
        };
        let (mut client, connection) =
            tokio_postgres::connect(&self.0, NoTls).await.map_err(failed)?;
        let task = tokio::spawn(connection);
        let mut transaction = client.transaction().await.map_err(failed)?;
        apply(&transaction, message).await.map_err(StepError::Handler)?;
        let receipt = Outbox::new("bank").message("receipts").key("k").build();
        let receipt = receipt.map_err(StepError::Store)?;
        Outbox::new("bank").send(&mut transaction, &receipt).await.map_err(failed)?;
        transaction.commit().await.map_err(failed)?;
        task.abort();
        Ok(Handled::First)
    }
}

/// A deliberately broken subscription that acknowledges messages on delivery.
#[derive(Debug)]
struct AckFirst(Arc<dyn Subscription>);

#[async_trait]
impl Subscription for AckFirst {
    fn address(&self) -> &str {
        self.0.address()
    }

    fn ack_wait(&self) -> Duration {
        self.0.ack_wait()
    }

    async fn next(&self, max: usize) -> Result<Vec<Delivery>> {
        let deliveries = self.0.next(max).await?;
        for delivery in &deliveries {
            self.0.acknowledge(&delivery.receipt).await?;
        }
        Ok(deliveries)
    }

    async fn acknowledge(&self, _: &Receipt) -> Result<()> {
        Ok(())
    }

    async fn give_back(&self, receipt: &Receipt, after: Duration) -> Result<()> {
        self.0.give_back(receipt, after).await
    }

    async fn terminate(&self, receipt: &Receipt) -> Result<()> {
        self.0.terminate(receipt).await
    }

    async fn keep(&self, _: &Receipt) -> Result<()> {
        Ok(())
    }

    async fn outstanding(&self) -> Result<Outstanding> {
        self.0.outstanding().await
    }

    async fn is_there(&self, _: u64) -> Result<bool> {
        // Acknowledged messages are not redelivered.
        Ok(false)
    }

    async fn redelivers_for(&self) -> Result<Option<Duration>> {
        self.0.redelivers_for().await
    }
}
