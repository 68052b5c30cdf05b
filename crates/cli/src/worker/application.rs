//! The parent process: writes deliveries to it, and matches its answers to them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::inbox::ConsumerName;
use sendoff_core::worker::{Delivery, Handler, Outcome, Subscriber};
use sendoff_core::{Error, PublishError, Result};
use tokio::sync::{Semaphore, watch};

use super::input::{self, Incoming};
use super::output::Output;
use super::protocol::{Delivered, Outgoing, Start, Subscription};
use super::question::Question;
use super::schedule::TestTick;
use super::unanswered::Unanswered;
use crate::log;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Running,
    /// No delivery starts, and running ones may finish.
    Stopping,
    /// The application asked to stop or broke the protocol, and answers no more.
    Closed,
    /// The application ended or froze without asking.
    Crashed,
}

#[derive(Debug)]
pub(crate) struct Application {
    pub(crate) start: Start,
    phase: watch::Sender<Phase>,
    unanswered: Unanswered,
    last_id: AtomicU64,
    /// The `drain` lines that have no answer yet, and a permit for each.
    drains: Mutex<VecDeque<Option<TestTick>>>,
    drain_permits: Semaphore,
    /// How the application broke the protocol.
    violation: Mutex<Option<Error>>,
    pub(super) output: Output,
    pub(super) probe: Question,
    pub(super) credentials: Question,
}

impl Application {
    /// Takes over standard input and output. Both have threads, because their calls block.
    pub(crate) fn start(start: Start, hints: mpsc::SyncSender<()>) -> Arc<Self> {
        let phase = watch::Sender::new(Phase::Running);
        let application = Arc::new(Self {
            start,
            phase,
            unanswered: Unanswered::default(),
            last_id: 0.into(),
            drains: Mutex::default(),
            drain_permits: Semaphore::new(0),
            violation: Mutex::default(),
            output: Output::start(),
            probe: Question::default(),
            credentials: Question::default(),
        });
        let reader = Arc::clone(&application);
        std::thread::spawn(move || reader.read(&hints));
        application
    }

    pub(crate) fn subscriber(self: &Arc<Self>, of: &Subscription) -> Result<Subscriber> {
        let pipe = |batch_max, holds_transaction| -> Arc<dyn Handler> {
            Arc::new(Pipe {
                application: Arc::clone(self),
                subscriber: of.name.clone(),
                batch_max,
                holds_transaction,
            })
        };
        let handler = pipe(of.batch_max.unwrap_or(1), of.transaction.unwrap_or(true));

        let mut subscriber = match &of.schedule {
            None => Subscriber::with_handler(&of.name, &of.topics, handler)?,
            Some(times) if of.topics.is_empty() => {
                Subscriber::scheduled_with_handler(&of.name, times.parse(&of.name)?, handler)?
            }
            Some(_) => {
                return Err(Error::invalid(
                    "checking a subscriber",
                    format!("{:?} has both topics and a schedule", of.name),
                ));
            }
        };

        if of.give_up == Some(true) {
            subscriber = subscriber.on_give_up_with_handler(pipe(1, true));
        }
        Ok(of.configure(subscriber))
    }

    fn read(&self, hints: &mpsc::SyncSender<()>) {
        loop {
            match input::read() {
                Ok(Some(Incoming::Result(answer))) => self.unanswered.answer(answer),
                Ok(Some(Incoming::Overdue { id })) => self.unanswered.mark_overdue(id),
                Ok(Some(Incoming::Turn { id, is_wanted })) => {
                    self.unanswered.ask_for_turn(id, is_wanted);
                }
                Ok(Some(Incoming::Probe { value })) => self.probe.answer(value),
                Ok(Some(Incoming::Credentials { url })) => self.credentials.answer(url),
                // One waiting hint is enough.
                Ok(Some(Incoming::Sent)) => hints.try_send(()).unwrap_or_default(),
                Ok(Some(Incoming::Drain { tick })) => {
                    self.drains.lock().unwrap_or_else(PoisonError::into_inner).push_back(tick);
                    self.drain_permits.add_permits(1);
                }
                Ok(Some(Incoming::Stop)) => self.stop(),
                Ok(Some(Incoming::Unknown)) => {}
                Ok(None) => return self.close(),
                Err(error) => {
                    tracing::error!(event = "worker_lost", %error, "the application broke the protocol");
                    *self.violation.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
                    // The fault is the client's, so no message counts a crash.
                    self.stop();
                    return self.close();
                }
            }
        }
    }

    /// Sends the log to the application, for as long as the application reads it.
    pub(crate) fn forward_log(self: &Arc<Self>) {
        let application = Arc::clone(self);
        log::redirect(move |mut record| {
            // The client has logged a handler's failure already, with the exception.
            if record.fields.contains_key("subscriber")
                && record.fields.get("event").is_some_and(|event| event == "publish_failed")
            {
                record.level = "debug";
            }
            *application.phase.borrow() < Phase::Closed
                && application.output.offer(&Outgoing::Log(record))
        });
    }

