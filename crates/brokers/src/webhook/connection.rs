//! One HTTP connection to a receiver at a permitted address, driven by the publish that uses it.
//!
//! No task is spawned. The publish future owns the connection, so dropping the future closes it at
//! once and no buffered data is sent later.
//!
//! The relay must also know whether a request was written, and address checks must resist DNS rebinding.
//! Pooling clients such as reqwest hide all this, so we use hyper directly. We use only HTTP/1.1, because
//! one lost HTTP/2 connection could leave a hundred outcomes unknown.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::poll;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use sendoff_core::PublishError;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::rustls::pki_types::ServerName;
use url::{Host, Url};

use crate::webhook::address::{WebhookAddress, origin};
use crate::webhook::network::is_private;
use crate::webhook::tls::{CHECK_CERTIFICATE, Tls, refusal};
use crate::webhook::tunnel;

/// Maximum bytes read of a response's head and of its body.
const HEAD_BYTES_MAX: usize = 64 << 10;
pub(super) const BODY_BYTES_MAX: usize = 64 << 10;
/// How long to wait for the response body once the status is known.
pub(super) const BODY_WAIT: Duration = Duration::from_millis(250);
/// How long a receiver may take to refuse the client certificate after the handshake.
const REFUSAL_WAIT: Duration = Duration::from_millis(500);

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

type Driver = http1::Connection<TokioIo<Box<dyn Socket>>, Full<Bytes>>;

/// An open connection that carries one request at a time.
pub(super) struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    /// `None` once the connection has closed.
    driver: Option<Pin<Box<Driver>>>,
    pub(super) opened_at: Instant,
}

/// How to connect.
#[derive(Clone, Copy)]
pub(super) struct Dial<'a> {
    pub(super) tls: Option<&'a Tls>,
    pub(super) proxy: Option<&'a WebhookAddress>,
    pub(super) public_only: bool,
    pub(super) timeout: Duration,
    /// Failures other than an outage count against the message instead of the target.
    pub(super) one_message: bool,
}

impl Dial<'_> {
    /// The proxy, if it is sent the request itself rather than asked for a tunnel. Many proxies
    /// tunnel to port 443 only, but a tunnel is the only way to pin a checked address.
    pub(super) fn forwarder(&self, url: &Url) -> Option<&WebhookAddress> {
        self.proxy.filter(|_| url.scheme() == "http" && !self.public_only)
    }

    /// The error for a handshake that was refused after [`Connection::open`] had returned.
    pub(super) fn refused(&self, url: &Url, why: String) -> PublishError {
        self.failed(url, NoConnection::refused(why))
    }

    fn failed(&self, url: &Url, NoConnection { why, is_outage }: NoConnection) -> PublishError {
        let via = self.proxy.map(|proxy| format!(" through the proxy {proxy}"));
        let what = format!("cannot connect to {}{}: {why}", origin(url), via.unwrap_or_default());
        if self.one_message && !is_outage {
            PublishError::failed(what)
        } else {
            PublishError::unreachable(what)
        }
    }
}

/// Why connecting failed.
struct NoConnection {
    why: String,
    /// The host is unavailable, as opposed to rejected by the address policy or TLS.
    is_outage: bool,
}

impl NoConnection {
    fn refused(why: impl Into<String>) -> Self {
        Self { why: why.into(), is_outage: false }
    }
}

impl From<String> for NoConnection {
    fn from(why: String) -> Self {
        Self { why, is_outage: true }
    }
}

/// Why a request got no response.
pub(super) enum Failure {
    /// Nothing was written. Holds the request for a retry.
    NotSent(Box<Request<Full<Bytes>>>),
    /// At least part of the request was written.
    Lost(String),
    /// The receiver refused the handshake, which in TLS 1.3 ends for the client first.
    Refused(String),
}

impl Connection {
    /// Connects to a URL's host within the timeout.
    ///
    /// # Errors
    /// `Unreachable` with the reason, or `Failed` if `one_message` is set and it is not an outage.
    pub(super) async fn open(url: &Url, dial: Dial<'_>) -> Result<Self, PublishError> {
        tokio::time::timeout(dial.timeout, connect(url, dial))
            .await
            .unwrap_or_else(|_| Err(format!("timed out after {:?}", dial.timeout).into()))
            .map_err(|why| dial.failed(url, why))
    }

