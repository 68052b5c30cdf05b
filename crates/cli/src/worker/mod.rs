//! The pipes of `sendoff worker`, through which a [`sendoff::Worker`] calls handlers in the parent process.

mod application;
mod drain;
mod hints;
mod protocol;
mod tasks;
mod text;

pub(crate) use application::{Application, Phase};
pub(crate) use drain::answer_drains;
pub(crate) use protocol::{read_start, report_to_parent};
pub(crate) use tasks::run_tasks;
