//! The data of every release against today's code.
//!
//! If a test of `data` or `migrations` fails, fix the product. Do not edit the fixtures: they stand
//! for what users already have.

#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

mod data;
mod migrations;
