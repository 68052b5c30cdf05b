//! The pipes of `sendoff worker`, through which a [`sendoff_core::Worker`] calls handlers in the parent process.

mod application;
mod broker;
mod drain;
mod health;
mod hints;
mod input;
mod listener;
mod output;
mod probe;
mod protocol;
mod question;
mod schedule;
mod stack;
mod store;
mod tasks;
mod text;
mod unanswered;

pub(crate) use application::{Application, Phase};
pub(crate) use drain::{answer_drains, print_tick};
pub(crate) use health::{report_health, send_heartbeats};
pub(crate) use hints::wake_on_hints;
pub(crate) use input::read_start;
pub(crate) use listener::Listener;
pub(crate) use probe::check_same_outbox;
pub(crate) use protocol::report_to_parent;
pub(crate) use store::open_store;
pub(crate) use tasks::run_tasks;
