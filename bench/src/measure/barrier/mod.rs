//! `barrier`: the cost of single and batched acknowledgements, against bare updates of the same
//! rows and a shared counter; and a batch of messages, against two Redis-based job queues.
//!
//! Every run checks that the barrier completes, with one continuation, at its last member and not
//! before.

mod acks;
mod batches;
mod continuation;
mod members;
mod queues;

use serde_json::Map;

use crate::contenders::Contender;
use crate::environment::Environment;
use crate::failure::Result;
use crate::measure::{Answer, Budget};

/// Runs the benchmark.
///
/// # Errors
/// The first failure, or a barrier in the wrong state.
pub(crate) async fn measure(env: &Environment, budget: &Budget) -> Result<Answer> {
    Contender::Lanes.create(env).await?;
    let mut text = Vec::new();
    let mut json = Map::new();
    for answer in [
        acks::measure(env, budget).await?,
        batches::measure(env, budget).await?,
        continuation::measure(env, budget).await?,
        queues::measure(budget).await?,
    ] {
        text.push(answer.text);
        json.extend(answer.json);
    }
    Ok(Answer { text: text.join("\n\n"), json })
}
