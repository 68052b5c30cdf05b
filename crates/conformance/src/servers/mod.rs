//! Private servers for tests, on free loopback ports and in temporary folders. The system's own
//! servers are never used.
//!
//! [`Postgres`] and [`Nats`] can be killed, restarted and paused. [`Moto`] emulates S3, SQS and
//! DynamoDB, and [`Calls`] injects faults into calls to it. [`Proxy`] breaks TCP connections,
//! [`PgBouncer`] pools them in transaction mode, and [`Disk`] can be filled.
//!
//! Tests that only need a server share one. [`postgres`], [`nats`], [`amazon`] and
//! [`fresh_database`] use the server named by [`POSTGRES_URL`], [`NATS_URL`] or [`AWS_URL`], or
//! else start a private one for the process.
//!
//! Every server stops when the process that started it exits, even if it is killed; see `folder`.

mod authority;
mod calls;
mod connect;
mod disk;
mod folder;
mod kafka;
mod moto;
mod mysql;
mod mysql_client;
mod mysql_group;
mod mysql_shared;
mod nats;
mod nats_cluster;
mod pgbouncer;
mod port;
mod postgres;
mod process;
mod program;
mod proxy;
mod rabbitmq;
mod rabbitmq_vhost;
mod redis;
mod shared;
mod standby;
mod template;

pub use authority::{Authority, Certified};
pub use calls::{Calls, Cut, Exchange, Held, Reply};
pub use connect::Connect;
pub use disk::Disk;
pub use kafka::{KAFKA_FOLDER, Kafka, KafkaAccess, KafkaCluster, KafkaRecord, kafka};
pub use moto::{Moto, MotoConfig};
pub use mysql::MySql;
pub use mysql_client::mysql_execute;
pub use mysql_group::MySqlGroup;
pub use mysql_shared::{MYSQL_URL, fresh_mysql_database, mysql};
pub use nats::{Nats, NatsConfig};
pub use nats_cluster::NatsCluster;
pub use pgbouncer::{PgBouncer, pooled};
pub use port::free_port;
pub use postgres::{Postgres, PostgresConfig};
pub use program::python;
pub use proxy::Proxy;
pub use rabbitmq::{RABBITMQ, RabbitMq, rabbitmq};
pub use rabbitmq_vhost::VirtualHost;
pub use redis::Redis;
pub use shared::{
    AWS_URL, NATS_URL, POSTGRES_URL, amazon, filled_database, fresh_database, nats, postgres,
};
pub use standby::{Outage, Standby};
