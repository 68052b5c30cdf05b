//! The lane relay: one event loop, `engine`, that passes events between six stages.
//!
//! 1. `lease` acquires a fair share of the lanes, if `admission` allows it.
//! 2. `fetch` reads their due rows without locks.
//! 3. `order` buffers the rows and releases one message or ordered run per key at a time.
//! 4. `publish` sends them to their targets.
//! 5. `classify` turns each result into a success, retry or quarantine.
//! 6. `settle` writes the results in batches.
//!
//! If the outbox has subscribers, `fan_out` makes the deliveries of each read before the next one.
//!
//! A stage keeps its own state, and borrows what it needs of three `tables`: the rows (`order`), the
//! owned lanes (`watermark`) and the targets' health (`sink`). `control` has the jobs that run
//! beside the stages.
//!
//! A row that is not being published waits for one of these reasons:
//!
//! | Word | Where | It waits for |
//! | --- | --- | --- |
//! | queued | window | its turn |
//! | retrying | store | its backoff; it is *postponed* if that used no attempt |
//! | parked | store | the end of a pause, room at its target, or an operator |
//! | held | store | its key's *blocker*: an earlier row that is retrying, parked or quarantined |
//! | refused | store | a result of its key to be settled; it is then fetched again |
//! | deferred | store | the backlog ahead of it to be fetched, although it is due |

mod admission;
mod classify;
mod config;
mod control;
mod engine;
mod fan_out;
mod fetch;
mod lease;
mod order;
mod publish;
mod retry;
mod roots;
mod settle;
mod sink;
mod tables;
mod term;
mod watermark;

#[cfg(test)]
mod tests;

pub(crate) use roots::{RootReads, run};
