//! TLS with rustls and ring: trusted roots and client certificates.

use std::path::Path;
use std::sync::Arc;

use sendoff_core::{Error, ErrorKind, Result};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore};

pub(crate) use crate::broker_url::TlsFiles;

const OPERATION: &str = "preparing TLS";

/// A configuration that trusts `roots` and presents the client certificate in `files`, if any.
///
/// # Errors
/// [`ErrorKind::Invalid`] if the certificate or key is unusable. Errors never quote a file.
pub(crate) fn client_config(files: &TlsFiles, roots: Arc<RootCertStore>) -> Result<ClientConfig> {
    let unexpected =
        |error: rustls::Error| Error::new(ErrorKind::Unexpected, OPERATION).caused_by(error);
    // With a second provider compiled in, an application's own rustls could no longer choose a default.
    #[allow(deprecated, reason = "ring lacks only post-quantum key exchange")]
    let provider = Arc::new(ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(unexpected)?
        .with_root_certificates(roots);
    if let Some((certificate, key)) = &files.client {
        let chain = certificates(certificate)?;
        return config.with_client_auth_cert(chain, private_key(key)?).map_err(|error| {
            Error::invalid(OPERATION, format!("invalid client certificate or key: {error}"))
                .subject(certificate.display().to_string())
                .advice("provide a certificate and its matching private key")
        });
    }
    Ok(config.with_no_client_auth())
}

/// The certificates to trust: the CA file's, or else the system's.
pub(crate) fn roots(files: &TlsFiles) -> Result<Arc<RootCertStore>> {
    files.ca.as_deref().map_or_else(system_roots, own_roots).map(Arc::new)
}

fn own_roots(path: &Path) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots
            .add(certificate)
            .map_err(|error| refused(path, &format!("invalid certificate: {error}")))?;
    }
    Ok(roots)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>> {
    let unreadable = |error| refused(path, &why(error));
    let certificates: Vec<_> = sendoff_core::text::read_file_bytes(path)
        .map_err(pem::Error::Io)
        .and_then(|text| CertificateDer::pem_slice_iter(&text).collect())
        .map_err(unreadable)?;
    if certificates.is_empty() {
        return Err(refused(path, "the file contains no certificate"));
    }
    Ok(certificates)
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>> {
    let text = sendoff_core::text::read_file_bytes(path).map_err(pem::Error::Io);
    text.and_then(|text| PrivateKeyDer::from_pem_slice(&text)).map_err(|error| {
        Error::invalid(OPERATION, why(error))
            .subject(path.display().to_string())
            .advice("provide a PEM file with the private key")
    })
}

/// Describes a PEM error without the parser's message, which quotes the file.
fn why(error: pem::Error) -> String {
    match error {
        pem::Error::Io(error) => format!("it cannot be read: {error}"),
        pem::Error::NoItemsFound => "the file contains no key".to_owned(),
        _ => "it is not PEM".to_owned(),
    }
}

fn refused(path: &Path, detail: &str) -> Error {
    Error::invalid(OPERATION, detail)
        .subject(path.display().to_string())
        .advice("provide a PEM file with certificates")
}

fn system_roots() -> Result<RootCertStore> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        return Err(Error::invalid(OPERATION, "this system has no root certificates")
            .advice("install the ca-certificates package, or configure a CA file"));
    }
    Ok(roots)
}
