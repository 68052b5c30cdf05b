//! A relay's publisher for one model broker.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use sendoff_core::publisher::{
    Answers, PublishBatch, PublishClass, PublisherLimits, RunLimits, RunResult,
};
use sendoff_core::{Message, PublishError, Publisher};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::broker::{BrokerModel, request};
use crate::process::Process;
use crate::reach::Mechanism;
use crate::trace::note;
use crate::world::millis;

#[derive(Debug)]
pub(crate) struct Client {
    process: Arc<Process>,
    target: usize,
    model: BrokerModel,
    /// Batched publishes. They end with the connection.
    batched: Mutex<JoinSet<()>>,
}

impl Client {
    pub(crate) fn new(process: &Arc<Process>, target: usize) -> Arc<Self> {
        let model = process.world.brokers[target].model;
        Arc::new(Self { process: Arc::clone(process), target, model, batched: Mutex::default() })
    }
}

fn id_of(message: &Message) -> usize {
    message.id().parse().unwrap()
}

/// The relay has been waiting for the result `since` then.
async fn write(process: &Process, target: usize, ids: Vec<usize>, since: Instant) -> RunResult {
    let Process { world, number, .. } = process;
    note!("r{number} publishes {ids:?}");
    ids.iter().for_each(|id| world.ledger().publishing(*number, *id));
    Mechanism::OrderedRun.count_if(ids.len() > 1);
    let tenures: Vec<_> = ids.iter().map(|id| world.ledger().tenure(*id)).collect();
    let timeout = since + world.setup.publish_timeout();
    let until = process.leased_until.lock().unwrap().map(|until| until.min(timeout));
    let deadline = until.unwrap_or(timeout);
    let mut waiting = Waiting { process, ids: ids.clone(), until };
    let result = request(world, target, ids.clone()).await;
    waiting.until = None;
    process.awake().await;
    // A relay may have given up on a later answer.
    if Instant::now() + millis(2) < deadline {
        world.ledger().answered(&ids, &tenures, &result);
    }
    result
}

/// Messages whose request a relay is still waiting for.
struct Waiting<'a> {
    process: &'a Process,
    ids: Vec<usize>,
    /// When a lane relay may give up, unless the answer has come.
    until: Option<Instant>,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Process { world, number, cut_off_at, .. } = self.process;
        let (mut ledger, now) = (world.ledger(), Instant::now());
        if self.until.is_some_and(|until| now + millis(2) < until)
            && *cut_off_at.lock().unwrap() != Some(now)
        {
            ledger
                .violations
                .push(format!("duplicate: r{number} gave up on m{} early", self.ids[0]));
        }
        for id in &self.ids {
            let senders = &mut ledger.messages[*id].senders;
            let place = senders.iter().position(|relay| relay == number).unwrap();
            senders.remove(place);
        }
    }
}

/// A batched message that has no result yet. Dropping it reports a closed connection.
struct Ticket(u64, Option<Arc<dyn Answers>>);

impl Drop for Ticket {
    fn drop(&mut self) {
        if let Some(answers) = &self.1 {
            answers.answer(self.0, Err(PublishError::new(PublishClass::Lost, "connection reset")));
        }
    }
}

#[async_trait]
impl Publisher for Client {
    fn address(&self) -> &str {
        ["a:", "b:"][self.target]
    }

    fn limits(&self) -> PublisherLimits {
        PublisherLimits { in_flight_max: self.model.slots, ..PublisherLimits::default() }
    }

    async fn publish(&self, message: &Message) -> Result<(), PublishError> {
        write(&self.process, self.target, vec![id_of(message)], Instant::now())
            .await
            .error
            .map_or(Ok(()), Err)
    }

    fn hand_over(&self, batch: PublishBatch) -> Result<(), PublishBatch> {
        if !self.model.batches {
            return Err(batch);
        }
        let mut batched = self.batched.lock().unwrap();
        while batched.try_join_next().is_some() {}
        let since = Instant::now();
        for (number, message) in batch.messages {
            let (process, target) = (Arc::clone(&self.process), self.target);
            let answers = Arc::clone(&batch.answers);
            let ticket = Ticket(number, Some(Arc::clone(&answers)));
            batched.spawn(async move {
                let mut ticket = ticket;
                // The process can freeze while a message waits in the client's buffer.
                sleep(millis(1)).await;
                process.awake().await;
                if answers.may_leave() {
                    let result = write(&process, target, vec![id_of(&message)], since).await;
                    answers.answer(number, result.error.map_or(Ok(()), Err));
                } else {
                    answers.not_sent(number);
                }
                ticket.1.take();
            });
        }
        Ok(())
    }

    fn run_limits(&self, _: &Message) -> Option<RunLimits> {
        self.model.runs.then(|| RunLimits::new(self.model.slots))
    }

    async fn publish_run(&self, messages: &[Arc<Message>]) -> RunResult {
        write(
            &self.process,
            self.target,
            messages.iter().map(|one| id_of(one)).collect(),
            Instant::now(),
        )
        .await
    }

    async fn reset(&self) {
        self.process.cut_off();
        self.batched.lock().unwrap().abort_all();
    }
}
