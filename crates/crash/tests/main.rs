//! Integration tests, in one binary to keep link time down.

mod chain;
mod crash;
mod failover;
mod mutations;
mod mysql_cluster;
mod nats_cluster;
mod workers;
