//! Opens a tunnel through an HTTP proxy.

use bytes::Bytes;
use http_body_util::Empty;
use hyper::Request;
use hyper::client::conn::http1;
use hyper::header::{HOST, PROXY_AUTHORIZATION};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use super::address::WebhookAddress;
use super::answer::named;

/// Sends `CONNECT` for `authority` (host and port). The caller bounds the time.
pub(super) async fn open(
    stream: TcpStream,
    proxy: &WebhookAddress,
    authority: &str,
) -> Result<TokioIo<Upgraded>, String> {
    let broken = |error: hyper::Error| format!("the proxy connection failed: {error}");
    let mut request = Request::connect(authority).header(HOST, authority);
    if let Some(credentials) = proxy.authorization() {
        request = request.header(PROXY_AUTHORIZATION, credentials);
    }
    let request = request.body(Empty::<Bytes>::new()).map_err(|error| error.to_string())?;
    let (mut sender, driver) = http1::handshake(TokioIo::new(stream)).await.map_err(broken)?;
    let tunnel = async {
        let response = sender.send_request(request).await.map_err(broken)?;
        if !response.status().is_success() {
            return Err(format!("the proxy answered {}", named(response.status())));
        }
        hyper::upgrade::on(response).await.map_err(broken)
    };
    let (tunnel, ()) =
        tokio::try_join!(tunnel, async { driver.with_upgrades().await.map_err(broken) })?;
    Ok(TokioIo::new(tunnel))
}
