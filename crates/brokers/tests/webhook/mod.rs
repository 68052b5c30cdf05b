//! Tests of the webhook publisher against local HTTP servers.
#![cfg(feature = "webhook")]
#![expect(clippy::unwrap_used, reason = "an error that a test does not expect is its failure")]

mod answers;
mod client_certificate;
mod extras;
mod malformed;
mod network;
mod official;
mod receiver;
mod relay;
mod signature;
mod suite;
mod tls;
