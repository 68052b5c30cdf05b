//! librdkafka's configuration: what the URL says, our defaults, and what the guarantees depend on.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;
use sendoff_core::backend::Options;

use super::creation_rule::{CREATE_TOPICS, Rule};
use super::login::{OAUTHBEARER, Source, TokenAdmin, Tokens};
use crate::broker_url::{BrokerUrl, TlsFiles};

/// Other spellings, which would bypass a check or compete with a default.
const ALIASES: [(&str, &str); 10] = [
    ("request.required.acks", "acks"),
    ("metadata.broker.list", "bootstrap.servers"),
    ("message.send.max.retries", "retries"),
    ("auto.commit.enable", "enable.auto.commit"),
    ("queue.buffering.max.ms", "linger.ms"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("message.timeout.ms", "delivery.timeout.ms"),
    ("max.in.flight.requests.per.connection", "max.in.flight"),
    ("sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"),
    ("sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"),
];

/// Azure Event Hubs closes a connection at a request over 1,046,528 bytes, and after 240 s of silence.
/// It throttles by responding late.
const EVENT_HUBS: [(&str, &str); 5] = [
    ("delivery.timeout.ms", "60000"),
    ("request.timeout.ms", "60000"),
    ("message.max.bytes", "1000000"),
    ("connections.max.idle.ms", "180000"),
    ("metadata.max.age.ms", "180000"),
];

/// Properties that can only prevent delivery. They are ignored, because releases accepted them.
const IGNORED: [&str; 4] = [
    "api.version.request",
    "broker.version.fallback",
    "internal.termination.signal",
    "topic.blacklist",
];

/// How much longer than `delivery.timeout.ms` a record may wait for a broker that is throttling.
const THROTTLE_WAIT_MAX: Duration = Duration::from_secs(24);

/// Why a property cannot have this value, if it cannot.
fn refusal(name: &str, value: &str) -> Option<&'static str> {
    Some(match (name, value) {
        ("acks", "all" | "-1")
        | ("enable.idempotence", "true")
        | ("partitioner", "murmur2_random")
        | ("isolation.level", "read_committed")
        | ("max.in.flight", "1" | "2" | "3" | "4" | "5") => return None,
        ("acks", _) => "a broker failure would lose acknowledged messages",
        ("enable.idempotence" | "enable.gapless.guarantee" | "queuing.strategy", _)
        | ("max.in.flight" | "retries", _) => "a key's messages could be reordered",
        ("partitioner", _) => "keys are partitioned as by the Java client",
        ("delivery.report.only.error", _) => "every publish needs a confirmation",
        ("transactional.id", _) => "the relay does not use Kafka transactions",
        ("isolation.level", _) => "aborted records would be applied",
        ("enable.auto.commit" | "enable.auto.offset.store" | "offset.store.method", _)
        | ("enable.partition.eof", _) => "Sendoff manages offsets, to commit only handled records",
        ("bootstrap.servers", _) => "list the brokers before the path",
        ("group.id", _) => "use `group`",
        ("ssl.key.pem", _) => "a private key in a URL could be displayed; use `key`",
        ("plugin.library.paths", _) => "plugins can change any other property",
        _ if name.starts_with("test.") => "messages would go to a mock cluster",
        _ => return None,
    })
}

/// Moves the URL's properties to `given`, under their usual names. Says which ones it ignores.
fn take_properties(
    url: &mut BrokerUrl,
    given: &mut BTreeMap<String, String>,
) -> Result<Vec<String>, String> {
    let mut ignored = Vec::new();
    for (name, value) in url.parameters.take_prefixed("") {
        // librdkafka also accepts topic properties with this prefix.
        let bare = name.trim_start_matches("topic.");
        let alias = ALIASES.iter().find(|(alias, _)| *alias == bare).map(|(_, name)| *name);
        let bare = alias.unwrap_or(bare);
        if let Some(reason) = refusal(bare, &value) {
            return Err(format!("`{name}` cannot be changed: {reason}"));
        }
        if IGNORED.contains(&name.as_str()) {
            ignored.push(format!("`{name}` is ignored, because it can prevent delivery"));
            continue;
        }
        let name = if alias.is_some() || bare == "delivery.timeout.ms" { bare } else { &name };
        given.insert(name.to_owned(), value);
    }
    Ok(ignored)
}

