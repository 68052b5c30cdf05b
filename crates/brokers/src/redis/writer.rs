//! The task that sends queued publishes as pipelines on one connection.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use redis::{Cmd, Pipeline, Value};
use sendoff_core::publisher::PublishClass;
use sendoff_core::text::counted;
use sendoff_core::{ErrorKind, Message, PublishError};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::address::Address;
use super::connection::Connection;
use super::connector::Connector;
use super::entry;
use super::job::{Content, Job};
use super::reply::{self, Failure};
use super::settings::Settings;

pub(super) const IN_FLIGHT_MAX: usize = 4_096;
/// Enough to encode one pipeline while the server executes another.
const PIPELINES_MAX: usize = 3;
/// A pipeline is confirmed as a whole, so a larger one would hide the progress of a slow link.
const PIPELINE_BYTES_MAX: usize = 1 << 20;
/// The default of `proto-max-bulk-len`.
const BYTES_MAX: usize = 512 << 20;
/// Of the server's query buffer, for field names and neighbouring commands.
const BUFFER_RESERVE: usize = 64 << 10;
const REPLICA_WAIT_MS: u32 = 2_000;
/// Smaller pipelines reach the server in one read, so a transaction would save no sync.
const TRANSACTION_MIN: usize = 32;
/// `CONFIG SET` can end the server's durability while a connection is open.
const DURABILITY_CHECK_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Writer {
    connector: Arc<Connector>,
    /// The server's limit, read on connecting. It closes the connection on a larger message.
    server_bytes_max: AtomicUsize,
}

impl Writer {
    pub(super) fn new(connector: Arc<Connector>) -> Self {
        Self { connector, server_bytes_max: AtomicUsize::new(BYTES_MAX) }
    }

    pub(super) fn address(&self) -> &Address {
        &self.connector.address
    }

    pub(super) fn bytes_max(&self) -> usize {
        let own = self.address().max_bytes.map_or(usize::MAX, usize::from);
        own.min(self.server_bytes_max.load(Ordering::Relaxed))
    }

    pub(super) fn check(&self, message: &Message) -> Result<(), PublishError> {
        let (size, max) = (entry::size_bytes(self.address().layout, message), self.bytes_max());
        if size <= max {
            return Ok(());
        }
        Err(PublishError::too_large(format!(
            "the message has {size} bytes; the limit is {max} (proto-max-bulk-len, \
             client-query-buffer-limit or the URL's max_bytes)"
        )))
    }

    pub(super) async fn connect(&self) -> Result<Connection, Failure> {
        let connection = self.connector.connect().await?;
        let names = ["proto-max-bulk-len", "client-query-buffer-limit"];
        match connection.config(&names).await {
            Ok(config) => {
                let [bulk, buffer] = names
                    .map(|name| config.get(name).and_then(|n| n.parse().ok()).unwrap_or(BYTES_MAX));
                let max = bulk.min(buffer.saturating_sub(BUFFER_RESERVE));
                self.server_bytes_max.store(max, Ordering::Relaxed);
            }
            // Managed services and ACLs often deny CONFIG.
            Err(_) if connection.is_open() => {}
            Err(failure) => return Err(failure),
        }
        // Otherwise every retry would append a duplicate while replicas are missing.
        if let Some(wait) = self.wait_command() {
            self.check_replicas(connection.query(&wait).await?)?;
        }
        Ok(connection)
    }

    /// Returns the open connection or a new one, if the server keeps what it confirms.
    async fn checked(&self, open: Option<Arc<Connection>>) -> Result<Arc<Connection>, Failure> {
        let connection = match open {
            Some(connection) => connection,
            None => Arc::new(self.connect().await?),
        };

        if self.address().checks_durability {
            Settings::read(&connection).await?.check_durability(self.address())?;
        }
        Ok(connection)
    }

    fn wait_command(&self) -> Option<Cmd> {
        let replicas = self.address().wait_replicas;
        (replicas > 0).then(|| redis::cmd("WAIT").arg(replicas).arg(REPLICA_WAIT_MS).clone())
    }

    fn check_replicas(&self, confirmed: u16) -> Result<(), Failure> {
        let needed = self.address().wait_replicas;
        if confirmed >= needed {
            return Ok(());
        }
        let detail = format!("{confirmed} of {} confirmed", counted(needed.into(), "replica"));
        let advice = "restore the replicas, or lower `wait_replicas`";
        Err(Failure::new(ErrorKind::Unreachable, detail, advice))
    }

