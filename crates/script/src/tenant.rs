//! A tenant's name, permissions and limits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sendoff_core::{Error, Result};

use crate::bucket::Bucket;
use crate::limits::Limits;
use crate::secret::{SECRET_BYTES_MAX, Secrets};

/// A tenant's configuration.
#[derive(Debug, Clone)]
pub struct Tenant {
    name: String,
    /// The limits of each script call.
    pub limits: Limits,
    /// Whether its scripts may send messages and continue barriers.
    pub queue: bool,
    /// Its buckets, by name.
    pub buckets: BTreeMap<String, Arc<dyn Bucket>>,
    /// Hosts that its scripts may send requests to. Empty by default.
    pub http_hosts: Vec<String>,
    /// Whether those hosts may have private IP addresses.
    pub http_private: bool,
    /// The time for one attempt at a request. Default: the host's longest wall time plus 2 s.
    pub http_timeout: Option<Duration>,
    pub(crate) secrets: Secrets,
}

impl Tenant {
    /// Creates a tenant with the default limits, a queue and no buckets.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] if the name is not 1 to 64 letters, digits, `-` or `_`.
    pub fn new(name: impl Into<String>) -> Result<Self> {
        let name = name.into();
        check_name("tenant", &name)?;
        Ok(Self {
            name,
            limits: Limits::default(),
            queue: true,
            buckets: BTreeMap::new(),
            http_hosts: Vec::new(),
            http_private: false,
            http_timeout: None,
            secrets: Secrets::default(),
        })
    }

    /// Sets a secret. Scripts can refer to it with `native.secret(name)`, but cannot read it.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] if the name is invalid, or the value is empty or over
    /// 16 KiB.
    pub fn set_secret(&mut self, name: &str, value: impl Into<String>) -> Result<()> {
        check_name("secret", name)?;
        let value = value.into();
        if value.is_empty() || value.len() > SECRET_BYTES_MAX {
            let what = format!("the secret {name} must have 1 to {SECRET_BYTES_MAX} bytes");
            return Err(Error::invalid("setting a secret", what));
        }
        self.secrets.0.insert(name.to_owned(), value);
        Ok(())
    }

    /// Returns the tenant's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn bucket_names(&self) -> Vec<String> {
        self.buckets.keys().cloned().collect()
    }
}

/// Validates the name of a tenant, script or bucket, which must be usable in a topic.
///
/// # Errors
/// [`sendoff_core::ErrorKind::Invalid`] if it is not 1 to 64 letters, digits, `-` or `_`.
pub fn check_name(what: &'static str, name: &str) -> Result<()> {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if name.is_empty() || name.len() > 64 || !name.chars().all(plain) {
        return Err(Error::invalid(
            "checking a name",
            format!("a {what} name must be 1 to 64 letters, digits, `-` or `_`"),
        ));
    }
    Ok(())
}
