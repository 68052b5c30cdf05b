//! Records a queue's owner in an unused exchange beside it.
//!
//! AMQP does not show a queue's or an exchange's arguments. But declaring an exchange again succeeds only
//! with the same alternate exchange, so that argument holds the owner's id.

use lapin::options::{ExchangeDeclareOptions, ExchangeDeleteOptions};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{Connection, ExchangeKind};

use super::rejection::{is_denied, is_inequivalent, is_missing};
use super::topology::find_exchange;
use crate::owner::Owner;
use crate::wire::shorten;

/// Leaves room for the suffix and the id within AMQP's 255 bytes.
const QUEUE_BYTES_MAX: usize = 200;

/// Whether this database may read the queue. It records nothing new, because any number of databases
/// may read a stream, and only a consumer can tell a stream from a queue.
pub(super) async fn check(amqp: &Connection, queue: &str, owner: &Owner) -> lapin::Result<bool> {
    match find_exchange(amqp, &exchange_of(queue)).await {
        Ok(()) => claim(amqp, queue, owner).await,
        Err(error) if is_missing(&error) || is_denied(&error) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Like [`check`], and records this database. A user who may only read the queue can do neither.
pub(super) async fn claim(amqp: &Connection, queue: &str, owner: &Owner) -> lapin::Result<bool> {
    let exchange = exchange_of(queue);

    let mut declared = declare(amqp, &exchange, owner).await;
    if owner.takes_over && declared.as_ref().is_err_and(is_inequivalent) {
        let channel = amqp.create_channel().await?;
        channel.exchange_delete(exchange.clone(), ExchangeDeleteOptions::default()).await?;
        declared = declare(amqp, &exchange, owner).await;
    }

    match declared {
        Err(error) if is_inequivalent(&error) => Ok(false),
        Err(error) if !is_denied(&error) => Err(error),
        _ => Ok(true),
    }
}

fn exchange_of(queue: &str) -> ShortString {
    format!("{}.sendoff-owner", shorten(queue, QUEUE_BYTES_MAX)).into()
}

async fn declare(amqp: &Connection, exchange: &ShortString, owner: &Owner) -> lapin::Result<()> {
    let mark = format!("{exchange}.{}", owner.id);
    let mut arguments = FieldTable::default();
    arguments.insert("alternate-exchange".into(), AMQPValue::LongString(mark.into()));

    let options = ExchangeDeclareOptions { durable: true, internal: true, ..Default::default() };
    let channel = amqp.create_channel().await?;
    channel.exchange_declare(exchange.clone(), ExchangeKind::Fanout, options, arguments).await
}
