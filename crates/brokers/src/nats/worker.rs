//! A connection's thread, which runs the client library on its own runtime.
//!
//! The library keeps unsent data across reconnects and offers no way to drop it. A publish that
//! timed out must not be sent later, so a connection never reconnects. Dropping its runtime
//! discards the socket and all buffered writes at once.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use async_nats::{Client, ConnectOptions, Event, ServerError, Subject, Subscriber};
use bytes::Bytes;
use futures_util::StreamExt;
use sendoff_core::publisher::{PublishBatch, PublishClass};
use sendoff_core::{Message, PublishError};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::lock::lock;
use crate::nats::NatsOptions;
use crate::nats::address::NatsAddress;
use crate::nats::answer::{self, Answer};
use crate::nats::headers::Packed;
use crate::nats::health::StreamHealth;
use crate::nats::in_flight::{InFlight, Requester};
use crate::nats::interest::Interest;
use crate::nats::refusal::{not_sent, oversize, refusal, unreachable_at};
use crate::nats::runs::Runs;
use crate::nats::servers::{Link, Servers};
use crate::nats::stream;
use crate::nats::subject::Subjects;

/// Capacity of the job queue. Further publishes wait in their callers.
pub(super) const QUEUE: usize = 1_024;
const DRAIN_WAIT: Duration = Duration::from_secs(1);

/// State shared by the connection's tasks.
#[derive(Default)]
pub(super) struct Signals {
    /// The server is shutting down or cannot reach the stream, so another may do better.
    unhealthy: Notify,
    draining: AtomicBool,
    /// The connection has ended.
    over: Notify,
    /// The server's last error, to explain why the connection ended.
    last_error: Mutex<Option<String>>,
}

impl Signals {
    pub(super) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    fn note_refusal(&self, error: &PublishError) {
        if error.class() == PublishClass::Unreachable {
            self.unhealthy.notify_one();
        }
    }
}

pub(super) struct Connected {
    pub(super) signals: Arc<Signals>,
    pub(super) runs: Arc<Runs>,
    /// The server's maximum message size, including headers.
    pub(super) max_payload: usize,
}

/// A publish request for the connection's thread.
#[derive(Debug)]
pub(super) enum Job {
    One {
        subject: String,
        headers: Packed,
        body: Bytes,
        answer: oneshot::Sender<Result<(), PublishError>>,
    },
    Many(PublishBatch),
    Run {
        messages: Vec<Arc<Message>>,
        confirmed: oneshot::Sender<usize>,
    },
}

impl Job {
    /// Fails a job that was not sent.
    fn refuse(self, error: &PublishError) {
        match self {
            Self::One { answer, .. } => Requester::Caller(answer).refuse(error.clone()),
            Self::Run { confirmed, .. } => drop(confirmed.send(0)),
            Self::Many(PublishBatch { messages, answers }) => {
                for (ticket, _) in messages {
                    answers.answer(ticket, Err(error.clone()));
                }
            }
        }
    }
}

/// An encoded message.
struct Outgoing {
    subject: Subject,
    headers: Packed,
    body: Bytes,
}

/// The connection's thread.
pub(super) struct Worker {
    address: Arc<NatsAddress>,
    options: NatsOptions,
    in_flight: Arc<InFlight>,
    servers: Arc<Servers>,
    duplicates: Arc<AtomicU64>,
    health: Arc<StreamHealth>,
    interest: Interest,
    runs: Arc<Runs>,
    signals: Arc<Signals>,
}

impl Worker {
    pub(super) fn new(
        address: Arc<NatsAddress>,
        options: NatsOptions,
        in_flight: Arc<InFlight>,
        servers: Arc<Servers>,
        duplicates: Arc<AtomicU64>,
    ) -> Self {
        let health = Arc::new(StreamHealth::new(Arc::clone(&address), options.clone()));
        let runs = Arc::new(Runs::new(Arc::clone(&address)));
        Self {
            runs,
            interest: Interest::new(Arc::clone(&address)),
            address,
            options,
            in_flight,
            servers,
            duplicates,
            health,
            signals: Arc::default(),
        }
    }

