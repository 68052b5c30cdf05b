//! An OAuth issuer on loopback, whose tokens the test broker accepts.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use sendoff_conformance::servers::Authority;
use sendoff_core::time::Clock;
use serde_json::{Value, json};
use sha2::Sha256;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The key in the test broker's `jwks.json`.
const KEY: &[u8] = b"the signing key of the test issuer..";
pub(super) const SECRET: &str = "hush+/ &hush";

#[derive(Clone, Default)]
pub(super) enum Behavior {
    #[default]
    Issue,
    Respond(u16, String),
    Hang,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) behavior: Behavior,
    lifetime_s: i64,
    /// Overrides `expires_in`.
    pub(super) stated_lifetime_s: Option<i64>,
    /// The login and the form of each request.
    pub(super) requests: Vec<(String, String)>,
    /// One for each request that hangs. It dangles once the client has given up.
    pub(super) hung: Vec<Weak<()>>,
    /// When each token expires.
    pub(super) expiries_s: Vec<i64>,
}

pub(super) struct Issuer {
    pub(super) port: u16,
    /// Has `ca.pem`, and `secret` with [`SECRET`].
    pub(super) folder: TempDir,
    state: Arc<Mutex<State>>,
}

impl Issuer {
    /// It serves HTTPS until the test's runtime ends.
    pub(super) async fn start(lifetime_s: i64) -> Self {
        let (authority, folder) = (Authority::new().unwrap(), tempfile::tempdir().unwrap());
        std::fs::write(folder.path().join("ca.pem"), authority.pem()).unwrap();
        std::fs::write(folder.path().join("secret"), format!("{SECRET}\r\n")).unwrap();
        let own = authority.certify(&["127.0.0.1"]).unwrap();
        let chain = vec![CertificateDer::from_pem_slice(own.certificate.as_bytes()).unwrap()];
        #[allow(deprecated, reason = "the product uses ring too")]
        let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(chain, PrivateKeyDer::from_pem_slice(own.key.as_bytes()).unwrap());
        let tls = TlsAcceptor::from(Arc::new(config.unwrap()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let state = Arc::new(Mutex::new(State { lifetime_s, ..State::default() }));
        let issuer = Self { port: listener.local_addr().unwrap().port(), folder, state };
        let state = Arc::clone(&issuer.state);
        tokio::spawn(async move {
            loop {
                let accepted = tls.accept(listener.accept().await.unwrap().0);
                let state = Arc::clone(&state);
                tokio::spawn(async move {
                    let Ok(stream) = accepted.await else { return };
                    let service = service_fn(|request| respond(Arc::clone(&state), request));
                    drop(
                        http1::Builder::new().serve_connection(TokioIo::new(stream), service).await,
                    );
                });
            }
        });
        issuer
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

async fn respond(
    state: Arc<Mutex<State>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let login = request.headers()["authorization"].to_str().unwrap().strip_prefix("Basic ");
    let login = String::from_utf8(BASE64_STANDARD.decode(login.unwrap()).unwrap()).unwrap();
    let form = request.into_body().collect().await.unwrap().to_bytes();
    let response = state.lock().unwrap().response(&login, std::str::from_utf8(&form).unwrap());
    let Some((status, body)) = response else {
        let waiting = Arc::new(());
        state.lock().unwrap().hung.push(Arc::downgrade(&waiting));
        return std::future::pending().await;
    };
    Ok(Response::builder().status(status).body(Full::from(body)).unwrap())
}

impl State {
    fn response(&mut self, login: &str, form: &str) -> Option<(u16, String)> {
        self.requests.push((login.to_owned(), form.to_owned()));
        let form: BTreeMap<_, _> = url::form_urlencoded::parse(form.as_bytes()).collect();
        match &self.behavior {
            Behavior::Hang => None,
            Behavior::Respond(status, body) => Some((*status, body.clone())),
            Behavior::Issue if login != format!("shop:{SECRET}") => {
                let body = json!({"error": "invalid_client", "error_description": login});
                Some((401, body.to_string()))
            }
            Behavior::Issue => {
                let now = Clock::system().now().as_second();
                let expiry = now + self.lifetime_s;
                self.expiries_s.push(expiry);
                let audience = form.get("audience");
                let claims = json!({
                    "iss": "test", "sub": "shop", "aud": audience, "iat": now, "exp": expiry,
                });
                let stated = self.stated_lifetime_s.unwrap_or(self.lifetime_s);
                let body = json!({"access_token": jwt(&claims), "expires_in": stated});
                Some((200, body.to_string()))
            }
        }
    }
}

fn jwt(claims: &Value) -> String {
    let parts = [&json!({"alg": "HS256", "kid": "test"}), claims];
    let signed = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = Hmac::<Sha256>::new_from_slice(KEY).unwrap().chain_update(&signed).finalize();
    format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature.into_bytes()))
}
