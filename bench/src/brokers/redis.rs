//! The baseline on Redis: one pipeline of `XADD` per batch.

use async_trait::async_trait;
use redis::AsyncConnectionConfig;
use redis::aio::MultiplexedConnection;
use sendoff_conformance::servers::Redis;

use super::{Broker, Client};
use crate::failure::{During, Result};
use crate::peers::PeerRow;
use crate::workload::TOPIC;

const OPERATION: &str = "using Redis";

#[async_trait(?Send)]
impl Broker for Redis {
    async fn fresh(&self) -> Result<(String, Box<dyn Client>)> {
        let timeout = Some(std::time::Duration::from_secs(30));
        let config = AsyncConnectionConfig::new().set_response_timeout(timeout);
        let client = redis::Client::open(self.url()).during(OPERATION)?;
        let mut connection =
            client.get_multiplexed_async_connection_with_config(&config).await.during(OPERATION)?;
        redis::cmd("DEL").arg(TOPIC).exec_async(&mut connection).await.during(OPERATION)?;
        Ok((self.url(), Box::new(connection)))
    }
}

#[async_trait]
impl Client for MultiplexedConnection {
    async fn publish_all(&self, rows: &[PeerRow]) -> Result<()> {
        let mut pipeline = redis::Pipeline::with_capacity(rows.len());
        for row in rows {
            pipeline.cmd("XADD").arg(&row.topic).arg("*").arg("body").arg(&row.body[..]);
            for header in row.wire_headers() {
                pipeline.arg(header);
            }
        }
        // Without MULTI, the server syncs its log once per 16 KiB that it reads.
        pipeline.atomic().exec_async(&mut self.clone()).await.during(OPERATION)
    }

    async fn count(&self) -> Result<u64> {
        redis::cmd("XLEN").arg(TOPIC).query_async(&mut self.clone()).await.during(OPERATION)
    }
}
