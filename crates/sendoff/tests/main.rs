//! Integration tests, in one binary to keep link time down.

mod consume;
mod tables;
mod vectors;
