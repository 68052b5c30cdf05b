//! Opens TCP and Unix sockets.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use sendoff_core::Result;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::parameters::Parameters;

pub(crate) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

pub(super) type Socket = Box<dyn Io>;

pub(super) struct SocketSettings {
    keepalive: Option<TcpKeepalive>,
    #[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "a Linux socket option"))]
    user_timeout: Duration,
}

impl SocketSettings {
    /// By default the kernel gives up on a lost peer after about `timeout`, as calls do.
    pub(super) fn read(given: &Parameters, timeout: Duration) -> Result<Self> {
        let positive = |name, default| -> Result<u32> {
            Ok(given.number(name)?.filter(|number| *number > 0).unwrap_or(default))
        };
        let keepalive = TcpKeepalive::new()
            .with_time(Duration::from_secs(positive("keepalives_idle", 10)?.into()))
            .with_interval(Duration::from_secs(positive("keepalives_interval", 5)?.into()))
            .with_retries(positive("keepalives_count", 3)?);
        // 0.1.0 referred to tokio-postgres, which reads seconds. As libpq's milliseconds, such a
        // value would drop healthy connections.
        let user_timeout = given.number("tcp_user_timeout")?.filter(|ms| *ms >= 1_000);
        Ok(Self {
            keepalive: (given.number("keepalives")? != Some(0)).then_some(keepalive),
            user_timeout: user_timeout.map_or(timeout, |ms| Duration::from_millis(ms.into())),
        })
    }

    pub(super) async fn tcp(&self, address: SocketAddr) -> io::Result<Socket> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let socket = SockRef::from(&stream);
        #[cfg(target_os = "linux")]
        socket.set_tcp_user_timeout(Some(self.user_timeout))?;
        if let Some(keepalive) = &self.keepalive {
            socket.set_tcp_keepalive(keepalive)?;
        }
        Ok(Box::new(stream))
    }
}

#[cfg(unix)]
pub(super) async fn unix(folder: &str, port: u16) -> io::Result<Socket> {
    Ok(Box::new(tokio::net::UnixStream::connect(format!("{folder}/.s.PGSQL.{port}")).await?))
}

#[cfg(not(unix))]
pub(super) async fn unix(_folder: &str, _port: u16) -> io::Result<Socket> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "this platform has no Unix sockets"))
}
