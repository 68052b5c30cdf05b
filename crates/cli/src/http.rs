//! The listener for the routes of [`sendoff_server`]: connection limits and graceful shutdown.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use sendoff_core::{Error, ErrorKind, Result};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use crate::configuration::Configuration;
use crate::stop::Stop;

/// How long a client may take to send a request's head, and how long a connection may be idle.
const HEAD_TIMEOUT: Duration = Duration::from_secs(15);
/// The size limit of a request head. A 1,024-byte name can take 3,072 bytes percent-encoded.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// The delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_RETRY: Duration = Duration::from_millis(200);
/// The maximum age of a connection, so that a slow reader cannot hold its slot forever.
const CONNECTION_MAX: Duration = Duration::from_secs(600);

/// The limits of a server.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    /// The most concurrent connections. Further ones wait in the listen backlog.
    pub(crate) connections: usize,
    /// The router's request timeout, and so the longest wait for a request at shutdown.
    pub(crate) request_timeout: Duration,
}

impl Bounds {
    /// Reads the limits from the configuration.
    ///
    /// # Errors
    /// If a value is out of range.
    pub(crate) fn of(configuration: &Configuration) -> Result<Self> {
        let (connections, request_timeout) = configuration.serve_bounds()?;
        if request_timeout.is_zero() {
            return Err(Error::invalid("reading the configuration", "serve.request_timeout is 0"));
        }
        Ok(Self { connections, request_timeout })
    }
}

/// Binds a listener.
///
/// # Errors
/// If the address is invalid or cannot be bound.
pub(crate) async fn listen(text: &str) -> Result<(TcpListener, SocketAddr)> {
    let wanted: SocketAddr = text.parse().map_err(|_| {
        Error::invalid("starting the server", format!("`{text}` is not an address to listen on"))
            .advice("use 127.0.0.1:8080 or [::1]:8080; port 0 picks a free port")
    })?;
    let failed = |error| {
        Error::new(ErrorKind::Unexpected, "starting the server")
            .subject(text)
            .caused_by(error)
            .advice("choose another address with --listen, or `listen` in the host's file")
    };
    let listener = TcpListener::bind(wanted).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok((listener, address))
}

/// Warns if bearer tokens would cross the network unencrypted.
pub(crate) fn warn_if_exposed(address: SocketAddr) {
    if !address.ip().is_loopback() {
        tracing::warn!(%address, "listening on a non-loopback address without TLS; use a reverse proxy");
    }
}

/// Serves requests until stopped, then finishes those in progress.
pub(crate) async fn serve(listener: TcpListener, app: Router, bounds: Bounds, stop: Stop) {
    let permits = Arc::new(Semaphore::new(bounds.connections));
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            () = stop.asked() => break,
            Some(_) = connections.join_next() => {}
            accepted = accept(&listener, &permits) => {
                if let Some((stream, permit)) = accepted {
                    connections.spawn(connection(stream, permit, app.clone(), bounds, stop.clone()));
                }
            }
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

/// Accepts the next connection once a slot is free.
async fn accept(
    listener: &TcpListener,
    permits: &Arc<Semaphore>,
) -> Option<(TcpStream, OwnedSemaphorePermit)> {
    let permit = Arc::clone(permits).acquire_owned().await.ok()?;
    match listener.accept().await {
        Ok((stream, _)) => Some((stream, permit)),
        Err(error) => {
            tracing::warn!(%error, "failed to accept a connection");
            tokio::time::sleep(ACCEPT_RETRY).await;
            None
        }
    }
}

async fn connection(
    stream: TcpStream,
    _permit: OwnedSemaphorePermit,
    app: Router,
    bounds: Bounds,
    stop: Stop,
) {
    // Responses are small and written whole.
    let _ = stream.set_nodelay(true);
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    // The buffer's limit is approximate.
    builder.max_buf_size(HEAD_BYTES_MAX).max_header_size(HEAD_BYTES_MAX);
    let connection = builder.serve_connection(TokioIo::new(stream), TowerToHyperService::new(app));
    let mut connection = std::pin::pin!(connection);
    tokio::select! {
        // A client that disconnects mid-request is not an error.
        _ = connection.as_mut() => return,
        () = stop.asked() => {}
        () = tokio::time::sleep(CONNECTION_MAX) => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ = tokio::time::timeout(bounds.request_timeout, connection).await;
}
