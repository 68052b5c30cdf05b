//! Looks up the exchange and queue, and declares them for `create=true`.

use std::sync::Arc;
use std::time::Duration;

use lapin::options::{ExchangeDeclareOptions, QueueBindOptions, QueueDeclareOptions};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{Connection, ExchangeKind, Queue};

use super::address::Address;
use super::rejection::is_missing;

pub(super) async fn find_exchange(amqp: &Connection, name: &ShortString) -> lapin::Result<()> {
    if name.is_empty() { Ok(()) } else { declare_exchange(amqp, name, true).await }
}

pub(super) async fn find_queue(amqp: &Connection, name: &ShortString) -> lapin::Result<Queue> {
    let (channel, options) = (amqp.create_channel().await?, QueueDeclareOptions::default());
    channel.queue_declare(name.clone(), options.passive(), FieldTable::default()).await
}

/// Creates what is missing. An existing exchange or queue keeps its type and arguments.
pub(super) async fn declare(amqp: &Connection, address: &Address) -> lapin::Result<()> {
    let Address { exchange, queue, binding_key, shared, .. } = address;
    if !exists(find_exchange(amqp, exchange).await)? {
        declare_exchange(amqp, exchange, false).await?;
        tracing::info!(target = address.shown, "created the exchange");
    }
    let Some(queue) = queue else { return Ok(()) };
    let channel = amqp.create_channel().await?;
    if !exists(find_queue(amqp, queue).await)? {
        let arguments = queue_arguments(*shared);
        channel.queue_declare(queue.clone(), QueueDeclareOptions::durable(), arguments).await?;
        tracing::info!(target = address.shown, "created the queue");
    }
    if exchange.is_empty() {
        return Ok(());
    }
    let (options, arguments) = (QueueBindOptions::default(), FieldTable::default());
    channel
        .queue_bind(queue.clone(), exchange.clone(), binding_key.clone(), options, arguments)
        .await
}

fn queue_arguments(is_shared: bool) -> FieldTable {
    let mut arguments = FieldTable::default();
    arguments.insert("x-queue-type".into(), AMQPValue::LongString("quorum".into()));
    arguments.insert("x-single-active-consumer".into(), AMQPValue::Boolean(!is_shared));
    // RabbitMQ 4 drops a message after 20 deliveries by default; 3.x has no "unlimited".
    arguments.insert("x-delivery-limit".into(), AMQPValue::LongInt(i32::MAX));
    arguments
}

/// Whether an existing queue is one that `create` made without `shared`. AMQP does not show a
/// queue's arguments, but declaring it again succeeds only with the same ones.
pub(super) async fn is_for_one_consumer(
    amqp: &Connection,
    queue: &ShortString,
) -> lapin::Result<bool> {
    let channel = amqp.create_channel().await?;
    let options = QueueDeclareOptions::durable();
    Ok(channel.queue_declare(queue.clone(), options, queue_arguments(false)).await.is_ok())
}

/// Declares again every `interval`. The server never tells a consumer that its binding is gone, nor
/// a publisher while another queue takes the messages.
pub(super) async fn keep_declared(
    amqp: Arc<Connection>,
    address: Arc<Address>,
    interval: Duration,
) {
    loop {
        tokio::time::sleep(interval).await;
        if let Err(error) = declare(&amqp, &address).await
            && amqp.status().connected()
        {
            tracing::warn!(target = address.shown, %error, "failed to declare the exchange and queue");
        }
    }
}

async fn declare_exchange(
    amqp: &Connection,
    name: &ShortString,
    passive: bool,
) -> lapin::Result<()> {
    let options = ExchangeDeclareOptions { passive, durable: true, ..Default::default() };
    let channel = amqp.create_channel().await?;
    channel
        .exchange_declare(name.clone(), ExchangeKind::Topic, options, FieldTable::default())
        .await
}

fn exists<T>(found: lapin::Result<T>) -> lapin::Result<bool> {
    match found {
        Err(error) if is_missing(&error) => Ok(false),
        other => other.map(|_| true),
    }
}