    pub(super) async fn run(self: Arc<Self>, mut queue: mpsc::Receiver<Vec<Job>>) {
        let (mut current, mut in_flight) = (None::<Arc<Connection>>, FuturesUnordered::new());
        let mut waiting = VecDeque::new();
        let mut checked_at = Instant::now();
        loop {
            let (mut batches, has_room) = (Vec::new(), in_flight.len() < PIPELINES_MAX);
            tokio::select! {
                biased;
                Some(()) = in_flight.next() => continue,
                () = std::future::ready(()), if has_room && !waiting.is_empty() => {}
                count = queue.recv_many(&mut batches, IN_FLIGHT_MAX),
                    if has_room => if count == 0 { return },
            }
            waiting.extend(batches.into_iter().flatten());
            let is_open = current.as_ref().is_some_and(|connection| connection.is_open());
            if !is_open || checked_at.elapsed() >= DURABILITY_CHECK_EVERY {
                while in_flight.next().await.is_some() {}
                let connected = self.checked(current.take().filter(|open| open.is_open())).await;
                checked_at = Instant::now();
                current = connected
                    .inspect_err(|why| {
                        fail(
                            &mut Vec::from_iter(waiting.drain(..)),
                            PublishClass::Unreachable,
                            why,
                        );
                    })
                    .ok();
            }
            if let Some(connection) = &current {
                in_flight.push(self.publish(Arc::clone(connection), next_pipeline(&mut waiting)));
            }
        }
    }

    async fn publish(&self, connection: Arc<Connection>, mut jobs: Vec<Job>) {
        jobs.iter_mut().for_each(|job| self.refuse_oversize(job));
        let replies = match self.send(&connection, &mut jobs).await {
            Ok(replies) => replies,
            Err(failure) => {
                connection.close();
                return fail(&mut jobs, PublishClass::Lost, &failure);
            }
        };
        let address = self.address();
        for (job, reply) in jobs.iter_mut().zip(replies) {
            let result = match &job.content {
                // The relay publishes the rest singly, and so learns the reason.
                Content::Run(_) => Ok(reply::parse(Some(reply)).unwrap_or(0)),
                Content::One(message) => reply::parse(Some(reply)).map(|()| 1).map_err(|failure| {
                    if failure.kind == ErrorKind::ReadOnly {
                        connection.close();
                    }
                    failure.of_write(entry::key(address, message), address.key.is_some())
                }),
            };
            job.finish(result);
        }
    }

    /// The relay's own check may have come before the server's limit was known.
    fn refuse_oversize(&self, job: &mut Job) {
        if let Err(error) = job.messages().iter().try_for_each(|message| self.check(message)) {
            job.finish(if matches!(job.content, Content::Run(_)) { Ok(0) } else { Err(error) });
        }
    }

    /// Removes the jobs that may no longer be sent, and returns a reply for each of the others.
    async fn send(&self, to: &Connection, jobs: &mut Vec<Job>) -> Result<Vec<Value>, Failure> {
        // Redis syncs its log after each read of a pipeline, but only once for a transaction. A
        // transaction counts towards the query buffer as a whole.
        let bytes: usize = jobs.iter().map(size_bytes).sum();
        if jobs.len() >= TRANSACTION_MIN
            && bytes < self.server_bytes_max.load(Ordering::Relaxed) / 8
        {
            let mut replies = self.round_trip(to, jobs, true).await?;
            match (replies.pop(), replies.first()) {
                // MULTI was denied, so the commands ran by themselves.
                (_, Some(Value::ServerError(_))) => return Ok(replies.split_off(1)),
                (Some(Value::Array(results)), _) => return Ok(results),
                // One refused command aborted them all.
                _ => {}
            }
        }
        self.round_trip(to, jobs, false).await
    }

    async fn round_trip(
        &self,
        connection: &Connection,
        jobs: &mut Vec<Job>,
        is_transaction: bool,
    ) -> Result<Vec<Value>, Failure> {
        jobs.retain_mut(Job::may_send);
        if jobs.is_empty() {
            return Ok(Vec::new());
        }
        let [multi, exec] = ["MULTI", "EXEC"].map(|name| is_transaction.then(|| redis::cmd(name)));
        let writes = jobs.iter().map(|job| match &job.content {
            Content::One(message) => entry::append(self.address(), message),
            Content::Run(messages) => entry::append_run(self.address(), messages),
        });
        let mut pipeline = Pipeline::with_capacity(jobs.len() + 3);
        for command in multi.into_iter().chain(writes).chain(exec).chain(self.wait_command()) {
            pipeline.add_command(command);
        }
        let mut replies = connection.send(&pipeline).await?;
        if self.address().wait_replicas > 0 {
            self.check_replicas(reply::parse(replies.pop())?)?;
        }
        Ok(replies)
    }
}

/// Roughly, as commands.
fn size_bytes(job: &Job) -> usize {
    job.messages().iter().map(|message| message.size_bytes() + 256).sum()
}

fn next_pipeline(waiting: &mut VecDeque<Job>) -> Vec<Job> {
    let mut bytes = 0;
    let fitting = waiting.iter().take_while(|job| {
        let has_room = bytes < PIPELINE_BYTES_MAX;
        bytes += size_bytes(job);
        has_room
    });
    let count = fitting.count();
    waiting.drain(..count).collect()
}

fn fail(jobs: &mut [Job], class: PublishClass, failure: &Failure) {
    let error = PublishError::new(class, failure.to_string());
    jobs.iter_mut().for_each(|job| job.finish(Err(error.clone())));
}
