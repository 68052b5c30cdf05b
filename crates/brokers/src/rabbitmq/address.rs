//! Parses `amqp:` and `amqps:` URLs.

use std::fmt;
use std::num::{NonZeroU16, NonZeroU32, NonZeroUsize};
use std::time::Duration;

use lapin::types::ShortString;
use lapin::uri::{AMQPUri, SASLMechanism};
use sendoff_core::{Error, Result};

use crate::broker_url::{BrokerUrl, TlsFiles};
use crate::endpoint::Endpoint;
use crate::naming::Naming;
use crate::other_topics::OtherTopics;
use crate::owner::Ownership;
use crate::percent;
use crate::roles::Effect::{Always, Never, With};
use crate::roles::Usage;

pub(super) const EXAMPLE: &str = "amqp://127.0.0.1:5672/shop?exchange=orders";

/// No RabbitMQ server can be configured to accept more.
const BODY_BYTES_MAX: usize = 512 << 20;
const HEARTBEAT_SECONDS: u16 = 10;
/// RabbitMQ 4's default. AMQP does not tell a client a queue's limit.
const DELIVERY_LIMIT: i64 = 20;

pub(super) const PARAMETERS: &[Usage] = &[
    Usage::publishing_only(&["max_message_size"]),
    Usage::consuming_only(&[
        "prefetch",
        "delivery_limit",
        "id_header",
        "key_header",
        "other_topics",
        "owner",
    ]),
    Usage { names: &["exchange"], publishing: Always, consuming: With(&["create=true"]) },
    Usage { names: &["queue"], publishing: With(&["create=true"]), consuming: Always },
    Usage { names: &["shared"], publishing: With(&["create=true", "queue"]), consuming: Always },
    Usage {
        names: &["binding_key"],
        publishing: With(&["create=true", "exchange", "queue"]),
        consuming: With(&["create=true", "exchange"]),
    },
    // Only `doctor` reads it.
    Usage { names: &["management"], publishing: Never, consuming: Never },
];

pub(super) struct Address {
    /// The URL without credentials.
    pub(super) shown: String,
    pub(super) endpoints: Vec<Endpoint>,
    /// Credentials, virtual host and tuning. Its host is not used.
    pub(super) login: AMQPUri,
    pub(super) is_tls: bool,
    pub(super) tls_files: TlsFiles,
    pub(super) timeout: Duration,
    /// Empty for the default exchange.
    pub(super) exchange: ShortString,
    pub(super) queue: Option<ShortString>,
    pub(super) binding_key: ShortString,
    pub(super) create: bool,
    pub(super) shared: bool,
    pub(super) prefetch: u16,
    /// How often a quorum queue redelivers a message before it drops it.
    pub(super) delivery_limit: Option<u64>,
    pub(super) naming: Naming,
    pub(super) other_topics: OtherTopics,
    pub(super) ownership: Ownership,
    pub(super) body_bytes_max: usize,
    pub(super) management: Option<BrokerUrl>,
}

impl Address {
    pub(super) fn parse(url: &str) -> Result<Self> {
        Self::read(url).map_err(|detail| {
            Error::invalid("reading a RabbitMQ URL", detail)
                .advice(format!("use a URL like {EXAMPLE}"))
        })
    }

    fn read(url: &str) -> Result<Self, String> {
        let mut url = BrokerUrl::parse(url, &[("amqp", 5672), ("amqps", 5671)])?;
        let login = login(&mut url)?;
        let shown = format!("{}://{}/{}", url.scheme, url.hosts(), escape(&login.vhost));
        let mut query = url.parameters;
        let mut name = |what| query.take(what).map(|name| short(what, &name)).transpose();
        let (exchange, queue, binding_key) =
            (name("exchange")?, name("queue")?, name("binding_key")?);
        let names = [("exchange", &exchange), ("queue", &queue)].into_iter();
        let names: Vec<_> = names
            .filter_map(|(what, name)| Some(format!("{what}={}", escape(name.as_ref()?.as_str()))))
            .collect();
        let timeout_ms = query.parse("connection_timeout")?.map_or(3_000, NonZeroU32::get);

        // As on the server, a negative limit is none. The queue that `create` makes has none.
        let create = query.parse("create")?.unwrap_or(false);
        let delivery_limit = query.parse("delivery_limit")?.or((!create).then_some(DELIVERY_LIMIT));

        let address = Self {
            shown: if names.is_empty() { shown } else { format!("{shown}?{}", names.join("&")) },
            endpoints: url.endpoints,
            login,
            is_tls: url.scheme == "amqps",
            tls_files: query.tls_files()?,
            timeout: Duration::from_millis(timeout_ms.into()),
            exchange: exchange.unwrap_or_default(),
            queue,
            binding_key: binding_key.unwrap_or_else(|| "#".into()),
            create,
            delivery_limit: delivery_limit.and_then(|limit| limit.try_into().ok()),
            naming: Naming::take(&mut query)?,
            other_topics: OtherTopics::parse(query.take("other_topics").as_deref())?,
            ownership: Ownership::parse(query.take("owner").as_deref())?,
            shared: query.parse("shared")?.unwrap_or(false),
            prefetch: query.parse("prefetch")?.map_or(1_000, NonZeroU16::get),
            body_bytes_max: query
                .parse("max_message_size")?
                .map_or(BODY_BYTES_MAX, NonZeroUsize::get),
            management: query
                .take("management")
                .map(|url| BrokerUrl::parse(&url, &[("http", 80), ("https", 443)]))
                .transpose()
                .map_err(|detail| format!("invalid `management` URL: {detail}"))?,
        };
        query.finish()?;
        address.validate()?;
        Ok(address)
    }