/// Validated properties. Not `Debug`, because of passwords.
#[derive(Clone)]
pub(super) struct Properties {
    given: BTreeMap<String, String>,
    pub(super) delivery_timeout: Duration,
    pub(super) record_bytes_max: usize,
    pub(super) batch_bytes_max: usize,
    pub(super) is_event_hubs: bool,
    /// For OAuth and IAM.
    pub(super) tokens: Option<Arc<Tokens>>,
    pub(super) creation: Vec<Rule>,
    /// What is not used as given, and why.
    pub(super) adjustments: Vec<String>,
}

impl Properties {
    pub(super) fn from_url(mut url: BrokerUrl, options: &Options) -> Result<Self, String> {
        // Before any call into librdkafka. This disables OpenSSL's atexit cleanup, which races with
        // exiting threads and corrupts the heap.
        openssl_sys::init();
        let files = url.parameters.tls_files()?;
        // NAMESPACE.servicebus.windows.net, or another suffix in a national cloud.
        let is_event_hubs = url.hosts().to_ascii_lowercase().contains(".servicebus.");
        let defaults = EVENT_HUBS.into_iter().filter(|_| is_event_hubs);
        let mut given: BTreeMap<_, _> =
            defaults.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let mut adjustments = take_properties(&mut url, &mut given)?;
        let (cert, key) = files.client.unzip();
        let path = |path: Option<PathBuf>| Some(path?.display().to_string());
        let from_url = [
            ("bootstrap.servers", Some(url.hosts())),
            ("sasl.username", url.user),
            ("sasl.password", url.password),
            ("ssl.ca.location", path(files.ca)),
            ("ssl.certificate.location", path(cert)),
            ("ssl.key.location", path(key)),
        ];
        given.extend(from_url.into_iter().filter_map(|(name, value)| Some((name.into(), value?))));
        let tls = url.scheme == "kafkas";
        let tokens = Source::take(&mut given, options, tls)?.map(Tokens::new);
        set_protocol(&mut given, tls)?;
        for (name, value) in &given {
            // librdkafka's own message quotes the value.
            ClientConfig::new().set(name, value).create_native_config().map_err(|_| {
                format!("{name:?} is not a librdkafka property, or its value is invalid")
            })?;
        }
        let number = |name: &str, default: usize, range: RangeInclusive<usize>| {
            let value = given.get(name).map_or(Some(default), |text| text.parse().ok());
            let value = value.filter(|value| range.contains(value));
            value.ok_or_else(|| format!("`{name}` must be {} to {}", range.start(), range.end()))
        };
        let timeout_ms = number("delivery.timeout.ms", 4_000, 100..=3_000_000)?;
        // The broker's default.
        let record_bytes_max = number("message.max.bytes", 1_048_588, 1_000..=1_000_000_000)?;
        let batch_bytes_max = number("batch.size", 1_000_000, 1..=1_000_000_000)?;
        // librdkafka accepts a fraction.
        let linger_ms =
            given.get("linger.ms").and_then(|text| text.split('.').next()?.parse().ok());
        // A publish may have to connect, and an ordered run lingers twice.
        let timeout_min_ms = (3 * linger_ms.unwrap_or(0_usize)).max(1_000);
        let mut raise = |name: &str, value: Option<usize>, least: usize, reason: &str| {
            if value.or_else(|| given.get(name)?.parse().ok()).is_some_and(|value| value < least) {
                adjustments.push(format!("`{name}` is raised to {least}, to {reason}"));
                given.insert(name.to_owned(), least.to_string());
            }
        };
        let for_linger = "allow for connecting and `linger.ms`";
        raise("delivery.timeout.ms", Some(timeout_ms), timeout_min_ms, for_linger);
        let record_kib = record_bytes_max.div_ceil(1_024);
        raise("queue.buffering.max.kbytes", None, record_kib, "hold the largest record");
        raise("receive.message.max.bytes", None, 1_000_000, "hold a cluster's metadata");
        Ok(Self {
            delivery_timeout: Duration::from_millis(timeout_ms.max(timeout_min_ms) as u64),
            record_bytes_max,
            batch_bytes_max,
            adjustments,
            is_event_hubs,
            tokens,
            creation: Rule::parse_list(options.text(&CREATE_TOPICS).unwrap_or("[]"))?,
            given,
        })
    }

