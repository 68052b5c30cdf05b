//! Runs tenants' Luau scripts, committing each call atomically.
//!
//! Each call gets a sandboxed VM and reads from a snapshot of the store. Its writes (items,
//! acknowledgements, messages, objects and HTTP requests) are buffered, then committed together
//! when it returns or discarded if it fails.
//!
//! [`Runner`] runs one call, [`host`] dispatches events to tenants, and [`bucket`] provides object
//! storage. The caller supplies the store and the configuration.

mod answer;
pub mod bucket;
mod document;
mod draft;
mod event;
mod failure;
pub mod host;
mod limits;
mod reader;
mod rejections;
mod request;
mod route;
mod run;
mod secret;
mod signature;
mod surface;
mod tenant;
mod topic;
mod turns;
mod value;
mod vm;

pub use answer::Answer;
#[doc(hidden)]
pub use document::{csv_again, xml_again};
pub use draft::LogLine;
pub use event::{Event, ExternalEvent, ObjectEvent, Request};
pub use failure::{Code, ScriptError};
pub use limits::{DELAY_MAX, Limits, OBJECT_BYTES_MAX, OPS_CEILING};
pub use request::{check_allowed_host, describe_request};
pub use run::{Call, Drafted, Failed, Ran, Runner};
pub use signature::Signature;
pub use surface::DEFINITIONS;
pub use tenant::{Tenant, check_name};
pub use topic::{Kind, kind};
pub use value::{Integers, json_again};
pub use vm::{Entry, Modules, Program, Usage};
