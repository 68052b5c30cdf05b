//! A minimal HTTP client for the tests.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::Value;

use crate::program::folder::TIMEOUT;

/// Sends one request and returns the response's status and JSON.
pub(crate) fn request(port: u16, method: &str, path: &str, body: &[u8]) -> (u16, Value) {
    let answer = request_with(port, method, path, "", body);
    (answer.status, answer.value)
}

/// A response.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    /// The status line and headers, in lower case.
    pub(crate) head: String,
    pub(crate) value: Value,
}

/// Gets a page as text.
pub(crate) fn text(port: u16, path: &str) -> String {
    text_with(port, path, "")
}

/// Returns a page's status line and headers, in lower case.
pub(crate) fn head(port: u16, path: &str) -> String {
    exchange(port, "GET", path, "", b"").0.to_lowercase()
}

/// Gets a page as text, with extra headers that each end in CRLF.
pub(crate) fn text_with(port: u16, path: &str, headers: &str) -> String {
    let (head, body) = exchange(port, "GET", path, headers, b"");
    assert!(head.starts_with("HTTP/1.1 200 "), "{path}: {head}");
    body
}

/// Logs in to the console, and returns the session's header line.
pub(crate) fn log_in(port: u16, token: &str) -> String {
    let form = "content-type: application/x-www-form-urlencoded\r\n";
    let body = format!("token={token}");
    let (head, _) = exchange(port, "POST", "/console/login", form, body.as_bytes());
    let (session, _) = head.split_once("set-cookie: ").unwrap().1.split_once(';').unwrap();
    format!("cookie: {session}\r\n")
}

/// Sends one request with extra headers that each end in CRLF.
pub(crate) fn request_with(
    port: u16,
    method: &str,
    path: &str,
    headers: &str,
    body: &[u8],
) -> Answer {
    let (head, body) = exchange(port, method, path, headers, body);
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    let value = serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {body}"));
    Answer { status, head: head.to_lowercase(), value }
}

/// Returns the response's head and body.
pub(crate) fn exchange(
    port: u16,
    method: &str,
    path: &str,
    headers: &str,
    body: &[u8],
) -> (String, String) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let head = format!(
        "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}\
         content-length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).unwrap();
    // An endpoint that refuses a large body may close before it has read it all.
    let _ = stream.write_all(body);
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    let answer = String::from_utf8(answer).unwrap();
    let (head, body) = answer
        .split_once("\r\n\r\n")
        .unwrap_or_else(|| panic!("{method} {path} was answered with {answer:?}"));
    (head.to_owned(), body.to_owned())
}