    /// The delivery timeout under a quota.
    pub(super) fn throttled_timeout(&self) -> Duration {
        self.delivery_timeout + THROTTLE_WAIT_MAX
    }

    /// With OAuth or IAM, the replacement for librdkafka's admin client.
    pub(super) fn token_admin(&self) -> Option<TokenAdmin> {
        let file = |name| self.given.get(&format!("ssl.{name}.location")).map(PathBuf::from);
        let files = TlsFiles { ca: file("ca"), client: file("certificate").zip(file("key")) };
        let has_tls = self.given.get("security.protocol").is_some_and(|it| it.ends_with("ssl"));
        let (tokens, timeout) = (self.tokens.clone()?, self.delivery_timeout);
        Some(TokenAdmin { tokens, tls: has_tls.then_some(files), timeout })
    }

    /// The given properties over `defaults`.
    pub(super) fn config(&self, defaults: &[(&str, &str)]) -> ClientConfig {
        let common = [
            ("client.id", "sendoff"),
            ("socket.keepalive.enable", "true"),
            ("reconnect.backoff.ms", "50"),
        ];
        let given = self.given.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let mut config = ClientConfig::new();
        for (name, value) in common.into_iter().chain(defaults.iter().copied()).chain(given) {
            if name != "delivery.timeout.ms" {
                config.set(name, value);
            }
        }
        let has_ca = self.given.keys().any(|name| name.starts_with("ssl.ca"));
        if let Some(location) = ca_from_environment().filter(|_| !has_ca) {
            config.set("ssl.ca.location", location);
        }
        config.set_log_level(RDKafkaLogLevel::Debug);
        config
    }
}

/// With a statically linked OpenSSL, librdkafka searches the usual places for certificates and
/// ignores OpenSSL's variables.
#[expect(unexpected_cfgs, reason = "scripts/package sets it")]
fn ca_from_environment() -> Option<String> {
    if !cfg!(sendoff_portable) {
        return None;
    }
    let values = ["SSL_CERT_FILE", "SSL_CERT_DIR"].map(std::env::var_os);
    let found = values.iter().flatten().flat_map(std::env::split_paths).find(|path| path.exists());
    found.map(|path| path.display().to_string())
}

fn set_protocol(given: &mut BTreeMap<String, String>, tls: bool) -> Result<(), String> {
    let any = |prefix| given.keys().any(|name| name.starts_with(prefix));
    let sasl = any("sasl.");
    if !tls && any("ssl.") {
        return Err("TLS parameters need kafkas://".to_owned());
    }
    if sasl && given.get("sasl.mechanism").is_none_or(|name| name != OAUTHBEARER) {
        if !(any("sasl.username") && any("sasl.password")) {
            return Err("SASL needs a user and a password".to_owned());
        }
        let mechanism = given.entry("sasl.mechanism".to_owned()).or_insert("PLAIN".to_owned());
        mechanism.make_ascii_uppercase();
        if !["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"].contains(&mechanism.as_str()) {
            return Err(
                "`sasl.mechanism` must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER \
                        or AWS_MSK_IAM"
                    .to_owned(),
            );
        }
    }
    let protocol = match (sasl, tls) {
        (false, false) => "plaintext",
        (false, true) => "ssl",
        (true, false) => "sasl_plaintext",
        (true, true) => "sasl_ssl",
    };
    match given.insert("security.protocol".to_owned(), protocol.to_owned()) {
        Some(other) if !other.eq_ignore_ascii_case(protocol) => {
            Err("`security.protocol` contradicts the URL: use kafkas:// for TLS, and \
                 user:password@ for SASL"
                .to_owned())
        }
        _ => Ok(()),
    }
}
