//! Group commit: the requests that arrive during one round trip share the next.

use tokio::sync::{mpsc, oneshot};

const REQUESTS_MAX: usize = 1_000;

#[derive(Debug)]
pub(super) struct Batcher<Q, A>(mpsc::Sender<(Q, oneshot::Sender<A>)>);

impl<Q: Send + 'static, A: Send + 'static> Batcher<Q, A> {
    /// `answer` gets one batch at a time, in order of arrival, and returns an answer per request.
    pub(super) fn spawn<F>(answer: impl Fn(Vec<Q>) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Vec<A>> + Send,
    {
        let (sender, mut receiver) = mpsc::channel::<(Q, oneshot::Sender<A>)>(REQUESTS_MAX);
        tokio::spawn(async move {
            let mut batch = Vec::new();
            while receiver.recv_many(&mut batch, REQUESTS_MAX).await > 0 {
                let (requests, replies): (Vec<_>, Vec<_>) = batch.drain(..).unzip();
                let answers = answer(requests);
                for (reply, answer) in replies.into_iter().zip(answers.await) {
                    // The caller may have been cancelled.
                    let _ = reply.send(answer);
                }
            }
        });
        Self(sender)
    }

    /// Returns `None` if the task has ended.
    pub(super) async fn ask(&self, request: Q) -> Option<A> {
        let (reply, answer) = oneshot::channel();
        self.0.send((request, reply)).await.ok()?;
        answer.await.ok()
    }
}