    /// Gives the last lines a moment to be written before the process exits.
    pub(crate) async fn flush(&self) {
        self.output.flush().await;
    }

    pub(crate) fn ready(&self) {
        self.output.write(&Outgoing::Ready);
    }

    /// Fails if the application has broken the protocol.
    pub(crate) fn check(&self) -> Result<()> {
        self.violation.lock().unwrap_or_else(PoisonError::into_inner).take().map_or(Ok(()), Err)
    }

    /// Waits for a `drain` line, and returns its tick.
    pub(super) async fn next_drain(&self) -> Option<TestTick> {
        self.drain_permits.acquire().await.ok()?.forget();
        self.drains.lock().unwrap_or_else(PoisonError::into_inner).pop_front()?
    }

    /// How many deliveries the application has been given.
    pub(super) fn deliveries(&self) -> u64 {
        self.last_id.load(Ordering::Relaxed)
    }

    /// `abort` signals a whole assignment, so it is sent only once all its messages are aborted.
    async fn forward_aborts(&self, id: u64, deliveries: &[Delivery]) {
        let forward_each = deliveries.iter().map(async |delivery| {
            delivery.aborted().await;
            if !deliveries.iter().all(Delivery::is_aborted) {
                self.output.write(&Outgoing::AbortMessage { id, seq: delivery.claim.seq });
            }
        });

        futures_util::future::join_all(forward_each).await;
        self.output.write(&Outgoing::Abort { id });
    }

    /// Gives a call's transaction a write turn each time that the application asks for one.
    async fn grant_turns(&self, id: u64, delivery: &Delivery) {
        let Some(mut wants_turn) = self.unanswered.wants_turn(id) else { return };

        while let Some(waiting) = delivery.write_turn()
            && wants_turn.wait_for(|is_wanted| *is_wanted).await.is_ok()
        {
            let _turn = waiting.await;
            self.output.write(&Outgoing::Turn { id });

            // The answer ends the turn too.
            if wants_turn.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits for this phase or a later one.
    pub(crate) async fn reaches(&self, phase: Phase) -> Phase {
        self.phase.subscribe().wait_for(|now| *now >= phase).await.map_or(phase, |now| *now)
    }

    pub(crate) fn stop(&self) {
        self.phase.send_modify(|phase| *phase = Phase::Stopping.max(*phase));
    }

    /// Stops waiting for answers.
    pub(crate) fn close(&self) {
        self.phase.send_modify(|phase| match phase {
            Phase::Running => *phase = Phase::Crashed,
            Phase::Stopping => *phase = Phase::Closed,
            Phase::Closed | Phase::Crashed => {}
        });
    }
}

#[derive(Debug)]
struct Pipe {
    application: Arc<Application>,
    subscriber: String,
    batch_max: usize,
    holds_transaction: bool,
}

#[async_trait]
impl Handler for Pipe {
    fn batch_max(&self) -> usize {
        self.batch_max
    }

    fn holds_transaction(&self) -> bool {
        self.holds_transaction
    }

    fn takes_write_turns(&self) -> bool {
        true
    }

    async fn handle(
        &self,
        consumer: &ConsumerName,
        deliveries: Vec<Delivery>,
        timeout: Duration,
    ) -> Outcome {
        let application = &self.application;
        if *application.phase.borrow() != Phase::Running {
            return Outcome::Cancelled;
        }
        if application.unanswered.is_silent() {
            let error = "the application does not answer; a handler may be blocking its event loop";
            return Outcome::Stuck(PublishError::unreachable(error));
        }
        let id = application.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let answer = application.unanswered.add(id, timeout);
        let messages = deliveries.iter().map(Delivered::of).collect();
        application.output.write(&Outgoing::Deliver {
            id,
            subscriber: &self.subscriber,
            consumer: consumer.as_str(),
            messages,
            exclusive: deliveries.iter().any(Delivery::is_tick),
            takes_turns: deliveries.iter().any(|delivery| delivery.write_turn().is_some()),
        });
        // The answer is still awaited after a signal.
        let serve_handler = async {
            if let Some(first) = deliveries.first() {
                tokio::join!(
                    application.forward_aborts(id, &deliveries),
                    application.grant_turns(id, first)
                );
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            never = serve_handler => never,
            Ok(answer) = answer => {
                answer.set_result(&deliveries);
                answer.outcome(&application.start, &deliveries)
            }
            phase = application.reaches(Phase::Closed) => {
                // The application outlived an overdue handler's timeout, so that handler is not suspected of the crash.
                let may_be_cause = phase == Phase::Crashed && !application.unanswered.is_overdue(id);
                if may_be_cause { Outcome::Crashed } else { Outcome::Cancelled }
            }
            () = application.unanswered.freezes(id) => {
                application.close();
                tracing::error!(event = "worker_lost", "the application no longer answers; giving up its deliveries");
                Outcome::Crashed
            }
        }
    }
}
