//! Requests tokens from an OAuth 2 issuer, with the client credentials grant (RFC 6749, 4.4).

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_TYPE, HOST};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use sendoff_core::backend::{Options, Setting, SettingKind};
use sendoff_core::time::Clock;
use sendoff_core::{Error, ErrorKind};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use url::{Position, Url, form_urlencoded};

use super::{Failure, Given, Token};
use crate::broker_url::{TlsFiles, file};
use crate::tls;

pub(in crate::kafka) const CLIENT_SECRET: Setting =
    Setting::new("kafka.client_secret", SettingKind::Secret(|_| Ok(())))
        .help("OAuth client secret, for Kafka URLs that have none");

pub(super) const ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
const SECRET_FILE: &str = "sasl.oauthbearer.client.secret.file";
const CA_FILE: &str = "https.ca.location";

const RESPONSE_BYTES_MAX: usize = 256 << 10;
const ERROR_CODE_BYTES_MAX: usize = 64;
/// For a token that does not say when it expires.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(300);

type Broken = Box<dyn std::error::Error + Send + Sync>;

enum Secret {
    Text(String),
    /// Read for every request, so that it can be replaced.
    File(PathBuf),
}

/// Not `Debug`, because of the secret.
pub(in crate::kafka) struct Issuer {
    endpoint: Url,
    files: TlsFiles,
    client_id: String,
    secret: Option<Secret>,
    /// RFC 6749 asks for it, but Kafka's clients do not by default, and issuers differ.
    encodes_login: bool,
    form: String,
}

impl Issuer {
    pub(super) fn take(given: &mut Given, options: &Options) -> Result<Self, String> {
        let files = TlsFiles { ca: file(CA_FILE, given.remove(CA_FILE))?, client: None };
        let mut take = |name: &str| {
            given.remove(&format!("sasl.oauthbearer.{name}")).filter(|value| !value.is_empty())
        };
        if take("extensions").is_some() {
            // `rdkafka::client::OAuthToken` has no place for them.
            return Err("`sasl.oauthbearer.extensions` is not supported; for Confluent Cloud, \
                        use an API key: kafkas://KEY:SECRET@host"
                .to_owned());
        }
        for (name, only) in [("method", "oidc"), ("grant.type", "client_credentials")] {
            if take(name).is_some_and(|value| !value.eq_ignore_ascii_case(only)) {
                return Err(format!("`sasl.oauthbearer.{name}` must be {only}"));
            }
        }
        let endpoint = take("token.endpoint.url").and_then(|text| Url::parse(&text).ok());
        let endpoint = endpoint
            .filter(|url| {
                matches!(url.scheme(), "https" | "http") && !url.authority().contains('@')
            })
            .ok_or_else(|| format!("`{ENDPOINT}` must be an HTTP(S) URL without a user"))?;
        if files.ca.is_some() && endpoint.scheme() == "http" {
            return Err(format!("`{CA_FILE}` needs an https:// issuer"));
        }
        let client_id =
            take("client.id").ok_or("OAUTHBEARER needs `sasl.oauthbearer.client.id`")?;
        let secret = match (take("client.secret"), file(SECRET_FILE, take("client.secret.file"))?) {
            (Some(_), Some(_)) => return Err("the client secret is given twice".to_owned()),
            (None, Some(path)) => Some(Secret::File(path)),
            (text, None) => {
                text.or_else(|| options.text(&CLIENT_SECRET).map(str::to_owned)).map(Secret::Text)
            }
        };
        let encodes_login = take("header.urlencode")
            .map_or(Ok(false), |text| text.parse())
            .map_err(|_| "`sasl.oauthbearer.header.urlencode` must be true or false")?;
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "client_credentials")
            .extend_pairs(["scope", "audience"].iter().filter_map(|name| Some((name, take(name)?))))
            .finish();
        Ok(Self { endpoint, files, client_id, secret, encodes_login, form })
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        self.secret().and(self.connector()).map(drop)
    }

    fn secret(&self) -> Result<String, Error> {
        let invalid = |detail: &str| Error::invalid("reading the OAuth client secret", detail);
        match &self.secret {
            Some(Secret::Text(text)) => Ok(text.clone()),
            Some(Secret::File(path)) => {
                let unusable = |reason: &str| {
                    invalid(&format!("{}: {reason}", path.display()))
                        .advice(format!("check `{SECRET_FILE}`"))
                };
                let text = sendoff_core::text::read_file(path);
                match text.map_err(|error| unusable(&error.to_string()))?.trim_end_matches('\n') {
                    "" => Err(unusable("the file is empty")),
                    text => Ok(text.to_owned()),
                }
            }
            None => Err(invalid("none is set").advice(format!(
                "set {}, or `{SECRET_FILE}` in the URL",
                CLIENT_SECRET.variable()
            ))),
        }
    }

    fn connector(&self) -> Result<Option<TlsConnector>, Error> {
        if self.endpoint.scheme() == "http" {
            return Ok(None);
        }
        let config = tls::client_config(&self.files, tls::roots(&self.files)?)?;
        Ok(Some(Arc::new(config).into()))
    }

    pub(super) async fn fetch(&self) -> Result<Token, Failure> {
        let unusable = |error: Error| Failure {
            kind: ErrorKind::Denied,
            detail: error.to_string(),
            advice: "the file is read again at the next attempt",
        };
        let secret = self.secret().map_err(unusable)?;
        let response = Box::pin(self.post(self.connector().map_err(unusable)?, &secret)).await;
        let (status, body) = response.map_err(|error| self.unreachable(&error.to_string()))?;
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        if status.is_success() {
            // librdkafka would quote a token with other characters in its error.
            let is_token =
                |text: &&str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
            if let Some(value) = body["access_token"].as_str().filter(is_token) {
                let lifetime = lifetime(&body["expires_in"], value).unwrap_or(LIFETIME_DEFAULT);
                return Ok(Token { value: value.to_owned(), lifetime });
            }
        }
        // Only the code is shown, because a description may quote the request.
        let is_code = |text: &&str| {
            text.len() <= ERROR_CODE_BYTES_MAX
                && text.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_')
                && !text.contains(&secret)
        };
        let code = body["error"].as_str().filter(is_code);
        let (kind, advice) = match status.as_u16() {
            400 | 401 | 403 => {
                (ErrorKind::Denied, "check the client's id and secret, the scope and the audience")
            }
            429 | 500.. => (ErrorKind::Unreachable, "check the issuer's health and rate limits"),
            _ => (ErrorKind::Unreachable, "check `sasl.oauthbearer.token.endpoint.url`"),
        };
        let reason = format!("responded with HTTP {status} ({})", code.unwrap_or("no token"));
        Err(self.failure(kind, &reason, advice))
    }

    pub(super) fn unreachable(&self, reason: &str) -> Failure {
        let advice = "check the issuer, its URL and `https.ca.location`";
        self.failure(ErrorKind::Unreachable, &format!("is unreachable: {reason}"), advice)
    }

    fn failure(&self, kind: ErrorKind, reason: &str, advice: &'static str) -> Failure {
        let origin = &self.endpoint[..Position::AfterPort];
        Failure { kind, detail: format!("the OAuth issuer {origin} {reason}"), advice }
    }

    async fn post(
        &self,
        connector: Option<TlsConnector>,
        secret: &str,
    ) -> Result<(StatusCode, Bytes), Broken> {
        let login = [self.client_id.as_str(), secret].map(|part| {
            if self.encodes_login {
                form_urlencoded::byte_serialize(part.as_bytes()).collect()
            } else {
                part.to_owned()
            }
        });
        let url = &self.endpoint;
        let request = Request::post(&url[Position::BeforePath..Position::AfterQuery])
            .header(HOST, url.authority())
            .header(CONNECTION, "close")
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header("user-agent", concat!("sendoff/", env!("CARGO_PKG_VERSION")))
            .header(AUTHORIZATION, format!("Basic {}", BASE64_STANDARD.encode(login.join(":"))))
            .body(Full::from(self.form.clone()))?;
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let tcp = TcpStream::connect((host, url.port_or_known_default().unwrap_or(443))).await?;
        match connector {
            Some(tls) => send(tls.connect(host.to_owned().try_into()?, tcp).await?, request).await,
            None => send(tcp, request).await,
        }
    }
}