    /// Sends nothing for a moment, and fails if the receiver closes this new TLS connection.
    pub(super) async fn check_accepted(&mut self) -> Result<(), String> {
        let Some(driver) = &mut self.driver else { return Ok(()) };
        let Ok(ended) = tokio::time::timeout(REFUSAL_WAIT, driver).await else { return Ok(()) };
        self.driver = None;
        Err(ended.err().and_then(|error| refusal(&error)).unwrap_or_else(|| {
            format!("the connection was closed after the TLS handshake; {CHECK_CERTIFICATE}")
        }))
    }

    /// Sends a request and waits for the response head. The caller sets the timeout.
    pub(super) async fn exchange(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, Failure> {
        let sending = self.sender.try_send_request(request);
        let answer = drive(&mut self.driver, sending).await;
        answer.map_err(|mut error| match (refusal(error.error()), error.take_message()) {
            (Some(why), _) => Failure::Refused(why),
            (None, Some(request)) => Failure::NotSent(Box::new(request)),
            (None, None) => Failure::Lost(why(error.error())),
        })
    }

    /// Drains the response body, within limits. Returns whether the connection can be reused.
    /// Unless the request succeeded, the start of the body is copied to `excerpt`.
    pub(super) async fn finish(
        &mut self,
        answer: Response<Incoming>,
        excerpt: &mut Vec<u8>,
    ) -> bool {
        let wanted =
            if answer.status().is_success() { 0 } else { PublishError::RESPONSE_BYTES_MAX };
        let mut body = answer.into_body();
        let sender = &mut self.sender;
        let rest = async {
            let mut left = BODY_BYTES_MAX;
            while let Some(frame) = body.frame().await {
                let Ok(frame) = frame else { return false };
                let Some(data) = frame.data_ref() else { continue };
                excerpt.extend(data.iter().take(wanted.saturating_sub(excerpt.len())));
                let Some(less) = left.checked_sub(data.len()) else { return false };
                left = less;
            }
            sender.ready().await.is_ok()
        };
        let rest = drive(&mut self.driver, rest);
        tokio::time::timeout(BODY_WAIT, rest).await.unwrap_or(false) && self.driver.is_some()
    }

    /// Appends up to `bytes_max` bytes of a response's body to `into`. Returns whether that was all.
    pub(super) async fn read(
        &mut self,
        answer: Response<Incoming>,
        bytes_max: usize,
        into: &mut Vec<u8>,
    ) -> bool {
        let (head, mut body) = answer.into_parts();
        let is_framed = head.headers.contains_key(CONTENT_LENGTH)
            || head.headers.contains_key(TRANSFER_ENCODING);
        let reading = async {
            while let Some(frame) = body.frame().await {
                let frame = match frame {
                    Ok(frame) => frame,
                    // Many servers end such a body by closing without TLS's `close_notify`.
                    Err(error) => return !is_framed && is_unexpected_eof(&error),
                };
                let Some(data) = frame.data_ref() else { continue };
                let room = bytes_max.saturating_sub(into.len());
                into.extend_from_slice(&data[..data.len().min(room)]);
                if data.len() > room {
                    return false;
                }
            }
            true
        };
        drive(&mut self.driver, reading).await
    }

    /// Whether an idle connection is still open. The receiver may have closed it.
    pub(super) async fn is_open(&mut self) -> bool {
        match &mut self.driver {
            Some(driver) => poll!(driver).is_pending() && !self.sender.is_closed(),
            None => false,
        }
    }
}

/// Awaits `work` while driving the connection's I/O.
async fn drive<F: Future>(driver: &mut Option<Pin<Box<Driver>>>, work: F) -> F::Output {
    let mut work = std::pin::pin!(work);
    if let Some(connection) = driver {
        tokio::select! {
            biased;
            output = &mut work => return output,
            _ = connection => {}
        }
        // Dropping the closed connection fails the pending request.
        *driver = None;
    }
    work.await
}

fn is_unexpected_eof(error: &hyper::Error) -> bool {
    let source = std::error::Error::source(error).and_then(|source| source.downcast_ref());
    source.is_some_and(|source: &std::io::Error| source.kind() == std::io::ErrorKind::UnexpectedEof)
}

/// Describes a failed exchange without quoting the request or response.
fn why(error: &hyper::Error) -> String {
    if error.is_parse() {
        return "the response is not valid HTTP, or its headers exceed 64 KiB".to_owned();
    }
    if error.is_incomplete_message() {
        return "the connection ended before the response".to_owned();
    }
    match std::error::Error::source(error) {
        Some(source) => format!("the connection ended: {source}"),
        None => "the connection ended".to_owned(),
    }
}

async fn open_tcp(url: &Url, public_only: bool, by: Instant) -> Result<TcpStream, NoConnection> {
    let stream = connect_to_one_of(&resolve(url, public_only).await?, by).await?;
    // A request takes one or two writes, so Nagle's algorithm would only delay it.
    stream.set_nodelay(true).map_err(|error| error.to_string())?;
    Ok(stream)
}

/// A byte stream to the receiver, or to the proxy that forwards to it.
async fn open_stream(url: &Url, dial: Dial<'_>) -> Result<Box<dyn Socket>, NoConnection> {
    let by = Instant::now() + dial.timeout;
    let Some(proxy) = dial.proxy else {
        return Ok(Box::new(open_tcp(url, dial.public_only, by).await?));
    };
    let authority = if dial.public_only {
        // The proxy could resolve the name differently. IPv4 sorts first.
        resolve(url, true).await?.iter().min().map(ToString::to_string).unwrap_or_default()
    } else {
        format!(
            "{}:{}",
            url.host_str().unwrap_or_default(),
            url.port_or_known_default().unwrap_or(443)
        )
    };
    let stream = open_tcp(proxy.url(), false, by).await?;
    if dial.forwarder(url).is_some() {
        return Ok(Box::new(stream));
    }
    Ok(Box::new(tunnel::open(stream, proxy, &authority).await?))
}

async fn connect(url: &Url, dial: Dial<'_>) -> Result<Connection, NoConnection> {
    let stream = Box::pin(open_stream(url, dial)).await?;
    let socket: Box<dyn Socket> = if url.scheme() == "https" {
        let tls = dial.tls.ok_or_else(|| NoConnection::refused("TLS is not configured"))?;
        let name = server_name(url).map_err(NoConnection::refused)?;
        let stream = tls.connector().connect(name, stream).await.map_err(|error| {
            let advice = match error.kind() {
                std::io::ErrorKind::InvalidData => {
                    "if the receiver uses a private CA, configure its CA file"
                }
                _ => CHECK_CERTIFICATE,
            };
            NoConnection::refused(refusal(&error).unwrap_or_else(|| format!("{error}; {advice}")))
        })?;
        Box::new(stream)
    } else {
        stream
    };
    let (sender, driver) = http1::Builder::new()
        .max_buf_size(HEAD_BYTES_MAX)
        .handshake(TokioIo::new(socket))
        .await
        .map_err(|error| error.to_string())?;
    Ok(Connection { sender, driver: Some(Box::pin(driver)), opened_at: Instant::now() })
}

/// Resolves a URL's host to its permitted addresses. Callers connect to these, so the address
/// that was checked is the one used.
async fn resolve(url: &Url, public_only: bool) -> Result<Vec<SocketAddr>, NoConnection> {
    let port = url.port_or_known_default().unwrap_or(443);
    let mut addresses = match url.host() {
        Some(Host::Ipv4(address)) => vec![SocketAddr::from((address, port))],
        Some(Host::Ipv6(address)) => vec![SocketAddr::from((address, port))],
        Some(Host::Domain(name)) => tokio::net::lookup_host((name, port))
            .await
            .map_err(|error| error.to_string())?
            .collect(),
        None => Vec::new(),
    };
    if addresses.is_empty() {
        return Err("the host name did not resolve to an address".to_owned().into());
    }
    if public_only {
        addresses.retain(|address| !is_private(address.ip()));
        if addresses.is_empty() {
            let what = "its address is private, and the settings do not allow that";
            return Err(NoConnection::refused(what));
        }
    }
    Ok(addresses)
}

/// Tries one address after another; each gets an equal share of the time that is left.
async fn connect_to_one_of(addresses: &[SocketAddr], by: Instant) -> Result<TcpStream, String> {
    let mut last = String::new();
    for (tried, address) in addresses.iter().enumerate() {
        let left = by.saturating_duration_since(Instant::now());
        let share = left / u32::try_from(addresses.len() - tried).unwrap_or(u32::MAX);
        match tokio::time::timeout(share, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => last = error.to_string(),
            Err(_) => last = format!("{} does not answer", address.ip()),
        }
    }
    Err(last)
}

fn server_name(url: &Url) -> Result<ServerName<'static>, String> {
    match url.host() {
        Some(Host::Domain(name)) => ServerName::try_from(name.trim_end_matches('.').to_owned())
            .map_err(|_| "the host is not a valid TLS server name".to_owned()),
        Some(Host::Ipv4(address)) => Ok(ServerName::from(IpAddr::V4(address))),
        Some(Host::Ipv6(address)) => Ok(ServerName::from(IpAddr::V6(address))),
        None => Err("the URL has no host".to_owned()),
    }
}
