//! Group commit: writes of several callers share one transaction and one fsync.
//!
//! Each write has its own savepoint, so one that fails or rolls back does not affect the others.
//! Callers get their results only after the commit. If it fails, each write is retried alone and
//! gets its own error.

use rusqlite::Connection;
use sendoff_core::Result;
use tokio::sync::{mpsc, oneshot};

use super::{Job, Session, Worker, WorkerState};
use crate::sqlite::error::Failure;
use crate::sqlite::{schema, sql};

/// The most writes per commit, since other writers wait for the whole group.
const WRITES_MAX: usize = 32;

/// The result of a write that did not fail.
pub(in crate::sqlite) enum Written<T> {
    /// Commit the write.
    Applied(T),
    /// Roll the write back, but still return the value.
    RolledBack(T),
}

/// A write and its reply channel.
pub(super) trait Write: Send {
    /// Runs the write inside a savepoint. Returns whether to keep it.
    fn write(&mut self, tx: &Connection) -> bool;

    /// Replies to the caller after the commit.
    fn answer(self: Box<Self>, state: &WorkerState);

    /// Runs the write in its own transaction, and replies.
    fn alone(self: Box<Self>, state: &mut WorkerState);
}

struct One<T, J> {
    operation: &'static str,
    job: J,
    done: Option<std::result::Result<T, Failure>>,
    reply: oneshot::Sender<Result<T>>,
}

impl<T, J> Write for One<T, J>
where
    T: Send,
    J: Fn(&Connection) -> std::result::Result<Written<T>, Failure> + Send,
{
    fn write(&mut self, tx: &Connection) -> bool {
        if self.reply.is_closed() {
            return false;
        }
        let (done, stays) = match (self.job)(tx) {
            Ok(Written::Applied(done)) => (Ok(done), true),
            Ok(Written::RolledBack(done)) => (Ok(done), false),
            Err(failure) => (Err(failure), false),
        };
        self.done = Some(done);
        stays
    }

    fn answer(self: Box<Self>, state: &WorkerState) {
        let Self { operation, done, reply, .. } = *self;
        if let Some(done) = done {
            let done = done.map_err(|failure| failure.into_error(operation, &state.file.path));
            // The caller may have been cancelled meanwhile.
            let _ = reply.send(done);
        }
    }

    fn alone(self: Box<Self>, state: &mut WorkerState) {
        let Self { operation, job, reply, .. } = *self;
        if !reply.is_closed() {
            let _ = reply.send(state.run(operation, |session| {
                let tx = session.begin()?;
                schema::need(&tx, &session.file.address)?;
                match job(&tx)? {
                    Written::Applied(done) => {
                        tx.commit()?;
                        session.file.committed();
                        Ok(done)
                    }
                    Written::RolledBack(done) => Ok(done),
                }
            }));
        }
    }
}

impl Worker {
    /// Writes and waits for the commit, which may be shared. If a shared one fails, `job` reruns.
    pub(in crate::sqlite) async fn write<T, J>(&self, operation: &'static str, job: J) -> Result<T>
    where
        T: Send + 'static,
        J: Fn(&Connection) -> std::result::Result<Written<T>, Failure> + Send + 'static,
    {
        let (reply, answer) = oneshot::channel();
        let one = One { operation, job, done: None, reply };
        self.ask(operation, Job::Grouped(Box::new(one)), answer).await
    }
}

/// Returns `first` with the writes queued directly behind it, and any other job that was dequeued.
pub(super) fn gather(
    first: Box<dyn Write>,
    queue: &mut mpsc::Receiver<Job>,
) -> (Vec<Box<dyn Write>>, Option<Job>) {
    let mut writes = vec![first];
    while writes.len() < WRITES_MAX {
        match queue.try_recv() {
            Ok(Job::Grouped(write)) => writes.push(write),
            Ok(other) => return (writes, Some(other)),
            Err(_) => break,
        }
    }
    (writes, None)
}

impl WorkerState {
    pub(super) fn write_group(&mut self, mut writes: Vec<Box<dyn Write>>) {
        let shared = writes.len() > 1
            && self.run("committing a batch", |session| run_group(session, &mut writes)).is_ok();
        for write in writes {
            if shared {
                write.answer(self);
            } else {
                write.alone(self);
            }
        }
    }
}

fn run_group(
    session: &Session<'_>,
    writes: &mut [Box<dyn Write>],
) -> std::result::Result<(), Failure> {
    let tx = session.begin()?;
    schema::need(&tx, &session.file.address)?;
    for write in writes {
        tx.prepare_cached(sql::SAVEPOINT)?.execute([])?;
        if !write.write(&tx) {
            // Fails if SQLite has rolled back the whole transaction, as on a full disk.
            tx.prepare_cached(sql::SAVEPOINT_UNDO)?.execute([])?;
        }
        tx.prepare_cached(sql::SAVEPOINT_END)?.execute([])?;
    }
    tx.commit()?;
    session.file.committed();
    Ok(())
}
