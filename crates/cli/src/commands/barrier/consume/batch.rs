//! Commits concurrent acknowledgements together, in one transaction per barrier.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use sendoff_core::barrier::{AckBatch, BarrierAdmin, MemberAnswer};
use sendoff_core::{Error, ErrorKind, Result};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::OPERATION;
use super::request::Request;

/// How long a batch that is not full waits for more.
const LINGER: Duration = Duration::from_millis(10);
const CONCURRENT_BARRIERS: usize = 4;

type Reply = oneshot::Sender<Result<MemberAnswer>>;

/// Its task ends when it is dropped.
#[derive(Debug)]
pub(super) struct Batcher {
    queue: mpsc::Sender<(Request, Reply)>,
    writer: Arc<Writer>,
}

impl Batcher {
    pub(super) fn start(admin: Arc<dyn BarrierAdmin>, channel: &str, batch_max: usize) -> Self {
        let (queue, requests) = mpsc::channel(batch_max);
        let writer = Arc::new(Writer {
            admin,
            channel: channel.to_owned(),
            transactions: AtomicU64::new(0),
        });
        tokio::spawn(Arc::clone(&writer).run(requests, batch_max));
        Self { queue, writer }
    }

    /// Returns after the commit.
    pub(super) async fn apply(&self, request: Request) -> Result<MemberAnswer> {
        let (reply, answer) = oneshot::channel();
        // A failed send drops `reply`, which is reported below.
        drop(self.queue.send((request, reply)).await);
        answer
            .await
            .map_err(|error| Error::new(ErrorKind::Unexpected, OPERATION).caused_by(error))?
    }

    pub(super) fn transactions(&self) -> u64 {
        self.writer.transactions.load(Ordering::Relaxed)
    }
}

#[derive(Debug)]
struct Writer {
    admin: Arc<dyn BarrierAdmin>,
    channel: String,
    transactions: AtomicU64,
}

impl Writer {
    async fn run(self: Arc<Self>, mut queue: mpsc::Receiver<(Request, Reply)>, batch_max: usize) {
        while let Some(first) = queue.recv().await {
            if queue.len() + 1 < batch_max {
                tokio::time::sleep(LINGER).await;
            }
            let waiting =
                std::iter::once(first).chain(std::iter::from_fn(|| queue.try_recv().ok()));
            let mut batches = BTreeMap::new();
            for (Request { barrier, epoch, ack }, reply) in waiting.take(batch_max) {
                let (batch, replies) =
                    batches.entry((barrier.clone(), epoch)).or_insert_with(|| {
                        let batch = AckBatch::new(barrier, Vec::new()).by(&self.channel);
                        (AckBatch { epoch, ..batch }, Vec::new())
                    });
                batch.acks.push(ack);
                replies.push(reply);
            }
            let mut commits = JoinSet::new();
            for (batch, replies) in batches.into_values() {
                if commits.len() == CONCURRENT_BARRIERS {
                    commits.join_next().await;
                }
                commits.spawn(Arc::clone(&self).commit(batch, replies));
            }
            while commits.join_next().await.is_some() {}
        }
    }

    async fn commit(self: Arc<Self>, batch: AckBatch, replies: Vec<Reply>) {
        let answers =
            match self.admin.ack_members(&batch).await {
                Ok(Ok(acked)) => acked.answers,
                Ok(Err(refusal)) => vec![MemberAnswer::Refused(refusal); replies.len()],
                Err(error) => {
                    for reply in replies {
                        drop(reply.send(Err(
                            Error::new(error.kind(), OPERATION).detail(error.to_string()),
                        )));
                    }
                    return;
                }
            };
        self.transactions.fetch_add(1, Ordering::Relaxed);
        for (reply, answer) in replies.into_iter().zip(answers) {
            drop(reply.send(Ok(answer)));
        }
    }
}
