//! Carries the driver's connection over our TLS.
//!
//! mysql_async takes neither a stream nor a verifier, and its own TLS cannot read an X.509 version 1
//! certificate even if it verifies nothing. So it connects in plaintext to a loopback port, which
//! accepts that one connection.
//!
//! That port requires a random token. The driver's `native-tls` feature has no CRLs, and excludes the
//! rustls feature that users' programs may enable.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use mysql_async::{DriverError, OptsBuilder, ServerError};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{self as aio, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

use crate::tls::{Settings, Stream};

pub(super) const KEEPALIVE: Duration = Duration::from_secs(30);

/// `CLIENT_SSL`, in the second byte of the capability flags.
const CLIENT_SSL: u8 = 0x08;

/// The part of the client's first packet before the user name. Alone, it is the request for TLS.
const FIXED_BYTES: usize = 32;

/// caching_sha2_password's request for the password itself, and its report that none is needed.
const FULL_AUTHENTICATION: [u8; 2] = [1, 4];
const FAST_AUTHENTICATION: [u8; 2] = [1, 3];

const BUFFER_BYTES: usize = 64 << 10;

/// A connection to a server that offers TLS, waiting for the driver.
pub(super) struct Tunnel {
    server: Peer<TcpStream>,
    greeting: Vec<u8>,
    listener: TcpListener,
    /// Precedes the driver's user name, so that no other process can log in through the port.
    token: String,
}

impl Tunnel {
    pub(super) async fn open(host: &str, port: u16) -> mysql_async::Result<Self> {
        let socket = TcpStream::connect((host, port)).await?;
        socket.set_nodelay(true)?;
        SockRef::from(&socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;
        let mut server = Peer::new(socket, 0);
        let greeting = server.read().await?;
        if let [0xff, low, high, message @ ..] = &greeting[..] {
            return Err(mysql_async::Error::Server(ServerError {
                code: u16::from_le_bytes([*low, *high]),
                message: String::from_utf8_lossy(message).into(),
                state: "HY000".to_owned(),
            }));
        }
        // The version ends with a zero. The connection id, 8 bytes of nonce and a filler follow.
        let flags = greeting.iter().skip_while(|byte| **byte != 0).nth(15);
        if flags.is_none_or(|flags| flags & CLIENT_SSL == 0) {
            return Err(DriverError::NoClientSslFlagFromServer.into());
        }
        let mut random = [0; 16];
        openssl::rand::rand_bytes(&mut random).map_err(io::Error::from)?;
        let token = format!("{:x}", u128::from_le_bytes(random));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        Ok(Self { server, greeting, listener, token })
    }

    pub(super) fn is_mariadb(&self) -> bool {
        self.greeting.windows(7).any(|word| word == b"MariaDB")
    }

    /// Directs the driver to the tunnel.
    pub(super) fn redirect(&self, options: OptsBuilder, user: &str) -> io::Result<OptsBuilder> {
        let local = self.listener.local_addr()?;
        let options = options.ip_or_hostname(local.ip().to_string()).tcp_port(local.port());
        Ok(options.user(Some(format!("{}{user}", self.token))))
    }

    /// Runs until either side closes its connection.
    pub(super) async fn run(self, tls: Settings, host: String, password: String) -> io::Result<()> {
        let Self { mut server, greeting, listener, token } = self;
        let (socket, _) = listener.accept().await?;
        drop(listener);
        socket.set_nodelay(true)?;
        let mut driver = Peer::new(socket, 0);
        driver.write(&greeting).await?;
        let mut response = driver.read().await?;
        if !response.get(FIXED_BYTES..).is_some_and(|user| user.starts_with(token.as_bytes())) {
            return Err(io::Error::other("another process connected to the TLS tunnel"));
        }
        response.drain(FIXED_BYTES..FIXED_BYTES + token.len());
        response[1] |= CLIENT_SSL;
        server.write(&response[..FIXED_BYTES]).await?;
        // This discards the buffer, so that no plaintext is mistaken for part of the session.
        let socket = server.stream.into_inner();
        let mut server = Peer::new(Stream::connect(&tls, &host, socket).await?, server.sequence);
        server.write(&response).await?;
        authenticate(&mut driver, &mut server, &password).await?;

        let (from_driver, mut to_driver) = aio::split(driver.stream);
        let (from_server, mut to_server) = aio::split(server.stream);
        let mut from_driver = BufReader::with_capacity(BUFFER_BYTES, from_driver);
        let mut from_server = BufReader::with_capacity(BUFFER_BYTES, from_server);
        tokio::select! {
            biased;
            result = aio::copy_buf(&mut from_server, &mut to_driver) => result.map(drop),
            result = aio::copy_buf(&mut from_driver, &mut to_server) => result.map(drop),
        }
    }
}

/// Forwards packets up to the driver's first command. Until then the two sides number them
/// differently, since only the server saw the request for TLS.
async fn authenticate(
    driver: &mut Peer<TcpStream>,
    server: &mut Peer<Stream<TcpStream>>,
    password: &str,
) -> io::Result<()> {
    loop {
        let is_drivers_turn = tokio::select! {
            _ = driver.stream.fill_buf() => true,
            filled = server.stream.fill_buf() => filled.map(|_| false)?,
        };
        if is_drivers_turn {
            let packet = driver.read().await?;
            // A command is packet 0.
            if driver.sequence == 1 {
                server.sequence = 0;
                return server.write(&packet).await;
            }
            server.write(&packet).await?;
        } else {
            let mut packet = server.read().await?;
            // The driver would encrypt the password, which the server does not expect within TLS.
            if packet == FULL_AUTHENTICATION {
                server.write(format!("{password}\0").as_bytes()).await?;
                packet = FAST_AUTHENTICATION.into();
            }
            driver.write(&packet).await?;
        }
    }
}

/// One side of the login.
struct Peer<S> {
    stream: BufReader<S>,
    /// The number of the next packet.
    sequence: u8,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Peer<S> {
    fn new(stream: S, sequence: u8) -> Self {
        Self { stream: BufReader::new(stream), sequence }
    }

    async fn read(&mut self) -> io::Result<Vec<u8>> {
        let [low, middle, high, sequence] = self.stream.read_u32_le().await?.to_le_bytes();
        self.sequence = sequence.wrapping_add(1);
        let mut packet = vec![0; u32::from_le_bytes([low, middle, high, 0]) as usize];
        self.stream.read_exact(&mut packet).await?;
        Ok(packet)
    }

    async fn write(&mut self, packet: &[u8]) -> io::Result<()> {
        let framed = [&packet.len().to_le_bytes()[..3], &[self.sequence], packet].concat();
        self.sequence = self.sequence.wrapping_add(1);
        self.stream.write_all(&framed).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mysql::login::MYSQL;

    #[tokio::test]
    async fn a_connection_without_the_token_reaches_no_server() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (tunnel, mut server) = tokio::join!(Tunnel::open("127.0.0.1", port), async {
            let mut server = Peer::new(listener.accept().await.unwrap().0, 0);
            server.write(&[b"\x0a8.4\0".as_slice(), &[0xff; 15]].concat()).await.unwrap();
            server
        });
        let tunnel = tunnel.unwrap();
        let socket = TcpStream::connect(tunnel.listener.local_addr().unwrap()).await.unwrap();
        let mut stranger = Peer::new(socket, 1);
        stranger.write(&[b'0'; 100]).await.unwrap();
        let run = tokio::spawn(tunnel.run(Settings::new(&MYSQL), "db".into(), "secret".into()));
        assert!(server.read().await.is_err());
        assert!(run.await.unwrap().unwrap_err().to_string().contains("another process"));
    }
}
