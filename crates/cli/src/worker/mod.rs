//! The targets of `sendoff worker`, which deliver to subscribers in the parent process.
//!
//! To the lane relay these are ordinary publishers. [`fan_out`] writes a [`copy`] of each message
//! to the outbox for every subscriber in the [`registry`]. Each [`subscriber`] is the target of its
//! own copies, so it gets order, retries and quarantine from the relay. It passes them through
//! [`crashes`] to [`dispatch`], which speaks the [`protocol`].

mod batcher;
mod copy;
mod crashes;
mod dispatch;
mod fan_out;
mod hints;
mod protocol;
mod registry;
mod routes;
mod subscriber;
mod tasks;

pub(crate) use copy::topics_of;
pub(crate) use crashes::Crashes;
pub(crate) use dispatch::{Dispatcher, Phase};
pub(crate) use fan_out::requeue_unsubscribed;
pub(crate) use protocol::{read_start, report_to_parent};
pub(crate) use registry::{Registration, Registry, refuse_if_subscribed};
pub(crate) use routes::{Parts, has_targets, routes};
pub(crate) use tasks::run_tasks;
