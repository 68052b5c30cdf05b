//! Group commit: one thread that writes whatever waits, all at once.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use sendoff_core::publisher::{PublishClass, RunLimits, RunResult};
use sendoff_core::{Message, PublishError};
use tokio::sync::{oneshot, watch};

use crate::file::line::write_line;
use crate::lock::lock;

/// The most bytes in one write, unless a single line has more.
const BATCH_BYTES_MAX: usize = 8 << 20;
/// A message that weighs more is made a line of when its turn has come, so that not every one that waits
/// is there twice.
const LINE_AT_ONCE_MAX: usize = 64 << 10;

/// A run is one sequential write, so an interrupted one leaves a prefix.
pub(crate) const RUN_LIMITS: RunLimits = RunLimits::new(1_000);

/// Where the lines go. It may block.
pub(crate) trait Sink: Send + 'static {
    /// Writes whole lines, as one.
    ///
    /// # Errors
    /// [`PublishClass::Lost`] where it is unknown whether they are there; any other class means
    /// that none of them is.
    fn commit(&mut self, lines: &[u8]) -> Result<(), PublishError>;
}

/// Hands lines to the thread and waits for their fate.
#[derive(Debug)]
pub(crate) struct Writer {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// Closed when the thread has ended and the sink is gone.
    gone: watch::Receiver<()>,
}

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    news: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Job>,
    closed: bool,
}

/// What one job writes.
#[derive(Debug)]
pub(crate) enum Line {
    Written(Vec<u8>),
    /// Encoded by the thread: a large message, or an ordered run.
    Deferred(Vec<Arc<Message>>),
}

impl Line {
    /// A message's line; see [`write_line`] for its error.
    pub(crate) fn of(message: &Message) -> Result<Self, PublishError> {
        if message.size_bytes() > LINE_AT_ONCE_MAX {
            return Ok(Self::Deferred(vec![Arc::new(message.clone())]));
        }
        let mut line = Vec::with_capacity(256 + message.size_bytes() * 9 / 8);
        write_line(message, &mut line).map_err(unwritable)?;
        Ok(Self::Written(line))
    }

    fn len(&self) -> usize {
        match self {
            Self::Written(line) => line.len(),
            Self::Deferred(messages) => messages.iter().map(|message| message.size_bytes()).sum(),
        }
    }

    /// Appends it to `lines`; where it cannot be, nothing is.
    fn append_to(&self, lines: &mut Vec<u8>) -> Result<(), PublishError> {
        match self {
            Self::Written(line) => lines.extend_from_slice(line),
            Self::Deferred(messages) => {
                let before = lines.len();
                messages.iter().try_for_each(|message| write_line(message, lines)).map_err(
                    |error| {
                        lines.truncate(before);
                        unwritable(error)
                    },
                )?;
            }
        }
        Ok(())
    }
}

fn unwritable(_: serde_json::Error) -> PublishError {
    PublishError::permanent("the message cannot be written as JSON")
}

#[derive(Debug)]
struct Job {
    line: Line,
    answer: oneshot::Sender<Result<(), PublishError>>,
}

