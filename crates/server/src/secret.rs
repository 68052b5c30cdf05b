//! Configured secrets and random bytes.

use std::fmt;

use sendoff_core::{Error, ErrorKind, Result};

/// Tokens or signing secrets. `Debug` shows only their number.
#[derive(Default)]
pub(crate) struct Secrets(Vec<String>);

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secrets({})", self.0.len())
    }
}

impl Secrets {
    pub(crate) fn new(secrets: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self(secrets.into_iter().map(Into::into).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[cfg(feature = "script")]
    pub(crate) fn all(&self) -> &[String] {
        &self.0
    }

    /// The secrets, unless one is short enough to guess.
    pub(crate) fn checked(&self, what: &str, bytes_min: usize) -> Result<&[String]> {
        let Some(index) = self.0.iter().position(|secret| secret.len() < bytes_min) else {
            return Ok(&self.0);
        };
        let detail = format!("{what} {} is shorter than {bytes_min} bytes", index + 1);
        Err(Error::invalid("checking secrets", detail)
            .advice("generate one with `openssl rand -hex 32`"))
    }
}

/// 32 random bytes from the operating system, in hexadecimal.
pub(crate) fn random() -> Result<String> {
    let mut bytes = [0_u8; 32];
    getrandom::fill(&mut bytes).map_err(|error| {
        Error::new(ErrorKind::Unexpected, "generating random bytes").detail(error.to_string())
    })?;
    Ok(hex::encode(bytes))
}
