//! Parses `redis:` and `rediss:` URLs.

use std::fmt;
use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use sendoff_core::backend::parse_duration;
use sendoff_core::{Error, Result};

use crate::broker_url::{BrokerUrl, Parameters, TlsFiles};
use crate::endpoint::Endpoint;
use crate::naming::Naming;
use crate::other_topics::OtherTopics;
use crate::owner::Ownership;
use crate::percent;
use crate::roles::Usage;

pub(super) const EXAMPLE: &str = "redis://127.0.0.1:6379";

/// Leaves room for a prefix in the source of other producers' entries.
const NAME_BYTES_MAX: usize = 240;

pub(super) const PARAMETERS: &[Usage] = &[
    Usage::publishing_only(&["maxlen", "wait_replicas", "check_durability", "max_bytes"]),
    Usage::consuming_only(&[
        "group",
        "ack_wait",
        "id_header",
        "key_header",
        "other_topics",
        "owner",
    ]),
];

/// A parsed URL. It displays without credentials.
#[derive(Debug)]
pub(super) struct Address {
    /// The servers, or the Sentinels.
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) login: Option<Login>,
    pub(super) tls: Option<TlsFiles>,
    pub(super) sentinel: Option<Sentinel>,
    pub(super) database: u32,
    pub(super) layout: Layout,
    /// The one stream or list for all topics.
    pub(super) key: Option<String>,
    pub(super) wait_replicas: u16,
    pub(super) checks_durability: bool,
    pub(super) max_bytes: Option<NonZeroUsize>,
    pub(super) group: Option<String>,
    pub(super) naming: Naming,
    pub(super) other_topics: OtherTopics,
    pub(super) ownership: Ownership,
    pub(super) ack_wait: Duration,
    pub(super) connect_timeout: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    Stream {
        maxlen: Option<NonZeroU32>,
    },
    /// BabelQueue's binding.
    List,
}

#[derive(Debug)]
pub(super) struct Sentinel {
    /// The name under which the primary is monitored.
    pub(super) service: String,
    pub(super) login: Option<Login>,
}

pub(super) struct Login {
    pub(super) user: Option<String>,
    pub(super) password: String,
}

