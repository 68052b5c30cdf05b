//! Parses `nats://[user:password@]host[:port][,host[:port]...]/STREAM[?parameters]`.

use std::fmt;

use sendoff_core::{Error, Result};

use crate::endpoint::Endpoint;
use crate::naming::Naming;
use crate::nats::parameters::{self, Files, Parameters};
use crate::other_topics::OtherTopics;
use crate::owner::Ownership;
use crate::percent;

const PORT_DEFAULT: u16 = 4222;
const EXAMPLE: &str = "example: nats://127.0.0.1:4222/ORDERS";

/// A stream's servers, name and subject prefix.
///
/// `Display` and `Debug` never show the user or the password.
#[derive(Clone, PartialEq, Eq)]
pub struct NatsAddress {
    seeds: Vec<Endpoint>,
    login: Option<Login>,
    stream: String,
    prefix: String,
    tls: bool,
    parameters: Parameters,
}

/// How to log in.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Login {
    /// `user:password@`
    Password { user: String, password: String },
    /// `token@`, as in the NATS tools.
    Token(String),
}

impl NatsAddress {
    /// Parses a URL as described in [`crate::nats`]. The user, password, stream and parameters are
    /// percent-decoded. No file is opened.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] with the reason and an example, never with the
    /// password.
    pub fn parse(url: &str) -> Result<Self> {
        let (tls, rest) = match (url.strip_prefix("nats://"), url.strip_prefix("tls://")) {
            (Some(rest), _) => (false, rest),
            (None, Some(rest)) => (true, rest),
            (None, None) => return Err(refused("it does not begin with nats:// or tls://")),
        };
        let rest = strip_repeated_schemes(rest, tls)?;
        let (authority, path) = rest.split_once('/').ok_or_else(|| refused("no stream name"))?;
        if path.contains('@') || rest.contains('#') {
            return Err(refused(
                "a `/`, `@` or `#` inside the user, the password or the parameters has to be \
                 percent-encoded (%2F, %40, %23)",
            ));
        }
        let (login, host_port) = match authority.rsplit_once('@') {
            Some((login, host_port)) => (Some(parse_login(login)?), host_port),
            None => (None, authority),
        };
        let seeds = host_port.split(',').map(parse_endpoint).collect::<Result<_>>()?;
        let (stream, query) = match path.split_once('?') {
            Some((stream, query)) => (stream, Some(query)),
            None => (path, None),
        };
        let stream = parse_stream(stream)?;
        let mut parameters = query.map_or_else(
            || Ok(Parameters::default()),
            |query| parameters::parse(query, tls, login.is_some()).map_err(refused),
        )?;
        let prefix = parameters.prefix.take().unwrap_or_else(|| stream.clone());
        check_prefix(&prefix)?;
        if parameters.create && prefix.is_empty() {
            return Err(refused("create=true requires a non-empty prefix"));
        }
        Ok(Self { seeds, login, stream, prefix, tls, parameters })
    }

    /// Returns the name of the stream that must acknowledge every message.
    #[must_use]
    pub fn stream(&self) -> &str {
        &self.stream
    }

    /// Returns the subject prefix, without the dot. May be empty.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the subject filter that a stream needs to capture every topic.
    #[must_use]
    pub fn filter(&self) -> String {
        if self.prefix.is_empty() { ">".to_owned() } else { format!("{}.>", self.prefix) }
    }

    /// The servers in the URL. Never empty.
    pub(crate) fn seeds(&self) -> &[Endpoint] {
        &self.seeds
    }

    fn servers(&self) -> String {
        Endpoint::join(&self.seeds)
    }

    pub(crate) fn discover(&self) -> bool {
        !self.parameters.seeds_only
    }

    pub(crate) fn tls_first(&self) -> bool {
        self.parameters.tls_first
    }

    pub(crate) fn replicas(&self) -> Option<u8> {
        self.parameters.replicas
    }

    pub(crate) fn checks_durability(&self) -> bool {
        !self.parameters.accepts_loss
    }

    pub(crate) fn domain(&self) -> Option<&str> {
        self.parameters.domain.as_deref()
    }

    /// The subject prefix of the JetStream API.
    pub(crate) fn api(&self) -> String {
        self.domain().map_or_else(|| "$JS.API".to_owned(), |domain| format!("$JS.{domain}.API"))
    }

    /// The subject of an operation on the stream, such as `INFO`.
    pub(crate) fn stream_api(&self, operation: &str) -> String {
        format!("{}.STREAM.{operation}.{}", self.api(), self.stream)
    }

