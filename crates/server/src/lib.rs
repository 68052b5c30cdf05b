//! Sendoff's HTTP API, web console, health checks and Prometheus metrics as an [`axum::Router`].
//!
//! Choose the routes with [`Api`] and mount the router in your service, at the root or under a
//! prefix:
//!
//! ```
//! # use sendoff_core::{backend::Store, memory::MemoryStore};
//! # use sendoff_server::{Api, Monitor};
//! # let memory = std::sync::Arc::new(MemoryStore::new());
//! # let store = Store::new(memory.clone()).with_barriers(memory);
//! # let token = "0123456789abcdef";
//! let api = Api::new().tokens([token]).barriers(&store).monitor(Monitor::store(&store));
//! let app: axum::Router = axum::Router::new().nest("/sendoff", api.router()?);
//! # Ok::<(), sendoff_core::Error>(())
//! ```
//!
//! The router checks tokens and limits body sizes and request time. Your service provides the
//! listener, and with it TLS and the limits on connections and request headers.

mod admin;
mod api;
mod auth;
mod barriers;
mod body;
#[cfg(feature = "script")]
mod callback_auth;
mod console;
#[doc(hidden)]
pub mod json;
mod monitor;
mod openapi;
#[doc(hidden)]
pub mod operations;
mod problem;
mod schema;
mod secret;
mod signer;
#[cfg(feature = "script")]
mod tenants;
mod timeout;
mod url;

pub use admin::{Admin, DemoControls};
pub use api::Api;
#[cfg(feature = "script")]
pub use callback_auth::CallbackAuth;
pub use monitor::{Monitor, RelayHandle};
pub use problem::{no_console, not_found};
pub use signer::{Signer, Token};
#[cfg(feature = "script")]
pub use tenants::Tenants;
pub use timeout::with_timeout;
