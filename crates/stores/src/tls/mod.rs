//! TLS to PostgreSQL and MySQL. OpenSSL verifies the chain, as it does for their own clients.
//!
//! Users give Sendoff the certificate files of `psql` or `mysql`, and expect the same verdict. rustls
//! verifies for the public web: it trusts every entry of a root file, uses an issuer's first CRL, and
//! cannot read X.509 version 1.

mod names;
mod settings;
mod stream;

pub(crate) use names::Names;
pub(crate) use settings::{Dialect, Settings};
pub(crate) use stream::Stream;

/// A connection that a security requirement or an unusable file prevented, rather than the network.
#[derive(Debug)]
pub(crate) struct Rejected {
    reason: String,
    pub(crate) advice: String,
}

impl Rejected {
    pub(crate) fn error(reason: impl Into<String>, advice: impl Into<String>) -> std::io::Error {
        std::io::Error::other(Self { reason: reason.into(), advice: advice.into() })
    }

    pub(crate) fn find(error: &std::io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl std::fmt::Display for Rejected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.reason)
    }
}

impl std::error::Error for Rejected {}
