//! Shares the application's transactions among its subscribers, and matches answers to deliveries.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, Instant};

use sendoff::publisher::PublishClass;
use sendoff::{Message, PublishError, Wake};
use tokio::sync::{oneshot, watch};

use super::hints;
use super::protocol::{self, Answer, Delivered, Incoming, Outcome, Outgoing, Start, Subscription};

/// How long after its timeout a delivery may go unanswered.
const GRACE: Duration = Duration::from_secs(30);
/// A batch ends with the message that brings it to this size.
const BATCH_BYTES: usize = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Running,
    /// No delivery starts, and running ones may finish.
    Stopping,
    /// The application asked to stop, and answers no more.
    Closed,
    /// The application ended or froze without asking.
    Crashed,
}

#[derive(Debug)]
pub(crate) struct Dispatcher {
    state: Mutex<State>,
    phase: watch::Sender<Phase>,
    concurrency: usize,
    /// Holds at most `concurrency` deliveries.
    output: mpsc::Sender<Vec<u8>>,
}

#[derive(Debug)]
struct State {
    queues: Vec<Queue>,
    running: HashMap<u64, Delivery>,
    last_id: u64,
}

/// One subscriber's messages. The relay limits how many there are.
#[derive(Debug)]
struct Queue {
    subscription: Subscription,
    jobs: VecDeque<Job>,
    running: usize,
    last_id: u64,
}

#[derive(Debug)]
struct Job {
    message: Message,
    /// Its batch failed, so it gets a transaction of its own.
    is_single: bool,
    reply: oneshot::Sender<Result<(), PublishError>>,
}

#[derive(Debug)]
struct Delivery {
    queue: usize,
    jobs: Vec<Job>,
    overdue_at: Instant,
}

/// Returns a message to the outbox without counting an attempt or keeping its lane.
fn interrupted() -> PublishError {
    PublishError::new(PublishClass::Postponed { wait: Duration::ZERO }, "the worker stopped")
}

impl Dispatcher {
    /// Takes over standard input and output. Both have threads, because their calls block.
    pub(crate) fn start(start: &Start, wake: Wake) -> Arc<Self> {
        let queue = |subscription: &Subscription| Queue {
            subscription: subscription.clone(),
            jobs: VecDeque::new(),
            running: 0,
            last_id: 0,
        };
        let queues = start.subscribers.iter().map(queue).collect();
        let (output, lines) = mpsc::channel::<Vec<u8>>();
        let dispatcher = Arc::new(Self {
            state: Mutex::new(State { queues, running: HashMap::new(), last_id: 0 }),
            phase: watch::Sender::new(Phase::Running),
            concurrency: start.concurrency,
            output,
        });
        std::thread::spawn(move || lines.iter().try_for_each(|line| protocol::write(&line)));
        let reader = Arc::clone(&dispatcher);
        std::thread::spawn(move || reader.read(&hints::spawn(wake)));
        dispatcher
    }

    fn read(&self, hints: &mpsc::SyncSender<()>) {
        loop {
            match protocol::read() {
                Ok(Some(Incoming::Result(answer))) => self.answered(&answer),
                // One waiting hint is enough.
                Ok(Some(Incoming::Sent)) => hints.try_send(()).unwrap_or_default(),
                Ok(Some(Incoming::Stop)) => self.stop(),
                Ok(Some(Incoming::Start(_) | Incoming::Unknown)) => {}
                Ok(None) => return self.close(),
                Err(error) => {
                    tracing::error!(event = "worker_lost", %error, "the application broke the protocol");
                    return self.close();
                }
            }
        }
    }

    pub(crate) fn ready(&self) {
        // The reader notices an application that is gone.
        let _ = self.output.send(Outgoing::Ready.line());
    }

    pub(crate) fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    pub(crate) async fn reaches(&self, is_reached: impl Fn(Phase) -> bool) {
        // This cannot fail while `self` holds the sender.
        let _ = self.phase.subscribe().wait_for(|phase| is_reached(*phase)).await;
    }

