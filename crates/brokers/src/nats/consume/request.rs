//! A request for deliveries, which stands with the server for a while.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_nats::Statistics;
use async_nats::jetstream::Message;
use async_nats::jetstream::consumer::pull::{Batch, BatchError};
use futures_util::StreamExt;
use tokio::time::Instant;

use super::line::Line;

/// A request stands with the server for so long.
const FOR: Duration = Duration::from_secs(2);
/// So many messages are asked for at once: they come whole, and are in memory then.
const MESSAGES_MAX: usize = 100;
/// One that ended by our own clock, and not by the server's word, may have lost something on its way.
const OVERRUN: Duration = Duration::from_secs(6);

pub(super) struct Request {
    pub(super) batch: Batch,
    pub(super) received: bool,
    since: Instant,
    /// When the request was sent or last yielded a message.
    active_at: Instant,
    line: Arc<Line>,
    client: Arc<Statistics>,
    /// The connection it was made on: the n-th of the client's.
    connection: u64,
}

impl Request {
    /// Asks for messages, at most `max`.
    pub(super) async fn make(line: Arc<Line>, max: usize) -> Result<Self, BatchError> {
        let client = line.link.client.statistics();
        let connection = client.connects.load(Ordering::SeqCst);
        let asking = line.consumer.batch().max_messages(max.min(MESSAGES_MAX)).expires(FOR);
        let batch = asking.messages().await?;
        let since = Instant::now();
        Ok(Self { batch, received: false, since, active_at: since, line, client, connection })
    }

    /// The next message. A healthy server ends the request when it expires, so in a cluster a longer
    /// silence is an error.
    pub(super) async fn next(&mut self) -> Option<Result<Message, async_nats::Error>> {
        let deadline = self.active_at + 2 * FOR;
        tokio::select! {
            biased;
            next = self.batch.next() => {
                self.active_at = Instant::now();
                next
            }
            () = tokio::time::sleep_until(deadline), if self.line.link.has_peers => {
                Some(Err("the server stopped responding".into()))
            }
        }
    }

    /// To a pull request, a node that is cut off looks the same as an idle stream.
    pub(super) fn may_be_cut_off(&self) -> bool {
        !self.received && self.line.link.has_peers && self.line.is_up()
    }

    pub(super) fn line(&self) -> &Arc<Line> {
        &self.line
    }

    pub(super) fn overran(&self) -> bool {
        self.since.elapsed() > OVERRUN
    }

    /// Whether the client has connected anew since. The server may go on with the request, and what it
    /// sent meanwhile is lost. The client's own word of a lost connection can come later than a message.
    pub(super) fn outlived_its_connection(&self) -> bool {
        self.client.connects.load(Ordering::SeqCst) != self.connection
    }
}
