//! A replication connection: commands through the driver, then the stream of changes.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use futures_util::FutureExt;
use sendoff_core::time::Clock;
use sendoff_core::{Error, ErrorKind, Result};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_postgres::Client;
use tokio_util::task::AbortOnDropHandle;

use crate::connections::Priority;
use crate::postgres::connect::{Endpoint, Failure, Fit, Transport, find, replication_handshake};
use crate::postgres::error::{kind_of, timed_out};
use crate::postgres::pool::Pool;
use crate::postgres::session::{Connector, Use, cell};
use crate::postgres::sql::{wal as sql, wal_waits};
use crate::postgres::wire::Time;

pub(super) const OPERATION: &str = "reading the replication slot";
/// More than the server sends during a linger. With less, the reader would always seem behind and
/// never pause, and the server would pay for one TCP segment per change.
const READ_BYTES: usize = 1 << 20;
/// A smaller read never counts as being behind.
const BEHIND_BYTES_MIN: usize = 16 << 10;
/// How long data may take to arrive from a sender that has just finished its work.
const IN_FLIGHT: Duration = Duration::from_secs(1);

pub(super) fn lsn_text(lsn: i64) -> String {
    format!("{:X}/{:X}", lsn >> 32, lsn & 0xFFFF_FFFF)
}

pub(super) struct Connection {
    pub(super) client: Client,
    pub(super) pid: i32,
    /// The server's start time.
    pub(super) server: String,
    driver: AbortOnDropHandle<()>,
    transport: mpsc::Receiver<Transport>,
    connector: Arc<Connector>,
    timeout: Duration,
    is_tcp: bool,
}

impl Connection {
    pub(super) async fn open(connector: &Arc<Connector>) -> Result<Self> {
        let attempt = |endpoint| Self::attempt(connector, endpoint).boxed();
        find(&connector.settings, connector.endpoint().as_ref(), &attempt).boxed().await
    }

    async fn attempt(
        connector: &Arc<Connector>,
        endpoint: Endpoint,
    ) -> Result<(Fit, Self), Failure> {
        let (client, driver, transport) =
            replication_handshake(&connector.settings, &endpoint).await?;
        let driver = AbortOnDropHandle::new(tokio::spawn(driver.map(drop)));
        // A busy server responds only after half of its own timeout, so ours is no shorter.
        let timeout = (connector.options().answer_timeout * 2).max(Duration::from_secs(4));
        // This fails on an ordinary connection, which a pooler would pass on with our settings.
        client.batch_execute("IDENTIFY_SYSTEM").await.map_err(Failure::Driver)?;
        let answer = client.simple_query(&sql::session(timeout)).await.map_err(Failure::Driver)?;
        let text = |column| cell(&answer, 0, column);
        let fit =
            connector.settings.fit(text(3) == "t", text(4) == "on").map_err(Failure::Unwanted)?;
        let (server, pid) = (text(5).to_owned(), text(6).parse().unwrap_or(0));
        let (connector, is_tcp) = (Arc::clone(connector), endpoint.is_tcp());
        Ok((fit, Self { client, pid, server, driver, transport, connector, timeout, is_tcp }))
    }

    /// Streams from `lsn`, or from the slot's confirmed position if that is later.
    pub(super) async fn start(
        self,
        slot: &str,
        publication: &str,
        lsn: i64,
    ) -> Result<(Changes, Feedback)> {
        // The client outlives the driver, which would otherwise log out.
        let Self { client: _client, pid, server, driver, mut transport, connector, .. } = self;
        let (timeout, is_tcp) = (self.timeout, self.is_tcp);
        drop(driver);
        let address = connector.address().to_owned();
        let transport = transport.recv().await.ok_or_else(|| closed(&address))?;
        let (from, to) = tokio::io::split(transport);
        let is_busy = Arc::new(AtomicBool::new(false));
        let mut feedback = Feedback {
            to,
            address: address.clone(),
            timeout,
            sender_is_busy: Arc::clone(&is_busy),
            has_logged_out: false,
        };
        let sender = Sender {
            pid,
            server,
            probes: Pool::new(&connector, Use::Relay, Priority::Urgent),
            is_busy,
        };
        let buffer = BytesMut::new();
        let mut changes =
            Changes { from, buffer, reads: Reads::default(), sender, address, timeout, is_tcp };
        let command = sql::start(slot, publication, &lsn_text(lsn)) + "\0";
        feedback.send(b'Q', command.as_bytes()).await?;
        while changes.next()?.is_none() {
            changes.receive().await?;
        }
        Ok((changes, feedback))
    }
}

