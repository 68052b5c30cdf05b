//! One connection. The client library runs on our socket, so that closing it discards unsent data.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, FromRedisValue, Pipeline, RedisConnectionInfo, Value};
use sendoff_core::ErrorKind;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::{AbortHandle, JoinSet};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;

use super::reply::{self, Failure};
use crate::endpoint::Endpoint;

/// For everything but publishes, which the relay times out.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub(super) struct Connection {
    client: MultiplexedConnection,
    /// Aborted on drop.
    tasks: JoinSet<()>,
    driver: AbortHandle,
    is_closed: AtomicBool,
}

impl Connection {
    pub(super) async fn open(to: &Endpoint, tls: Option<TlsConnector>) -> Result<Self, Failure> {
        let socket = TcpStream::connect((to.host.as_str(), to.port)).await;
        let socket = socket.map_err(Failure::network)?;
        socket
            .set_nodelay(true)
            .and_then(|()| socket.set_zero_linger())
            .map_err(Failure::network)?;
        let Some(tls) = tls else { return Self::over(socket).await };
        let name = ServerName::try_from(to.host.clone()).map_err(Failure::network)?;
        let stream = tls.connect(name, socket).await.map_err(|error| {
            let advice = "check the host name, and `ca`, `cert` and `key` in the URL";
            Failure::new(ErrorKind::Unreachable, error, advice).at("TLS")
        })?;
        Self::over(Box::new(stream)).await
    }

    async fn over(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> Result<Self, Failure> {
        let info = RedisConnectionInfo::default().set_skip_set_lib_name();
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let opened = MultiplexedConnection::new_with_config(&info, stream, config).await;
        let (client, driver) = opened.map_err(Failure::network)?;
        let mut tasks = JoinSet::new();
        Ok(Self { client, driver: tasks.spawn(driver), tasks, is_closed: AtomicBool::new(false) })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.is_closed.load(Ordering::Relaxed) && !self.driver.is_finished()
    }

    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.driver.abort();
    }

    pub(super) fn close_after(&mut self, event: impl Future<Output = ()> + Send + 'static) {
        let driver = self.driver.clone();
        self.tasks.spawn(async move {
            event.await;
            driver.abort();
        });
    }

    /// Returns one reply per command, including error replies. After `Err` the outcome is unknown.
    pub(super) async fn send(&self, pipeline: &Pipeline) -> Result<Vec<Value>, Failure> {
        let replies = self.client.clone().send_packed_commands(pipeline, 0, pipeline.len()).await;
        replies.map_err(Failure::network).inspect_err(|_| self.close())
    }

    pub(super) async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, Failure> {
        let mut client = self.client.clone();
        let sent = async { client.send_packed_command(command).await.map_err(Failure::network) };
        reply::parse(Some(within(REPLY_TIMEOUT, sent).await.inspect_err(|_| self.close())?))
    }

    pub(super) async fn config(&self, names: &[&str]) -> Result<HashMap<String, String>, Failure> {
        self.query(redis::cmd("CONFIG").arg("GET").arg(names)).await
    }
}

pub(super) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let result = tokio::time::timeout(limit, work).await;
    result.unwrap_or_else(|_| Err(Failure::network(format_args!("no reply within {limit:?}"))))
}
