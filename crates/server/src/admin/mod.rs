//! The admin API. [`Service`] reads and changes the store; `routes` presents it as JSON, and the
//! console as HTML.

pub(crate) mod access;
pub(crate) mod actions;
pub(crate) mod barriers;
mod builder;
mod cache;
mod failure;
pub(crate) mod groups;
pub(crate) mod health;
pub(crate) mod inbox;
pub(crate) mod messages;
pub(crate) mod paging;
mod reads;
mod routes;
mod service;
pub(crate) mod status;

pub use builder::{Admin, DemoControls};
pub(crate) use failure::{Failure, Result, query};
pub(crate) use routes::routes;
pub(crate) use service::Service;
