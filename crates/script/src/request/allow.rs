//! Checks URLs against a tenant's allowed hosts. IP addresses are checked when connecting.

use sendoff_core::{Error, Result};
use url::{Host, Url};

use crate::failure::{Code, HostError};

/// `HOST` or `*.DOMAIN`, optionally with a port.
struct Allowed {
    subdomains: bool,
    host: Host,
    port: Option<u16>,
}

impl Allowed {
    fn parse(entry: &str) -> Option<Self> {
        let name = entry.strip_prefix("*.").unwrap_or(entry);
        let subdomains = name.len() < entry.len();
        let with_port =
            name.rsplit_once(':').and_then(|(name, port)| Some((name, port.parse().ok()?)));
        let (name, port) = with_port.map_or((name, None), |(name, port)| (name, Some(port)));
        let host = Host::parse(name).ok().filter(|_| !name.contains(['*', ',']))?;
        (!subdomains || matches!(host, Host::Domain(_))).then_some(Self { subdomains, host, port })
    }

    fn admits(&self, url: &Url) -> bool {
        let (allowed, host) = (self.host.to_string(), url.host_str().unwrap_or_default());
        let is_subdomain = || host.strip_suffix(&allowed).is_some_and(|rest| rest.ends_with('.'));
        (if self.subdomains { is_subdomain() } else { host == allowed })
            && self.port.is_none_or(|port| url.port_or_known_default() == Some(port))
    }
}

/// Validates an entry of [`Tenant::http_hosts`](crate::Tenant::http_hosts).
///
/// # Errors
/// [`sendoff_core::ErrorKind::Invalid`] if no URL could match it. The entry is not quoted.
pub fn check_allowed_host(entry: &str) -> Result<()> {
    let what = "write HOST or *.DOMAIN, optionally with :PORT, and without a scheme or path";
    Allowed::parse(entry).map(drop).ok_or_else(|| Error::invalid("reading an allowed host", what))
}

/// Parses a URL that the tenant may send requests to.
pub(crate) fn check_url(allowed: &[String], address: &str) -> Result<Url, HostError> {
    let url = Url::parse(address).map_err(|_| HostError::invalid("invalid URL"))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(HostError::invalid("the URL is neither http nor https"));
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(HostError::invalid("the URL has a user or password; use the option basic"));
    }
    if !allowed.iter().filter_map(|entry| Allowed::parse(entry)).any(|entry| entry.admits(&url)) {
        let host = &url[url::Position::BeforeHost..url::Position::AfterPort];
        let what =
            format!("this tenant may not send requests to {host} (http in its configuration)");
        return Err(HostError::new(Code::Denied, what));
    }
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::{check_allowed_host, check_url};

    #[test]
    fn entries_match_whatever_their_case_or_port() {
        for (entry, url, admitted) in [
            ("API.Example.com", "https://api.example.com/", true),
            ("api.example.com:443", "https://api.example.com/", true),
            ("api.example.com:443", "http://api.example.com/", false),
            ("*.example.com:8443", "https://a.example.com:8443/", true),
            ("*.example.com:8443", "https://a.example.com/", false),
            ("bücher.example", "https://xn--bcher-kva.example/", true),
            ("[::1]", "http://[::1]:81/", true),
            ("[::1]:80", "http://[::1]:81/", false),
        ] {
            check_allowed_host(entry).unwrap();
            assert_eq!(check_url(&[entry.to_owned()], url).is_ok(), admitted, "{entry} {url}");
        }
    }

    #[test]
    fn entries_that_cannot_match_are_refused() {
        for entry in ["", "*", "https://h", "h/path", "u@h", "a.*.com", "h:port", "::1", "a,b"] {
            assert!(check_allowed_host(entry).is_err(), "{entry}");
        }
    }
}
