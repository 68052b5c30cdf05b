//! Opens TCP and Unix sockets.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use sendoff_core::Result;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::parameters::Parameters;

pub(crate) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

pub(super) type Socket = Box<dyn Io>;

/// Less than the WAL sender writes during one of the reader's pauses.
const LOOPBACK_REPLICATION_BYTES: usize = 256 << 10;

/// What a connection carries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Traffic {
    Queries,
    Replication,
}

impl Traffic {
    /// The size of the socket's receive buffer, or `None` to let the kernel grow it.
    ///
    /// On loopback, the WAL sender also pays for the receipt of each of its small writes. TCP merges
    /// them only while the receive buffer is full, which a growing buffer never is. Over a network,
    /// a fixed buffer would limit the stream to that many bytes for each round trip.
    fn receive_buffer_bytes(self, server: IpAddr) -> Option<usize> {
        let is_local_stream = self == Self::Replication && server.to_canonical().is_loopback();
        is_local_stream.then_some(LOOPBACK_REPLICATION_BYTES)
    }
}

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
        // A small value was meant for tokio-postgres, which reads seconds. As libpq's milliseconds,
        // it would drop healthy connections.
        let user_timeout = given.number("tcp_user_timeout")?.filter(|ms| *ms >= 1_000);
        Ok(Self {
            keepalive: (given.number("keepalives")? != Some(0)).then_some(keepalive),
            user_timeout: user_timeout.map_or(timeout, |ms| Duration::from_millis(ms.into())),
        })
    }

    pub(super) async fn tcp(&self, address: SocketAddr, traffic: Traffic) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let socket = SockRef::from(&stream);
        #[cfg(target_os = "linux")]
        socket.set_tcp_user_timeout(Some(self.user_timeout))?;
        if let Some(keepalive) = &self.keepalive {
            socket.set_tcp_keepalive(keepalive)?;
        }
        if let Some(bytes) = traffic.receive_buffer_bytes(address.ip()) {
            socket.set_recv_buffer_size(bytes)?;
        }
        Ok(stream)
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

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn only_replication_over_loopback_has_a_fixed_receive_buffer() {
        let is_fixed = |traffic: Traffic, server: &str| {
            traffic.receive_buffer_bytes(server.parse().unwrap()).is_some()
        };

        for server in ["127.0.0.1", "::1", "::ffff:127.0.0.1"] {
            assert!(is_fixed(Traffic::Replication, server), "{server}");
            assert!(!is_fixed(Traffic::Queries, server), "{server}");
        }
        assert!(!is_fixed(Traffic::Replication, "192.0.2.1"));
    }

    #[tokio::test]
    async fn the_fixed_receive_buffer_reaches_the_socket() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = server.local_addr().unwrap();
        let buffer_bytes = |stream: &TcpStream| SockRef::from(stream).recv_buffer_size().unwrap();

        // The kernel adjusts the size that it is given.
        let reference = TcpStream::connect(address).await.unwrap();
        SockRef::from(&reference).set_recv_buffer_size(LOOPBACK_REPLICATION_BYTES).unwrap();

        let settings = SocketSettings { keepalive: None, user_timeout: Duration::from_secs(1) };
        let stream = settings.tcp(address, Traffic::Replication).await.unwrap();
        assert_eq!(buffer_bytes(&stream), buffer_bytes(&reference));
    }
}
