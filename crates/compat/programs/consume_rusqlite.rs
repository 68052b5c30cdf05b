//! A NATS JetStream consumer. The inbox row, the service's row and the outgoing message commit
//! together.

use std::sync::Arc;
use std::time::Duration;

use sendoff::consumer::{ConsumerCounters, ConsumerSettings, Step};
use sendoff::inbox::ConsumerName;
use sendoff::nats::{NatsOptions, NatsPublisher, NatsSubscription, SubscriptionOptions};
use sendoff::sqlite::{SqliteOptions, SqliteStore, steps_by_rusqlite};
use sendoff::store::OutboxAdmin;
use sendoff::{Consumer, Outbox, Publisher};

type Failure = Box<dyn std::error::Error>;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    // For example nats://127.0.0.1:4222/SHOP?create=true
    let nats = std::env::var("NATS_URL")?;
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("billing.db");
    let store = SqliteStore::open(&path, SqliteOptions { create: true, ..Default::default() })?;
    store.migrate().await?;
    let store = Arc::new(store);
    let database = rusqlite::Connection::open(&path)?;
    database.execute_batch("CREATE TABLE invoices (order_id TEXT PRIMARY KEY, customer TEXT)")?;

    // In production, a relay publishes these from the shop's outbox.
    let shop = Outbox::new("shop");
    let publisher = NatsPublisher::new(&nats, NatsOptions::default())?;
    for (order, customer) in [("order-1", "ada"), ("order-2", "bob"), ("order-3", "ada")] {
        let placed = shop.message("orders.placed").id(order).key(customer).body(customer);
        publisher.publish(&placed.build()?).await?;
    }

    // For each order, write an invoice and send a message about it.
    let outbox = Outbox::new("billing");
    let steps = steps_by_rusqlite(&path, move |transaction, order| {
        let customer = std::str::from_utf8(order.body())?;
        transaction.execute("INSERT INTO invoices VALUES (?1, ?2)", (order.id(), customer))?;
        let made =
            outbox.message("invoices.made").key(customer).body(order.id().to_owned()).build()?;
        outbox.send_blocking(transaction, &made)?;
        Ok(())
    });

    let first = consume(&nats, "billing", &store, &steps).await?;
    println!("handled: {}, repetitions: {}", first.handled, first.repeats);
    // A new durable consumer receives everything again, and the inbox drops the duplicates.
    let again = consume(&nats, "billing-again", &store, &steps).await?;
    println!("handled: {}, repetitions: {}", again.handled, again.repeats);

    let count = "SELECT count(*) FROM invoices";
    let invoices: u32 = database.query_row(count, [], |row| row.get(0))?;
    println!("invoices: {invoices}, messages waiting: {}", store.stats().await?.pending);
    Ok(())
}

/// Consumes for two seconds.
async fn consume(
    nats: &str,
    durable: &str,
    store: &Arc<SqliteStore>,
    steps: &Arc<dyn Step>,
) -> Result<ConsumerCounters, Failure> {
    let billing = ConsumerName::new("billing")?;
    let options =
        SubscriptionOptions { durable: Some(durable.to_owned()), ..SubscriptionOptions::default() };
    let subscription = Arc::new(NatsSubscription::new(nats, &billing, options)?);
    let settings = ConsumerSettings::default();
    let consumer =
        Consumer::new(&billing, subscription, store.clone(), Arc::clone(steps), settings)?;
    // A real service would wait for SIGTERM here.
    Ok(consumer.run(tokio::time::sleep(Duration::from_secs(2))).await?)
}