async fn send(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
) -> Result<(StatusCode, Bytes), Broken> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(Box::new(stream))).await?;
    let read = async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| format!("reading its response: {error}"))?;
        Ok((head.status, body.to_bytes()))
    };
    futures_util::future::join(read, connection).await.0
}

/// `expires_in`, which is optional and sometimes a string, or else the time until a JWT's `exp`.
fn lifetime(expires_in: &Value, token: &str) -> Option<Duration> {
    let from_claims = || {
        let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
        let expiry = serde_json::from_slice::<Value>(&claims).ok()?["exp"].as_f64()?;
        Some(expiry - Clock::system().now().as_second() as f64)
    };
    let seconds = expires_in.as_f64().or_else(|| expires_in.as_str()?.parse().ok());
    Duration::try_from_secs_f64(seconds.filter(|seconds| *seconds > 0.0).or_else(from_claims)?).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_lifetime_comes_from_the_response_or_else_from_the_token() {
        let claims = json!({"exp": Clock::system().now().as_second() + 7_200}).to_string();
        let jwt = format!("e30.{}.c2ln", BASE64_URL_SAFE_NO_PAD.encode(claims));
        for given in [json!(60), json!("60"), json!(60.0)] {
            assert_eq!(lifetime(&given, &jwt), Some(Duration::from_secs(60)));
        }
        for unusable in [json!(null), json!(0), json!(-1), json!("soon")] {
            assert!((3_600..=7_200).contains(&lifetime(&unusable, &jwt).unwrap().as_secs()));
            assert_eq!(lifetime(&unusable, "opaque"), None);
        }
    }
}