    /// Waits until the application has answered for the message.
    pub(super) async fn deliver(&self, queue: usize, message: Message) -> Result<(), PublishError> {
        let (reply, answer) = oneshot::channel();
        {
            let mut state = self.state();
            state.queues[queue].jobs.push_back(Job { message, is_single: false, reply });
            self.dispatch(&mut state);
        }
        answer.await.unwrap_or_else(|_| Err(interrupted()))
    }

    pub(crate) fn stop(&self) {
        let mut state = self.state();
        if self.phase() == Phase::Running {
            self.phase.send_replace(Phase::Stopping);
        }
        self.dispatch(&mut state);
    }

    /// Stops waiting for the application.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        self.phase.send_modify(|phase| match phase {
            Phase::Running => *phase = Phase::Crashed,
            Phase::Stopping => *phase = Phase::Closed,
            Phase::Closed | Phase::Crashed => {}
        });
        state.running.clear();
        self.dispatch(&mut state);
    }

    pub(crate) fn is_frozen(&self) -> bool {
        let now = Instant::now();
        self.state().running.values().any(|delivery| now > delivery.overdue_at)
    }

    fn answered(&self, answer: &Answer) {
        let mut state = self.state();
        let Some(Delivery { queue, jobs, .. }) = state.running.remove(&answer.id) else { return };
        let queue = &mut state.queues[queue];
        queue.running -= 1;
        let splits =
            jobs.len() > 1 && !matches!(answer.outcome, Outcome::Applied | Outcome::Unavailable);
        for job in jobs.into_iter().rev() {
            if splits {
                queue.jobs.push_front(Job { is_single: true, ..job });
            } else {
                // The relay may have cancelled the publish.
                let _ = job.reply.send(answer.result());
            }
        }
        self.dispatch(&mut state);
    }

    fn dispatch(&self, state: &mut State) {
        if self.phase() != Phase::Running {
            return state.queues.iter_mut().for_each(|queue| queue.jobs.clear());
        }
        while let Some(index) = state.next(self.concurrency) {
            let queue = &mut state.queues[index];
            let jobs = queue.take();
            if jobs.is_empty() {
                continue;
            }
            state.last_id += 1;
            let (id, subscriber) = (state.last_id, &queue.subscription.name);
            let messages = jobs.iter().map(|job| Delivered::of(&job.message)).collect();
            let _ = self.output.send(Outgoing::Deliver { id, subscriber, messages }.line());
            (queue.running, queue.last_id) = (queue.running + 1, id);
            let timeout = Duration::from_millis(queue.subscription.timeout_ms);
            let overdue_at = Instant::now() + timeout + GRACE;
            state.running.insert(id, Delivery { queue: index, jobs, overdue_at });
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// The waiting subscriber with the fewest transactions. The last ones are kept for subscribers
    /// that have none, so that a slow subscriber cannot take them all.
    fn next(&self, concurrency: usize) -> Option<usize> {
        let free = concurrency - self.running.len();
        let waiting = self.queues.iter().enumerate().filter(|(_, queue)| !queue.jobs.is_empty());
        let (index, queue) = waiting.min_by_key(|(_, queue)| (queue.running, queue.last_id))?;
        let idle = self.queues.iter().filter(|queue| queue.running == 0).count();
        let reserved = if queue.running == 0 { 0 } else { idle.min(concurrency.div_ceil(4)) };
        (free > reserved).then_some(index)
    }
}

impl Queue {
    fn take(&mut self) -> Vec<Job> {
        let (mut jobs, mut bytes) = (Vec::new(), 0);
        while jobs.len() < self.subscription.batch_max() && bytes < BATCH_BYTES {
            let Some(job) = self.jobs.pop_front() else { break };
            if job.reply.is_closed() {
                continue;
            }
            // Single jobs are ahead of all others.
            bytes += if job.is_single { BATCH_BYTES } else { job.message.size_bytes() };
            jobs.push(job);
        }
        jobs
    }
}
