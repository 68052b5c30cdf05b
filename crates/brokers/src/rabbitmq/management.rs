//! Reads from the management plugin's HTTP API. AMQP does not expose bindings or policies.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::Request;
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::address::Address;
use super::connection::tls_config;
use crate::broker_url::BrokerUrl;

const TIMEOUT_MIN: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 64 << 20;

pub(super) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Gets `/api/PATH`, with the AMQP credentials unless `api` has its own.
pub(super) async fn get<T: DeserializeOwned>(
    address: &Address,
    api: &BrokerUrl,
    path: &str,
) -> Result<T, Failure> {
    let endpoint = api.endpoints.first().ok_or("the URL has no host")?;
    let amqp = &address.login.authority.userinfo;
    let user = api.user.as_ref().unwrap_or(&amqp.username);
    let password = api.password.as_ref().unwrap_or(&amqp.password);
    let prefix = format!("/{}", api.path);
    let request = Request::get(format!("{}/api/{path}", prefix.trim_end_matches('/')))
        .header("host", endpoint.to_string())
        .header("connection", "close")
        .header(
            "authorization",
            format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))),
        )
        .body(Empty::new())?;
    let response = Box::pin(async {
        let tcp = TcpStream::connect((endpoint.host.as_str(), endpoint.port)).await?;
        if api.scheme == "http" {
            return send(tcp, request).await;
        }
        let tls = TlsConnector::from(tls_config(address)?);
        Box::pin(send(tls.connect(endpoint.host.clone().try_into()?, tcp).await?, request)).await
    });
    let body = tokio::time::timeout(address.timeout.max(TIMEOUT_MIN), response).await??;
    Ok(serde_json::from_slice(&body)?)
}

async fn send(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Empty<Bytes>>,
) -> Result<Bytes, Failure> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let read = async move {
        let response = sender.send_request(request).await?;
        if !response.status().is_success() {
            return Err(format!("HTTP {}", response.status()).into());
        }
        Ok(Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await?.to_bytes())
    };
    futures_util::future::join(read, connection).await.0
}