impl Writer {
    /// Starts the thread.
    ///
    /// # Errors
    /// Those of the system when it gives no thread.
    pub(crate) fn start(sink: impl Sink) -> std::io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let (alive, gone) = watch::channel(());
        let worker = Arc::clone(&shared);
        let thread =
            std::thread::Builder::new().name("sendoff-lines".to_owned()).spawn(move || {
                work(&worker, sink);
                drop(alive);
            })?;
        Ok(Self { shared, thread: Mutex::new(Some(thread)), gone })
    }

    /// Writes a line together with whatever else waits.
    ///
    /// Dropping the future before the thread has come to the line takes the line back.
    ///
    /// # Errors
    /// Those of [`Sink::commit`]; [`PublishClass::Unreachable`] when the writer is closed.
    pub(crate) async fn write(&self, line: Line) -> Result<(), PublishError> {
        let (answer, answered) = oneshot::channel();
        {
            let mut queue = self.shared.queue();
            if queue.closed {
                return Err(PublishError::unreachable("the publisher is closed"));
            }
            queue.waiting.push_back(Job { line, answer });
        }
        self.shared.news.notify_one();
        answered.await.unwrap_or_else(|_| {
            Err(PublishError::new(
                PublishClass::Lost,
                "the writer stopped before confirming the write",
            ))
        })
    }

    /// Writes an ordered run in one commit.
    pub(crate) async fn write_run(&self, messages: &[Arc<Message>]) -> RunResult {
        match self.write(Line::Deferred(messages.to_vec())).await {
            Ok(()) => RunResult::confirmed(messages.len()),
            // One message cannot be encoded; single publishes will find it.
            Err(error) if error.quarantine_reason().is_some() => RunResult::declined(),
            Err(error) => RunResult::failed(0, error),
        }
    }

    /// Takes back every line that the thread has not come to.
    pub(crate) fn discard_waiting(&self) {
        let waiting = std::mem::take(&mut self.shared.queue().waiting);
        for job in waiting {
            let error = PublishError::unreachable("cancelled before it was written");
            // A caller that has gone needs no answer.
            let _ = job.answer.send(Err(error));
        }
    }

    /// Writes what waits, takes nothing more, and returns when the sink is gone.
    pub(crate) async fn close(&self) {
        self.shut();
        let mut gone = self.gone.clone();
        while gone.changed().await.is_ok() {}
    }

    /// As [`Writer::close`], blocking; what waits has nobody left who waits for it.
    pub(crate) fn join(&self) {
        self.shut();
        let thread = lock(&self.thread).take();
        if let Some(thread) = thread {
            // A panic of the thread has been told to its callers already.
            let _ = thread.join();
        }
    }

    fn shut(&self) {
        self.shared.queue().closed = true;
        self.shared.news.notify_one();
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shut();
    }
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        lock(&self.queue)
    }

    /// Waits for jobs; `None` once the writer is closed and nothing waits.
    fn next_batch(&self) -> Option<Vec<Job>> {
        let mut queue = self.queue();
        while queue.waiting.is_empty() {
            if queue.closed {
                return None;
            }
            queue = self.news.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(job) = queue.waiting.pop_front() {
            // Its caller has given up: the line must not be written later.
            if job.answer.is_closed() {
                continue;
            }
            if bytes > 0 && bytes + job.line.len() > BATCH_BYTES_MAX {
                queue.waiting.push_front(job);
                break;
            }
            bytes += job.line.len();
            batch.push(job);
        }
        Some(batch)
    }
}