impl Login {
    fn new(user: Option<String>, password: Option<String>) -> Result<Option<Self>, String> {
        if user.is_some() && password.is_none() {
            return Err("a user needs a password; write `:password@` for the default user".into());
        }
        Ok(password.map(|password| Self { user, password }))
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl Address {
    pub(super) fn parse(url: &str) -> Result<Self> {
        Self::read(url).map_err(|reason| {
            Error::invalid("reading a Redis URL", reason).advice(format!("example: {EXAMPLE}"))
        })
    }

    fn read(url: &str) -> Result<Self, String> {
        let has_sentinel = url.split(['?', '&']).any(|part| part.starts_with("sentinel="));
        let port = if has_sentinel { 26_379 } else { 6_379 };
        let mut url = BrokerUrl::parse(url, &[("redis", port), ("rediss", port)])?;
        let parameters = &mut url.parameters;
        let files = parameters.tls_files()?;
        if url.scheme == "redis" && files != TlsFiles::default() {
            return Err("`ca`, `cert` and `key` need rediss://".into());
        }
        let (layout, key) = match parameters.take("binding").as_deref() {
            None => (Layout::Stream { maxlen: parameters.parse("maxlen")? }, "stream"),
            Some("babelqueue") => (Layout::List, "queue"),
            Some(_) => return Err("`binding` can only be `babelqueue`".into()),
        };
        let database = if url.path.is_empty() { Ok(0) } else { url.path.parse() };
        let address = Self {
            endpoints: url.endpoints,
            login: Login::new(url.user, url.password)?,
            tls: (url.scheme == "rediss").then_some(files),
            sentinel: sentinel(parameters)?,
            database: database.map_err(
                |_| "the path must be a database number; name a stream with `?stream=NAME`",
            )?,
            layout,
            key: name(parameters, key)?,
            wait_replicas: parameters.parse("wait_replicas")?.unwrap_or(0),
            checks_durability: parameters.parse("check_durability")?.unwrap_or(true),
            max_bytes: parameters.parse("max_bytes")?,
            group: name(parameters, "group")?,
            naming: Naming::take(parameters)?,
            other_topics: OtherTopics::parse(parameters.take("other_topics").as_deref())?,
            ownership: Ownership::parse(parameters.take("owner").as_deref())?,
            ack_wait: duration(parameters, "ack_wait", "15s")?,
            connect_timeout: duration(parameters, "connect_timeout", "2s")?,
        };
        parameters.finish()?;
        Ok(address)
    }
}

fn sentinel(parameters: &mut Parameters) -> Result<Option<Sentinel>, String> {
    let Some(service) = name(parameters, "sentinel")? else { return Ok(None) };
    let login = Login::new(parameters.take("sentinel_user"), parameters.take("sentinel_password"))?;
    Ok(Some(Sentinel { service, login }))
}

fn name(parameters: &mut Parameters, parameter: &str) -> Result<Option<String>, String> {
    let is_valid =
        |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
    match parameters.take(parameter) {
        Some(name) if !is_valid(&name) => Err(format!(
            "`{parameter}` must have 1 to {NAME_BYTES_MAX} bytes and no control characters"
        )),
        name => Ok(name),
    }
}

fn duration(parameters: &mut Parameters, name: &str, default: &str) -> Result<Duration, String> {
    parse_duration(parameters.take(name).as_deref().unwrap_or(default))
        .ok()
        .filter(|value| (Duration::from_millis(100)..=Duration::from_secs(3_600)).contains(value))
        .ok_or_else(|| format!("`{name}` must be a duration from 100ms to 1h"))
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls.is_some() { "rediss" } else { "redis" };
        write!(f, "{scheme}://{}", Endpoint::join(&self.endpoints))?;
        if self.database != 0 {
            write!(f, "/{}", self.database)?;
        }
        let is_list = self.layout == Layout::List;
        let shown = [
            self.sentinel.as_ref().map(|sentinel| ("sentinel", sentinel.service.as_str())),
            is_list.then_some(("binding", "babelqueue")),
            self.key.as_deref().map(|key| (if is_list { "queue" } else { "stream" }, key)),
        ];
        for (index, (name, value)) in shown.into_iter().flatten().enumerate() {
            let separator = if index == 0 { '?' } else { '&' };
            write!(f, "{separator}{name}={}", percent::encode(value, |c| "%&#@ ".contains(c)))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Address;

    #[test]
    fn a_url_displays_its_destination_and_no_secret() {
        for (url, shown) in [
            ("redis://:hush@a/", "redis://a:6379"),
            ("rediss://me:hush@a,b:1/2?stream=x%26&maxlen=9", "rediss://a:6379,b:1/2?stream=x%26"),
            ("redis://a?sentinel_password=hush&sentinel=m", "redis://a:26379?sentinel=m"),
        ] {
            let address = Address::parse(url).unwrap();
            assert_eq!(address.to_string(), shown);
            assert!(!format!("{address:?}").contains("hush"));
        }
    }

    #[test]
    fn an_invalid_url_is_refused_with_the_rule() {
        for (url, rule) in [
            ("redis://hush@a", "needs a password"),
            ("redis://a/orders", "?stream=NAME"),
            ("redis://a?stream=", "1 to 240 bytes"),
            ("redis://a?maxlen=0", "`maxlen`"),
            ("redis://a?ca=x", "rediss://"),
            ("redis://a?ack_wait=0s", "100ms to 1h"),
            ("redis://a?binding=babelqueue&maxlen=5", "unknown parameter"),
        ] {
            let error = Address::parse(url).unwrap_err().to_string();
            assert!(error.contains(rule) && !error.contains("hush"), "{error}");
        }
    }
}
