//! `sendoff health`: a readiness probe for containers, which have no curl.

use std::io;
use std::time::Duration;

use sendoff_core::{Error, ErrorKind};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::arguments::HealthArguments;
use crate::configuration::{Configuration, settings};
use crate::exit::{CommandResult, Exit};
use crate::output::Format;
use crate::redact::masked;

/// A little longer than the server's own check of its store.
const TIMEOUT: Duration = Duration::from_secs(6);

pub(crate) async fn run(
    configuration: &Configuration,
    arguments: &HealthArguments,
    format: Format,
) -> CommandResult {
    // Containers may share one configuration, and each runs one of its processes.
    let configured = [settings::RELAY_LISTEN, settings::CONSUME_LISTEN, settings::SERVE_LISTEN];
    let configured = configured.iter().filter_map(|one| Some(&*configuration.set(one)?.text));
    let mut failures = Vec::new();
    for address in
        arguments.address.as_deref().map_or_else(|| configured.collect(), |one| vec![one])
    {
        match timeout(TIMEOUT, probe(address)).await.unwrap_or_else(|late| Err(late.into())) {
            Ok(()) => {
                format.answer(&json!({ "ready": true }), "ready")?;
                return Ok(Exit::Done);
            }
            Err(error) => failures.push(format!("{}: {error}", masked(address))),
        }
    }
    if failures.is_empty() {
        // The image runs this in every container, also in those that serve no HTTP.
        let text = "not checked: set SENDOFF_RELAY_LISTEN, or name the address";
        format.answer(&json!({ "ready": null }), text)?;
        return Ok(Exit::Done);
    }
    let error = Error::new(ErrorKind::Unreachable, "checking readiness");
    Err(error.detail(failures.join("; ")).advice("check the address and that process's log").into())
}

async fn probe(address: &str) -> io::Result<()> {
    let address = match address.rsplit_once(':') {
        Some(("0.0.0.0", port)) => format!("127.0.0.1:{port}"),
        Some(("[::]", port)) => format!("[::1]:{port}"),
        Some((_, port)) if port.parse::<u16>().is_ok() && !address.contains('/') => {
            address.to_owned()
        }
        _ => {
            let port = address.parse::<u16>().unwrap_or(8080);
            return Err(io::Error::other(format!("expected HOST:PORT, such as 127.0.0.1:{port}")));
        }
    };
    let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
    stream.write_all(b"GET /health/ready HTTP/1.0\r\n\r\n").await?;
    stream.take(4_096).read_to_string(&mut response).await?;
    let body = response.split_once("\r\n\r\n").unwrap_or_default().1;
    let body: serde_json::Value = serde_json::from_str(body).unwrap_or_default();
    match body["ready"].as_bool() {
        Some(true) => Ok(()),
        Some(false) => Err(io::Error::other(format!("not ready: {body}"))),
        None => Err(io::Error::other("the response is not Sendoff's health check")),
    }
}
