//! Binds the requested port, or the next free one.

use std::io::ErrorKind as Io;
use std::net::Ipv4Addr;

use sendoff_core::{Error, ErrorKind, Result};
use tokio::net::TcpListener;

/// How many ports after the requested one are tried.
const TRIES: u16 = 100;

/// A socket that listens on the loopback interface.
#[derive(Debug)]
pub(crate) struct Listener {
    pub(crate) socket: TcpListener,
    pub(crate) port: u16,
}

/// Listens on `wanted`, or on the next free port if it is taken. 0 picks any port.
pub(crate) async fn on(wanted: u16) -> Result<Listener> {
    let failed = |error| {
        Error::new(ErrorKind::Unexpected, "listening for HTTP")
            .subject(format!("127.0.0.1:{wanted}"))
            .caused_by(error)
            .advice("choose another port with --port; 0 picks a free one")
    };
    let last = wanted.saturating_add(if wanted == 0 { 0 } else { TRIES });
    for port in wanted..=last {
        match TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await {
            Ok(socket) => {
                let port = socket.local_addr().map_err(failed)?.port();
                return Ok(Listener { socket, port });
            }
            Err(error) if error.kind() == Io::AddrInUse && port < last => {}
            Err(error) => return Err(failed(error)),
        }
    }
    Err(failed(Io::AddrInUse.into()))
}