    /// Whether TLS is required.
    pub(crate) fn tls(&self) -> bool {
        self.tls
    }

    /// Whether to create the stream if it is missing.
    pub(crate) fn create(&self) -> bool {
        self.parameters.create
    }

    pub(crate) fn naming(&self) -> &Naming {
        &self.parameters.naming
    }

    pub(crate) fn other_topics(&self) -> OtherTopics {
        self.parameters.other_topics
    }

    pub(crate) fn ownership(&self) -> &Ownership {
        &self.parameters.ownership
    }

    pub(crate) fn files(&self) -> &Files {
        &self.parameters.files
    }

    pub(crate) fn login(&self) -> Option<&Login> {
        self.login.as_ref()
    }
}

impl fmt::Display for NatsAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.tls { "tls" } else { "nats" };
        write!(f, "{scheme}://{}/{}", self.servers(), self.stream)?;
        if self.prefix != self.stream {
            write!(f, "?prefix={}", self.prefix)?;
        }
        if let Some(domain) = self.domain() {
            let separator = if self.prefix == self.stream { '?' } else { '&' };
            write!(f, "{separator}domain={domain}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for NatsAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NatsAddress({self})")
    }
}

fn refused(reason: impl Into<String>) -> Error {
    Error::invalid("reading a NATS URL", reason).advice(EXAMPLE)
}

/// NATS tools write a list as `nats://a,nats://b`.
fn strip_repeated_schemes(rest: &str, tls: bool) -> Result<String> {
    let (same, other) = if tls { (",tls://", ",nats://") } else { (",nats://", ",tls://") };
    if rest.contains(other) {
        return Err(refused("all servers must have the same scheme"));
    }
    if rest.split_once(same).is_some_and(|(_, later)| later.contains('@')) {
        return Err(refused("give the user and password once, before the first server"));
    }
    Ok(rest.replace(same, ","))
}

fn parse_login(text: &str) -> Result<Login> {
    let decoded = |part: &str| {
        percent::decode(part)
            .map(std::borrow::Cow::into_owned)
            .ok_or_else(|| refused("invalid percent-encoding in the user or password"))
    };
    if matches!(text, "" | ":") {
        return Err(refused("there is nothing before the `@`"));
    }
    match text.split_once(':') {
        None => Ok(Login::Token(decoded(text)?)),
        Some((user, password)) => {
            Ok(Login::Password { user: decoded(user)?, password: decoded(password)? })
        }
    }
}

pub(super) fn parse_endpoint(text: &str) -> Result<Endpoint> {
    Endpoint::parse(text, PORT_DEFAULT).map_err(refused)
}

fn parse_stream(text: &str) -> Result<String> {
    if text.is_empty() {
        return Err(refused("no stream name"));
    }
    let stream = percent::decode(text)
        .ok_or_else(|| refused("invalid percent-encoding in the stream name"))?
        .into_owned();
    let forbidden =
        |c: char| matches!(c, '.' | '*' | '>' | '/' | '\\') || c.is_whitespace() || c.is_control();
    if stream.contains(forbidden) || stream.len() > 255 {
        return Err(refused(format!(
            "{stream:?} is not a valid stream name: no dots, wildcards, slashes or whitespace, \
             at most 255 bytes"
        )));
    }
    Ok(stream)
}

