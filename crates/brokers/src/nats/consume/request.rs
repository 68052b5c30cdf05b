//! A long-polling pull request.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::connection::Connection;
use super::protocol::Frame;
use super::puller::Frames;

/// The request's expiry on the server.
const EXPIRES: Duration = Duration::from_secs(2);
/// Maximum batch size. It bounds memory, because deliveries are buffered in full.
const MESSAGES_MAX: usize = 100;
/// The client-side timeout. A request that the server has not ended by then may have lost
/// deliveries.
const OVERRUN: Duration = Duration::from_secs(6);

pub(super) struct Request {
    frames: Frames,
    /// How many more deliveries can arrive.
    remaining: usize,
    received: bool,
    since: Instant,
    /// When the request was sent or last yielded a message.
    active_at: Instant,
    connection: Arc<Connection>,
}

impl Request {
    /// Asks for messages, at most `max`. `None` if the connection is lost.
    pub(super) fn make(connection: Arc<Connection>, max: usize) -> Option<Self> {
        // The server refuses a request beyond the durable consumer's limits. Zero means none.
        let limits = &connection.durable.config;
        let batch_max = usize::try_from(limits.max_batch).ok().filter(|limit| *limit > 0);
        let remaining = max.min(MESSAGES_MAX).min(batch_max.unwrap_or(usize::MAX));
        let expires =
            if limits.max_expires.is_zero() { EXPIRES } else { limits.max_expires.min(EXPIRES) };

        let frames =
            connection.puller.pull(connection.link.client.new_inbox(), remaining, expires)?;
        let since = Instant::now();
        Some(Self { frames, remaining, received: false, since, active_at: since, connection })
    }

    /// The next delivery, or `None` at the request's end. Cancel safe.
    ///
    /// A healthy server ends the request when it expires, so a longer silence is an error: the node
    /// is cut off, or the durable consumer no longer exists.
    pub(super) async fn next(&mut self) -> Option<Result<Frame, String>> {
        let silent = !self.received && self.frames.is_empty();
        if self.remaining == 0 || (self.overran() && !silent) {
            return None;
        }
        let has_peers = self.connection.link.has_peers;
        let deadline = if has_peers { self.active_at + 2 * EXPIRES } else { self.since + OVERRUN };
        let frame = match timeout_at(deadline, self.frames.recv()).await {
            Ok(frame) => frame?,
            Err(_) if self.received && !has_peers => return None,
            Err(_) => Err("the server stopped responding to pull requests".to_owned()),
        };
        self.active_at = Instant::now();
        match frame {
            // A stored message can look like a status, but only deliveries have a reply subject.
            Ok(frame) if frame.reply.is_some() => {
                self.remaining -= 1;
                self.received = true;
                Some(Ok(frame))
            }
            Ok(frame) => {
                self.remaining = 0;
                let status = frame.status();
                let expired = status.starts_with("408") || status.starts_with("404");
                (!expired).then(|| Err(format!("the pull request failed with status {status}")))
            }
            Err(why) => Some(Err(why)),
        }
    }

    /// To a pull request, a node that is cut off looks the same as an idle stream.
    pub(super) fn may_be_cut_off(&self) -> bool {
        !self.received && self.connection.link.has_peers && self.connection.is_up()
    }

    pub(super) fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }

    pub(super) fn overran(&self) -> bool {
        self.since.elapsed() >= OVERRUN
    }
}