fn lost(address: &str, error: io::Error) -> Error {
    Error::new(ErrorKind::Unreachable, OPERATION).subject(address).caused_by(error)
}

fn closed(address: &str) -> Error {
    lost(address, io::Error::other("the server ended the stream"))
}

/// The server's process at the other end.
struct Sender {
    pid: i32,
    server: String,
    probes: Pool,
    is_busy: Arc<AtomicBool>,
}

impl Sender {
    /// Asks over another connection whether it is working, and so has a reason to be silent.
    async fn probe(&self) -> bool {
        let rows = self
            .probes
            .read(OPERATION, wal_waits::SENDER_IS_BUSY, &[&self.pid, &self.server])
            .await;
        let is_busy = rows.is_ok_and(|rows| !rows.is_empty());
        self.is_busy.store(is_busy, Ordering::Relaxed);
        is_busy
    }
}

/// Tells from the size of a read whether more data is probably waiting.
#[derive(Default)]
struct Reads {
    /// While the reader is behind, the size of the read that began that. It followed a pause, so it
    /// shows how much the socket holds. If the host limits that, even a backlog arrives in small reads.
    first_behind: Option<usize>,
}

impl Reads {
    fn is_behind(&mut self, bytes: usize) -> bool {
        let first = self.first_behind.unwrap_or(bytes);
        let is_behind = bytes >= BEHIND_BYTES_MIN.max(first / 2);

        self.first_behind = is_behind.then_some(first);
        is_behind
    }
}

/// The receiving half.
pub(super) struct Changes {
    from: ReadHalf<Transport>,
    buffer: BytesMut,
    reads: Reads,
    sender: Sender,
    address: String,
    timeout: Duration,
    pub(super) is_tcp: bool,
}

impl Changes {
    /// Waits for data, and returns whether a lot arrived. An idle sender responds to pings, so its
    /// silence means a half-open connection. One that replays a table rewrite or waits for a lock
    /// does not, and a new connection would have to repeat its work.
    pub(super) async fn receive(&mut self) -> Result<bool> {
        self.buffer.reserve(READ_BYTES);
        let mut space = (&mut self.buffer).limit(READ_BYTES);
        let mut may_be_busy = true;
        let mut total = loop {
            let limit = if may_be_busy { self.timeout } else { IN_FLIGHT };
            match timeout(limit, self.from.read_buf(&mut space)).await {
                Err(_) if may_be_busy => may_be_busy = Box::pin(self.sender.probe()).await,
                Err(_) => return Err(timed_out(OPERATION, &self.address, self.timeout)),
                Ok(Ok(0)) => return Err(closed(&self.address)),
                Ok(read) => break read.map_err(|error| lost(&self.address, error))?,
            }
        };
        self.sender.is_busy.store(false, Ordering::Relaxed);
        // TLS yields one record per read. An error recurs at the next call.
        while let Some(Ok(read @ 1..)) = self.from.read_buf(&mut space).now_or_never() {
            total += read;
        }
        Ok(self.reads.is_behind(total))
    }