    pub(super) fn heartbeat(&self) -> Duration {
        Duration::from_secs(self.login.query.heartbeat.unwrap_or(HEARTBEAT_SECONDS).into())
    }

    fn validate(&self) -> Result<(), &'static str> {
        if !self.is_tls && self.tls_files != TlsFiles::default() {
            return Err("TLS files require amqps://");
        }
        let is_external = self.login.query.auth_mechanism == Some(SASLMechanism::External);
        if is_external && self.tls_files.client.is_none() {
            return Err("auth_mechanism=external requires a client certificate and key");
        }
        if self.queue.as_ref().is_some_and(ShortString::is_empty) {
            return Err("the queue name is empty");
        }
        Ok(())
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

fn login(url: &mut BrokerUrl) -> Result<AMQPUri, String> {
    // The defaults are `guest:guest` and the virtual host `/`.
    let mut login = AMQPUri::default();
    if url.user.is_some() || url.password.is_some() {
        login.authority.userinfo.username = url.user.take().unwrap_or_default();
        login.authority.userinfo.password = url.password.take().unwrap_or_default();
    }
    if !url.path.is_empty() {
        login.vhost = short("virtual host", &url.path)?.into();
    }
    login.query.heartbeat =
        Some(url.parameters.parse("heartbeat")?.map_or(HEARTBEAT_SECONDS, NonZeroU16::get));
    let mechanism = url.parameters.take("auth_mechanism").map(|name| name.to_ascii_lowercase());
    login.query.auth_mechanism = Some(match mechanism.as_deref() {
        None | Some("plain") => SASLMechanism::Plain,
        Some("external") => SASLMechanism::External,
        Some(_) => return Err("auth_mechanism must be plain or external".to_owned()),
    });
    Ok(login)
}

/// Converts to AMQP's short string. lapin's `From` panics on longer text.
pub(super) fn short(what: &str, text: &str) -> Result<ShortString, String> {
    ShortString::try_new(text)
        .map_err(|_| format!("the {what} is {} bytes long; AMQP allows 255", text.len()))
}

/// Percent-encodes a name for a URL.
pub(super) fn escape(name: &str) -> String {
    percent::encode(name, |c| !c.is_ascii_alphanumeric() && !"-_.".contains(c)).into_owned()
}

#[cfg(test)]
mod tests {
    use super::Address;

    #[test]
    fn the_displayed_address_has_defaults_and_no_credentials() {
        for (url, shown) in [
            ("amqp://a", "amqp://a:5672/%2F"),
            ("amqp://a/%2f?queue=q&management=http://u:secret%40a", "amqp://a:5672/%2F?queue=q"),
            ("amqps://u:secret@a,b:1/v?exchange=x%20y", "amqps://a:5671,b:1/v?exchange=x%20y"),
        ] {
            assert_eq!(format!("{:?}", Address::parse(url).unwrap()), shown);
        }
    }

    #[test]
    fn an_invalid_url_is_rejected_with_the_rule() {
        let long = "x".repeat(256);
        for (rest, rule) in [
            (long.as_str(), "AMQP allows 255"),
            (&format!("v?exchange={long}"), "AMQP allows 255"),
            ("v?prefetch=0", "prefetch"),
            ("v?ca=ca.pem", "amqps://"),
            ("v?auth_mechanism=external", "client certificate"),
            ("v?exchnage=x", "parameter"),
        ] {
            let error =
                Address::parse(&format!("amqp://u:secret@a/{rest}")).unwrap_err().to_string();
            assert!(error.contains(rule) && !error.contains("secret"), "{error}");
        }
    }
}
