//! The admin API. [`Service`] reads and changes the store; `routes` presents it as JSON, and the
//! console as HTML.

pub(crate) mod access;
pub(crate) mod actions;
pub(crate) mod barriers;
mod builder;
mod cache;
mod doctor;
mod failure;
mod groups;
pub(crate) mod history;
pub(crate) mod inbox;
mod messages;
pub(crate) mod paging;
mod reads;
mod routes;
pub(crate) mod sampler;
mod service;
pub(crate) mod status;
mod subscribers;

pub use builder::{Admin, DemoControls};
pub(crate) use failure::{Failure, Result, query};
pub(crate) use routes::routes;
pub(crate) use service::Service;
