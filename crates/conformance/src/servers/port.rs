//! Free loopback ports.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use tokio::net::TcpSocket;

/// Ports below this one belong to well-known servers.
const PORT_MIN: u16 = 10_240;

/// The UDP ports with the same numbers as this process's latest TCP ports. They keep other tests
/// from taking the port of a server that is not started yet, or is about to restart.
static RESERVED: Mutex<VecDeque<UdpSocket>> = Mutex::new(VecDeque::new());
const RESERVED_MAX: usize = 128;

/// Returns a loopback port that is unused, and that no other test has just been given.
///
/// The port is outside the kernel's ephemeral range. Otherwise a client that keeps reconnecting to
/// a stopped server would eventually be assigned the server's port, connect to itself, and prevent
/// the server from restarting.
///
/// # Errors
/// If no port is free.
pub fn free_port() -> io::Result<u16> {
    let range = candidates(
        &std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default(),
    );
    for _ in 0..200 {
        let port = fastrand::u16(range.clone());
        let address = (Ipv4Addr::LOCALHOST, port);
        if let Ok(reservation) = UdpSocket::bind(address)
            && probe(address.into()).is_ok()
        {
            let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
            reserved.truncate(RESERVED_MAX - 1);
            reserved.push_front(reservation);
            return Ok(port);
        }
    }
    Err(io::Error::new(
        io::ErrorKind::AddrInUse,
        format!("found no free loopback port from {} to {}", range.start, range.end),
    ))
}

/// Binds the port without listening. A process that another thread is starting holds a copy of the socket
/// until its `exec`, and a copy that listened would keep the caller from using the port.
fn probe(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address).map(|()| socket)
}

/// Returns the ports below the ephemeral range, or else above it, or else all from `PORT_MIN`.
fn candidates(kernel: &str) -> Range<u16> {
    let mut bounds = kernel.split_whitespace().map(str::parse);
    let (first, last) = match (bounds.next(), bounds.next()) {
        (Some(Ok(first)), Some(Ok(last))) => (first, last),
        _ => (32_768, 60_999),
    };
    if first >= PORT_MIN + 1_000 {
        PORT_MIN..first
    } else if last <= 64_000 {
        last + 1..u16::MAX
    } else {
        PORT_MIN..u16::MAX
    }
}

#[cfg(test)]
mod tests {
    use super::{candidates, free_port, probe};

    #[test]
    fn ports_are_taken_from_outside_the_kernels_own_range() {
        assert_eq!(candidates("32768\t60999\n"), 10_240..32_768);
        assert_eq!(candidates("1024\t50000\n"), 50_001..u16::MAX);
        assert_eq!(candidates("1024\t65535\n"), 10_240..u16::MAX);
        assert_eq!(candidates(""), 10_240..32_768);
    }

    #[test]
    fn a_probe_finds_a_server_but_never_blocks_one() {
        let address = ([127, 0, 0, 1], free_port().unwrap()).into();
        let _inherited = probe(address).unwrap();
        let _server = std::net::TcpListener::bind(address).unwrap();
        assert!(probe(address).is_err());
    }

    #[test]
    fn a_free_port_is_reserved_and_can_be_bound() {
        let port = free_port().unwrap();
        assert!(std::net::UdpSocket::bind(("127.0.0.1", port)).is_err());
        std::net::TcpListener::bind(("127.0.0.1", port)).unwrap();
    }
}