    /// Runs the connection. Returns after the socket and queue are dropped and every pending
    /// publish has failed.
    pub(super) fn run(
        self,
        ready: oneshot::Sender<Result<Connected, PublishError>>,
        stopped: oneshot::Receiver<()>,
        queue: &mut mpsc::Receiver<Job>,
    ) {
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => {
                let error =
                    unreachable_at(&self.address, &format!("cannot start the runtime: {error}"));
                // The caller may have been cancelled.
                let _ = ready.send(Err(error));
                return;
            }
        };
        let mut taken = VecDeque::new();
        let ending = runtime.block_on(self.serve(ready, stopped, queue, &mut taken));
        // The library's tasks, the socket and everything queued are dropped here. Only a name
        // lookup may be on another thread; it is not waited for.
        runtime.shutdown_background();
        // Record the reason first: callers read it when their result channel is dropped.
        self.in_flight.end(&ending);
        queue.close();
        let deadline = Instant::now() + DRAIN_WAIT;
        loop {
            match queue.try_recv() {
                Ok(job) => taken.push_back(job),
                // A sender has reserved a slot, and its job would otherwise get no reply.
                Err(TryRecvError::Empty) if Instant::now() < deadline => {
                    std::thread::sleep(Duration::from_millis(1));
                }
                Err(_) => break,
            }
        }
        for job in taken {
            job.refuse(&not_sent(&ending));
        }
    }

    /// Connects, then publishes and dispatches replies. Returns why the connection ended. Jobs
    /// left in `taken` were not sent.
    async fn serve(
        &self,
        ready: oneshot::Sender<Result<Connected, PublishError>>,
        mut stopped: oneshot::Receiver<()>,
        queue: &mut mpsc::Receiver<Job>,
        taken: &mut VecDeque<Job>,
    ) -> String {
        const DISCARDED: &str = "the connection was discarded";
        let handshake = tokio::select! {
            handshake = self.handshake() => handshake,
            _ = &mut stopped => return DISCARDED.to_owned(),
        };
        let (link, inbox, answers) = match handshake {
            Ok(handshake) => handshake,
            Err(error) => {
                let detail = error.detail().to_owned();
                let _ = ready.send(Err(error));
                return detail;
            }
        };
        let client = link.client.clone();
        let max_payload = client.server_info().max_payload;
        let connected = Connected {
            signals: Arc::clone(&self.signals),
            runs: Arc::clone(&self.runs),
            max_payload,
        };
        if ready.send(Ok(connected)).is_err() {
            return "the connection attempt was cancelled".to_owned();
        }
        tokio::select! {
            () = self.publish(&client, &inbox, queue, taken) => {}
            () = self.dispatch_replies(&client, &inbox, answers) => {}
            () = self.runs.keep_inspecting(&client, self.options.connect_timeout) => {}
            () = self.signals.over.notified() => {}
            () = self.drain_when_unhealthy(), if link.has_peers => {
                return format!("moving to another server of {}", self.address);
            }
            _ = stopped => return DISCARDED.to_owned(),
        }
        self.ending().await
    }

    /// Returns once the server should be left and outstanding replies have had time to arrive.
    async fn drain_when_unhealthy(&self) {
        const STEP: Duration = Duration::from_millis(10);
        const STEPS_MAX: u32 = 100;
        self.signals.unhealthy.notified().await;
        self.signals.draining.store(true, Ordering::Relaxed);
        for _ in 0..STEPS_MAX {
            tokio::time::sleep(STEP).await;
            if self.in_flight.is_idle() && self.runs.is_idle() {
                return;
            }
        }
    }

    /// Passes queued jobs to the client library until the queue closes.
    async fn publish(
        &self,
        client: &Client,
        inbox: &str,
        queue: &mut mpsc::Receiver<Job>,
        taken: &mut VecDeque<Job>,
    ) {
        let max_payload = client.server_info().max_payload;
        let mut subjects = Subjects::default();
        let mut batch = Vec::new();
        while queue.recv_many(&mut batch, QUEUE).await > 0 {
            taken.extend(batch.drain(..));
            self.interest.refresh(client, &self.runs, self.options.connect_timeout).await;

            while let Some(job) = taken.pop_front() {
                match job {
                    // The caller was cancelled, so the message must not be sent.
                    Job::One { answer, .. } if answer.is_closed() => {}
                    Job::One { subject, headers, body, answer } => {
                        let outgoing = Outgoing { subject: subject.into(), headers, body };
                        self.send(client, inbox, outgoing, Requester::Caller(answer)).await;
                    }
                    Job::Run { confirmed, .. } if confirmed.is_closed() => {}
                    // The relay then publishes the messages singly, and learns which must wait.
                    Job::Run { messages, confirmed } if !self.stores_all(&messages) => {
                        let _ = confirmed.send(0);
                    }
                    Job::Run { messages, confirmed } => {
                        self.runs.start(client, &messages, confirmed).await
                    }
                    Job::Many(mut handed) => {
                        // Pop singly, so that only unsent messages remain if the connection ends.
                        handed.messages.reverse();
                        taken.push_front(Job::Many(handed));
                        while let Some(Job::Many(handed)) = taken.front_mut()
                            && let Some((ticket, message)) = handed.messages.pop()
                        {
                            let answers = Arc::clone(&handed.answers);
                            if !answers.may_leave() {
                                answers.not_sent(ticket);
                                continue;
                            }
                            let headers = Packed::of(&message);
                            let bytes = message.body().len() + headers.wire_bytes();
                            if bytes > max_payload {
                                answers.answer(ticket, Err(oversize(bytes, max_payload)));
                                continue;
                            }
                            let subject = subjects.of(self.address.prefix(), message.topic());
                            let body = message.body().clone();
                            let outgoing = Outgoing { subject, headers, body };
                            self.send(client, inbox, outgoing, Requester::Relay(answers, ticket))
                                .await;
                        }
                        taken.pop_front();
                    }
                }
            }
        }
    }

    fn stores_all(&self, messages: &[Arc<Message>]) -> bool {
        let mut subjects = Subjects::default();
        self.interest.is_unconditional()
            || messages.iter().all(|message| {
                self.interest.check(&subjects.of(self.address.prefix(), message.topic())).is_ok()
            })
    }

    async fn send(&self, client: &Client, inbox: &str, outgoing: Outgoing, requester: Requester) {
        let Outgoing { subject, headers, body } = outgoing;
        if let Err(error) = self.interest.check(&subject) {
            self.signals.note_refusal(&error);
            return requester.refuse(error);
        }

        let token = self.in_flight.begin(subject.clone(), requester);
        let reply = Subject::from(format!("{inbox}.{token}"));
        if let Err(error) =
            client.publish_with_reply_and_headers(subject, reply, headers.unpack(), body).await
            && let Some(waiting) = self.in_flight.take(token)
        {
            waiting.requester.refuse(refusal(&error));
        }
    }

    /// Dispatches replies to their publishes until the subscription ends.
    async fn dispatch_replies(&self, client: &Client, inbox: &str, mut answers: Subscriber) {
        let token_at = inbox.len() + 1;
        while let Some(answer) = answers.next().await {
            let token = answer.subject.get(token_at..).and_then(|token| token.parse().ok());
            let Some(waiting) = token.and_then(|token| self.in_flight.take(token)) else {
                continue;
            };
            let status = answer.status.map(|status| status.as_u16());
            match answer::read(status, &answer.payload, &self.address, &waiting.subject) {
                Answer::Stored => waiting.requester.answer(Ok(())),
                Answer::Duplicate => {
                    self.duplicates.fetch_add(1, Ordering::Relaxed);
                    waiting.requester.answer(Ok(()));
                }
                Answer::Refused(error) => {
                    self.signals.note_refusal(&error);
                    waiting.requester.refuse(error);
                }
                Answer::NoResponders => self.explain(client, waiting.subject, waiting.requester),
            }
        }
    }

    /// Fails a publish that had no responders, after asking the server why.
    fn explain(&self, client: &Client, subject: Subject, requester: Requester) {
        self.interest.expire();

        let (health, client) = (Arc::clone(&self.health), client.clone());
        let signals = Arc::clone(&self.signals);
        let mut guard = NotSentGuard(Some(requester));
        // At most one task per publish in flight, each bounded by the request's timeout.
        tokio::spawn(async move {
            let error = health.explain(&client, &subject).await;
            signals.note_refusal(&error);
            guard.refuse(error);
        });
    }

    async fn handshake(&self) -> Result<(Link, String, Subscriber), PublishError> {
        let link = self.servers.connect(|| self.connect_options()).await;
        let link = link.map_err(|why| self.unreachable(&why))?;
        let client = &link.client;
        let inbox = client.new_inbox();
        let answers = client
            .subscribe(format!("{inbox}.*"))
            .await
            .map_err(|error| self.unreachable(&error.to_string()))?;
        let info = client.server_info();
        if !info.headers {
            return Err(self.unreachable(
                "the server does not support headers (NATS 2.2 or later is required)",
            ));
        }
        if self.address.create() {
            stream::create(client, &self.address, &self.options)
                .await
                .map_err(|why| self.unreachable(&why))?;
        }
        self.runs.inspect(client, self.options.connect_timeout / 2).await;
        Ok((link, inbox, answers))
    }

    fn connect_options(&self) -> ConnectOptions {
        /// Effectively infinite: the connection is dropped when this delay begins.
        const NEVER: Duration = Duration::from_secs(24 * 60 * 60);
        let signals = Arc::clone(&self.signals);
        let attempts = AtomicUsize::new(0);
        let mut options = ConnectOptions::new()
            .ping_interval(self.options.ping_interval)
            // The library calls this before each connect attempt. The first is the initial
            // connect; the second means that the connection has just ended.
            .reconnect_delay_callback(move |_| {
                if attempts.fetch_add(1, Ordering::Relaxed) == 0 {
                    return Duration::ZERO;
                }
                signals.over.notify_one();
                NEVER
            });
        let signals = Arc::clone(&self.signals);
        let in_flight = Arc::clone(&self.in_flight);
        let runs = Arc::clone(&self.runs);
        options = options.event_callback(move |event| {
            match event {
                Event::ServerError(error) => note(&signals, &in_flight, &runs, &error),
                Event::LameDuckMode => signals.unhealthy.notify_one(),
                _ => {}
            }
            std::future::ready(())
        });
        options
    }

    /// Returns why the connection ended, after letting the library's event task report errors.
    async fn ending(&self) -> String {
        for _ in 0..4 {
            tokio::task::yield_now().await;
        }
        match &*lock(&self.signals.last_error) {
            Some(error) => format!("the connection to {} ended, after: {error}", self.address),
            None => format!("the connection to {} ended", self.address),
        }
    }

    fn unreachable(&self, reason: &str) -> PublishError {
        unreachable_at(&self.address, reason)
    }
}

/// Guards a publish that had no responders while the cause is looked up. If the connection ends
/// first, it still reports the message as not sent, rather than as an unknown outcome.
struct NotSentGuard(Option<Requester>);

impl NotSentGuard {
    fn refuse(&mut self, error: PublishError) {
        if let Some(requester) = self.0.take() {
            requester.refuse(error);
        }
    }
}

impl Drop for NotSentGuard {
    fn drop(&mut self) {
        self.refuse(not_sent("no stream responded, and the connection ended"));
    }
}

/// Records a server error. A publish permission violation instead fails the pending publishes to
/// that subject, which get no other reply.
fn note(signals: &Signals, in_flight: &InFlight, runs: &Runs, error: &ServerError) {
    let text = match error {
        ServerError::Other(text) => text.clone(),
        other => other.to_string(),
    };
    runs.note_server_error(text.clone());
    if let Some(subject) =
        text.split_once("for Publish to \"").and_then(|(_, rest)| rest.strip_suffix('"'))
    {
        in_flight.refuse(
            subject,
            &PublishError::failed(format!(
                "the user may not publish to {subject}: grant it the permission"
            )),
        );
        return;
    }
    *lock(&signals.last_error) = Some(text);
}