fn check_prefix(prefix: &str) -> Result<()> {
    let forbidden = |c: char| matches!(c, '*' | '>' | '%') || c.is_whitespace() || c.is_control();
    let reserved = prefix.starts_with('$') || prefix.starts_with("_INBOX");
    let gap = !prefix.is_empty() && prefix.split('.').any(str::is_empty);
    if reserved || gap || prefix.contains(forbidden) || prefix.len() > 255 {
        return Err(refused(format!(
            "{prefix:?} is not a valid prefix: use dot-separated tokens without wildcards, `%` \
             or whitespace, not starting with `$` or _INBOX, at most 255 bytes"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use sendoff_core::ErrorKind;

    use super::{Login, NatsAddress};

    #[test]
    fn a_url_is_taken_apart_and_shown_without_its_password() {
        let address =
            NatsAddress::parse("nats://me:p%40ss@broker.example:5222/ORDERS?prefix=shop.eu")
                .unwrap();
        assert_eq!(address.servers(), "broker.example:5222");
        assert_eq!(address.stream(), "ORDERS");
        assert_eq!(address.prefix(), "shop.eu");
        assert_eq!(address.filter(), "shop.eu.>");
        assert!(
            address.login()
                == Some(&Login::Password { user: "me".to_owned(), password: "p@ss".to_owned() })
        );
        let shown = "nats://broker.example:5222/ORDERS?prefix=shop.eu";
        assert_eq!(address.to_string(), shown);
        assert_eq!(format!("{address:?}"), format!("NatsAddress({shown})"));
    }

    #[test]
    fn a_seed_list_may_repeat_the_scheme() {
        for servers in ["a,[::1]:2,c:3", "a,nats://[::1]:2,nats://c:3"] {
            let address = NatsAddress::parse(&format!("nats://me:p,w@{servers}/S?domain=hub"));
            assert_eq!(address.unwrap().to_string(), "nats://a:4222,[::1]:2,c:3/S?domain=hub");
        }
    }

    #[test]
    fn port_and_prefix_have_defaults() {
        let address = NatsAddress::parse("nats://localhost/ORDERS").unwrap();
        assert_eq!(address.to_string(), "nats://localhost:4222/ORDERS");
        assert_eq!(address.prefix(), "ORDERS");
        let address = NatsAddress::parse("nats://[::1]/ORDERS?prefix=").unwrap();
        assert_eq!(address.servers(), "[::1]:4222");
        assert_eq!(address.filter(), ">");
        let address = NatsAddress::parse("tls://host:1/ORDERS?prefix=a&create=true").unwrap();
        assert_eq!(address.to_string(), "tls://host:1/ORDERS?prefix=a");
        assert!(address.tls() && address.create());
        let address = NatsAddress::parse("nats://s3cret@localhost/ORDERS").unwrap();
        assert!(address.login() == Some(&Login::Token("s3cret".to_owned())));
    }

    #[test]
    fn a_malformed_url_is_refused_with_the_reason_and_an_example() {
        for (url, reason) in [
            ("http://host/S", "does not begin with nats://"),
            ("nats:host/S", "does not begin with nats://"),
            ("tls:host/S", "does not begin with nats:// or tls://"),
            ("nats://host/S?prefix=&create=true", "requires a non-empty prefix"),
            ("nats://host:4222", "no stream name"),
            ("nats://host:4222/", "no stream name"),
            ("nats://:4222/S", "no host"),
            ("nats://a,/S", "no host"),
            ("nats://a,tls://b/S", "the same scheme"),
            ("nats://u:p@a,nats://u:p@b/S", "user and password once"),
            ("nats:///S", "no host"),
            ("nats://@host/S", "nothing before the `@`"),
            ("nats://:@host/S", "nothing before the `@`"),
            ("nats://host:/S", "the port is not a number"),
            ("nats://host:0/S", "the port is not a number"),
            ("nats://host:65536/S", "the port is not a number"),
            ("nats://[::1/S", "not closed"),
            ("nats://[::1]4222/S", "the port is not a number"),
            ("nats://host/A.B", "not a valid stream name"),
            ("nats://host/A/B", "not a valid stream name"),
            ("nats://host/A%zz", "invalid percent-encoding"),
            ("nats://host/S?", "unknown parameter"),
            ("nats://host/S?prefx=a", "unknown parameter"),
            ("nats://host/S?prefix=a&prefix=b", "`prefix` is given twice"),
            ("nats://host/S?prefix=a..b", "not a valid prefix"),
            ("nats://host/S?prefix=a.*", "not a valid prefix"),
            ("nats://host/S?prefix=$JS.API", "not a valid prefix"),
            ("nats://host/S?prefix=_INBOX.a", "not a valid prefix"),
        ] {
            let error = NatsAddress::parse(url).expect_err(url);
            assert_eq!(error.kind(), ErrorKind::Invalid, "{url}");
            let text = error.to_string();
            assert!(text.contains(reason), "{url}: {text}");
            assert!(text.contains("nats://127.0.0.1:4222/ORDERS"), "{url}: {text}");
        }
    }

    #[test]
    fn a_password_is_in_no_message_however_the_url_is_broken() {
        for url in [
            "nats://me:hush/hush@host/S",
            "nats://me:hush@host:x/S",
            "nats://me:hush@/S",
            "nats://me:hush%zz@host/S",
            "nats://me:hush#@host/S",
            "nats://me:hush@host",
            "nats://me:hush@host/S?hush@",
            "nats://me:hush",
            "nats://me:hush@a,nats://me:hush@b/S",
            "tls://me:hush@host/S?hush",
            "tls://me:hush@host/S?hush=hush",
            "tls://hush@host/S?credentials=hush",
            "http://me:hush@host/S",
        ] {
            let error = NatsAddress::parse(url).expect_err(url);
            assert!(!format!("{error} {error:?}").contains("hush"), "{url}: {error}");
        }
    }
}