fn work(shared: &Shared, mut sink: impl Sink) {
    let mut lines = Vec::new();
    while let Some(batch) = shared.next_batch() {
        if batch.is_empty() {
            continue;
        }
        lines.clear();
        let mut written = Vec::with_capacity(batch.len());
        for Job { line, answer } in batch {
            match line.append_to(&mut lines) {
                Ok(()) => written.push(answer),
                // A caller that gave up meanwhile does not hear how it ended; nor below.
                Err(error) => drop(answer.send(Err(error))),
            }
        }
        if written.is_empty() {
            continue;
        }
        let outcome = sink.commit(&lines);
        for answer in written {
            let _ = answer.send(outcome.clone());
        }
        // What one large message needed is not kept for the small ones.
        lines.shrink_to(BATCH_BYTES_MAX);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use futures_util::FutureExt;
    use sendoff_core::PublishError;
    use sendoff_core::publisher::PublishClass;

    use super::{Line, Sink, Writer};

    fn line(text: &str) -> Line {
        Line::Written(format!("{text}\n").into_bytes())
    }

    /// A sink that tells what it is given and then waits for its fate.
    struct Gated {
        given: mpsc::Sender<String>,
        fate: mpsc::Receiver<Result<(), PublishError>>,
    }

    impl Sink for Gated {
        fn commit(&mut self, lines: &[u8]) -> Result<(), PublishError> {
            self.given.send(String::from_utf8(lines.to_vec()).unwrap()).unwrap();
            self.fate.recv().unwrap()
        }
    }

    struct Gate {
        given: mpsc::Receiver<String>,
        fate: mpsc::Sender<Result<(), PublishError>>,
    }

    impl Gate {
        fn given(&self) -> String {
            self.given.recv_timeout(Duration::from_secs(10)).unwrap()
        }
    }

    fn gated() -> (Writer, Gate) {
        let (given, told) = mpsc::channel();
        let (fate, fates) = mpsc::channel();
        let writer = Writer::start(Gated { given, fate: fates }).unwrap();
        (writer, Gate { given: told, fate })
    }

    #[tokio::test]
    async fn what_waits_during_a_commit_shares_the_next_one() {
        let (writer, gate) = gated();
        let mut first = Box::pin(writer.write(line("1")));
        assert!((&mut first).now_or_never().is_none());
        assert_eq!(gate.given(), "1\n");
        let mut second = Box::pin(writer.write(line("2")));
        let mut third = Box::pin(writer.write(line("3")));
        assert!((&mut second).now_or_never().is_none());
        assert!((&mut third).now_or_never().is_none());
        gate.fate.send(Ok(())).unwrap();
        first.await.unwrap();
        assert_eq!(gate.given(), "2\n3\n");
        let lost = PublishError::new(PublishClass::Lost, "who knows");
        gate.fate.send(Err(lost.clone())).unwrap();
        assert_eq!(second.await, Err(lost.clone()));
        assert_eq!(third.await, Err(lost));
    }

    #[tokio::test]
    async fn a_line_whose_caller_gave_up_is_never_written() {
        let (writer, gate) = gated();
        let mut first = Box::pin(writer.write(line("1")));
        assert!((&mut first).now_or_never().is_none());
        assert_eq!(gate.given(), "1\n");
        // Dropped by `now_or_never` after it was queued, as at a timeout.
        assert!(writer.write(line("2")).now_or_never().is_none());
        let mut third = Box::pin(writer.write(line("3")));
        assert!((&mut third).now_or_never().is_none());
        gate.fate.send(Ok(())).unwrap();
        first.await.unwrap();
        assert_eq!(gate.given(), "3\n");
        gate.fate.send(Ok(())).unwrap();
        third.await.unwrap();
    }

    #[tokio::test]
    async fn what_waits_at_a_reset_is_never_written_and_is_told_so() {
        let (writer, gate) = gated();
        let mut first = Box::pin(writer.write(line("1")));
        assert!((&mut first).now_or_never().is_none());
        assert_eq!(gate.given(), "1\n");
        let mut second = Box::pin(writer.write(line("2")));
        assert!((&mut second).now_or_never().is_none());
        writer.discard_waiting();
        let told = second.now_or_never().expect("an answer at once").unwrap_err();
        assert_eq!(told.class(), PublishClass::Unreachable);
        let mut third = Box::pin(writer.write(line("3")));
        assert!((&mut third).now_or_never().is_none());
        gate.fate.send(Ok(())).unwrap();
        first.await.unwrap();
        assert_eq!(gate.given(), "3\n");
        gate.fate.send(Ok(())).unwrap();
        third.await.unwrap();
    }

    #[tokio::test]
    async fn closing_writes_what_waits_and_takes_nothing_more() {
        let (writer, gate) = gated();
        let mut first = Box::pin(writer.write(line("1")));
        assert!((&mut first).now_or_never().is_none());
        let mut closing = Box::pin(writer.close());
        assert!((&mut closing).now_or_never().is_none());
        let late = writer.write(line("2")).await.unwrap_err();
        assert_eq!(late.class(), PublishClass::Unreachable);
        assert_eq!(gate.given(), "1\n");
        gate.fate.send(Ok(())).unwrap();
        first.await.unwrap();
        closing.await;
    }
}