    /// The next buffered `CopyBothResponse`, which comes first, or `CopyData`.
    pub(super) fn next(&mut self) -> Result<Option<BytesMut>> {
        while let [tag, a, b, c, d, ..] = self.buffer[..] {
            let length = u32::from_be_bytes([a, b, c, d]).max(4) as usize;
            if self.buffer.len() <= length {
                break;
            }
            self.buffer.advance(5);
            let body = self.buffer.split_to(length - 4);
            match tag {
                b'W' | b'd' => return Ok(Some(body)),
                b'N' | b'S' => {}
                b'E' => return Err(self.server_error(&body)),
                _ => return Err(closed(&self.address)),
            }
        }
        Ok(None)
    }

    fn server_error(&self, body: &[u8]) -> Error {
        let body = String::from_utf8_lossy(body);
        let field = |tag| body.split('\0').find_map(|field| field.strip_prefix(tag)).unwrap_or("");
        let (code, message) = (field('C'), field('M'));
        let error = match code {
            "55006" => {
                Error::new(ErrorKind::Locked, OPERATION).advice("stop the slot's other reader")
            }
            _ => Error::new(kind_of(code), OPERATION),
        };
        error.subject(&self.address).detail(format!("{message} (SQLSTATE {code})"))
    }

    /// Logs out, and waits until the server has processed all feedback and released the slot.
    pub(super) async fn close(mut self, mut feedback: Feedback) -> Result<()> {
        feedback.send(b'X', &[]).await?;
        // A reset means the same as the end of the stream.
        drop(timeout(self.timeout, tokio::io::copy(&mut self.from, &mut tokio::io::sink())).await);
        Ok(())
    }
}

/// The sending half.
pub(super) struct Feedback {
    to: WriteHalf<Transport>,
    sender_is_busy: Arc<AtomicBool>,
    has_logged_out: bool,
    address: String,
    timeout: Duration,
}

impl Feedback {
    /// Advances the slot to `lsn`, unless that is 0. With `ping`, requests a keepalive.
    pub(super) async fn confirm(&mut self, lsn: i64, ping: bool) -> Result<()> {
        if ping && self.sender_is_busy.load(Ordering::Relaxed) {
            // It has unread pings already, and more would fill the socket in the end.
            return Ok(());
        }
        let mut update = vec![b'r'];
        for number in [lsn, lsn, lsn, Time(Clock::system().now()).micros()] {
            update.put_i64(number);
        }
        update.put_u8(ping.into());
        self.send(b'd', &update).await
    }

    /// Ends the stream without waiting for the server. A failure means that it has ended already.
    pub(super) async fn log_out(&mut self) {
        if !std::mem::replace(&mut self.has_logged_out, true) {
            drop(self.send(b'X', &[]).await);
        }
    }

    async fn send(&mut self, tag: u8, body: &[u8]) -> Result<()> {
        let length = u32::try_from(body.len() + 4).unwrap_or(u32::MAX).to_be_bytes();
        let write = async {
            self.to.write_all(&[&[tag][..], &length, body].concat()).await?;
            self.to.flush().await
        };
        match timeout(self.timeout, write).await {
            Ok(written) => written.map_err(|error| lost(&self.address, error)),
            Err(_) => Err(timed_out(OPERATION, &self.address, self.timeout)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdicts<const N: usize>(sizes: [usize; N]) -> [bool; N] {
        let mut reads = Reads::default();
        sizes.map(|bytes| reads.is_behind(bytes))
    }

    #[test]
    fn a_read_is_compared_with_the_first_after_a_pause() {
        assert_eq!(verdicts([BEHIND_BYTES_MIN - 1, BEHIND_BYTES_MIN]), [false, true]);
        assert_eq!(verdicts([64 << 10, 32 << 10, (32 << 10) - 1]), [true, true, false]);
    }

    /// The server can refill a small buffer several times during one read.
    #[test]
    fn one_large_read_causes_at_most_one_pause() {
        let small = 64 << 10;

        assert_eq!(verdicts([small, READ_BYTES, small]), [true, true, true]);
        assert_eq!(verdicts([READ_BYTES, small, small, small]), [true, false, true, true]);
    }
}
