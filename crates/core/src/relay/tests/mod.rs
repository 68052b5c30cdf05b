//! Tests of the relay's pure parts. The whole relay is tested in `crates/core/tests` and in the
//! conformance suite, against stores.

mod alerts;
mod backoff;
mod holds;
mod limit;
mod overlap;
mod retries;
mod settings;
