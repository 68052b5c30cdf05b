//! The TLS of HTTP requests: follows rotated certificates, and recognizes a refused one.

use std::error::Error;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use sendoff_core::Result;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::{self, AlertDescription as Alert};

use crate::tls::{TlsFiles, client_config, roots};

/// Some receivers take one request per connection, which is too often to read the system's roots.
const RELOAD_AFTER: Duration = Duration::from_secs(1);

pub(super) const CHECK_CERTIFICATE: &str =
    "check whether the receiver requires a client certificate, and which ones it trusts";

pub(super) struct Tls {
    files: TlsFiles,
    loaded: Mutex<Loaded>,
}

struct Loaded {
    connector: TlsConnector,
    at: Instant,
    has_warned: bool,
}

impl Tls {
    pub(super) fn new(files: TlsFiles) -> Result<Self> {
        Ok(Self { loaded: Mutex::new(load(&files)?), files })
    }

    /// Keeps the last certificates while the files are unusable, as halfway through a rotation.
    pub(super) fn connector(&self) -> TlsConnector {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if loaded.at.elapsed() >= RELOAD_AFTER {
            loaded.at = Instant::now();
            match load(&self.files) {
                Ok(current) => *loaded = current,
                Err(_) if loaded.has_warned => {}
                Err(error) => {
                    loaded.has_warned = true;
                    tracing::warn!(%error, "cannot reload the certificates; using the last ones");
                }
            }
        }
        loaded.connector.clone()
    }
}

fn load(files: &TlsFiles) -> Result<Loaded> {
    let connector = Arc::new(client_config(files, roots(files)?)?).into();
    Ok(Loaded { connector, at: Instant::now(), has_warned: false })
}

/// Describes the alert behind `error`, if the receiver refused the handshake and so read no request.
pub(super) fn refusal(error: &(dyn Error + 'static)) -> Option<String> {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    match causes.find_map(|cause| cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())? {
        rustls::Error::AlertReceived(
            alert @ (Alert::AccessDenied
            | Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateRequired
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown
            | Alert::DecryptError
            | Alert::HandshakeFailure
            | Alert::UnknownCA
            | Alert::UnsupportedCertificate),
        ) => Some(format!("the TLS handshake was refused ({alert:?}); {CHECK_CERTIFICATE}")),
        _ => None,
    }
}
