//! The program's own settings, each declared once. Backends declare theirs in their drivers.

use std::sync::LazyLock;

use sendoff_brokers::target_drivers;
use sendoff_core::backend::{Setting, SettingKind as Kind};
use sendoff_formats::debezium::SETTINGS as DEBEZIUM;
use sendoff_stores::store_drivers;

use super::value::{check_named_tokens, check_secrets};

/// Declares a constant per setting, and a list of them all.
macro_rules! settings {
    ($group:ident: $($name:ident = $setting:expr;)+) => {
        $(pub(crate) const $name: Setting = $setting;)+
        pub(crate) const $group: &[Setting] = &[$($name),+];
    };
}

settings! { GENERAL:
    STORE = Setting::new("store", Kind::Text).flag("store", "URL").help("Store to use");
    TO = Setting::new("to", Kind::Text).flag("to", "URL").help("Target to publish to");
    SOURCE = Setting::new("source", Kind::Text).default("sendoff").flag("source", "SOURCE")
        .help("Name of the sender; with the id, it identifies a message");
    BODY_BYTES_MAX = Setting::new("body_bytes_max", Kind::Bytes)
        .default("16MiB").flag("body-bytes-max", "SIZE").help("Largest body that `send` accepts");
}

settings! { RELAY:
    RELAY_MODE = Setting::new("relay.mode", Kind::Word(&["lanes", "row-locks", "wal"]))
        .default("lanes").flag("mode", "MODE")
        .help("How messages are read: leased lanes, locked rows, or PostgreSQL's logical replication");
    RELAY_BATCH = Setting::new("relay.batch", Kind::Count).default("1").flag("batch", "N")
        .help("Rows per row-lock claim (1000 with a layout); a crash can duplicate this many");
    RELAY_LEASE = Setting::new("relay.lease", Kind::Duration)
        .default("10s").flag("lease", "DURATION")
        .help("Lease duration: how long other relays wait after this one crashes");
    RELAY_PUBLISH_TIMEOUT = Setting::new("relay.publish_timeout", Kind::Duration)
        .default("5s").flag("publish-timeout", "DURATION")
        .help("Timeout for one publish; if set, it must be shorter than the lease. Kafka and webhooks default to 30s");
    RELAY_POLL = Setting::new("relay.poll", Kind::Duration)
        .default("200ms").flag("poll", "DURATION")
        .help("Time between polls when idle; polls are quicker while messages flow");
    RELAY_IN_FLIGHT = Setting::new("relay.in_flight", Kind::Count)
        .default("2000").flag("in-flight", "N")
        .help("Maximum concurrent publishes per target; a target may allow fewer");
    RELAY_WINDOW_ROWS = Setting::new("relay.window_rows", Kind::Count)
        .default("12000").flag("window-rows", "N")
        .help("Maximum messages in memory; at least the in-flight limit");
    RELAY_WINDOW_BYTES = Setting::new("relay.window_bytes", Kind::Bytes)
        .default("32MiB").flag("window-bytes", "SIZE")
        .help("Maximum message bytes in memory; a single message may exceed it");
    RELAY_SETTLE_ROWS = Setting::new("relay.settle_rows", Kind::Count)
        .default("1000").flag("settle-rows", "N")
        .help("Maximum publish results per database write");
    RELAY_BACKOFF_FIRST = Setting::new("relay.backoff_first", Kind::Duration)
        .default("200ms").flag("backoff-first", "DURATION")
        .help("Delay after the first failure; doubles with each further failure");
    RELAY_BACKOFF_MAX = Setting::new("relay.backoff_max", Kind::Duration)
        .default("60s").flag("backoff-max", "DURATION").help("Maximum delay after a failure");
    RELAY_ATTEMPTS_MAX = Setting::new("relay.attempts_max", Kind::CountOrNever)
        .default("never").flag("attempts-max", "N")
        .help("Failed attempts before a message is quarantined; outages do not count");
    RELAY_HOLD = Setting::new("relay.hold", Kind::Word(&["key", "all", "none"]))
        .default("key").flag("hold", "SCOPE").help("Which later messages wait for a failed one; a layout defaults to all");
    RELAY_RESOLVE_MEMBERS = Setting::new("relay.resolve_members", Kind::Word(&["on-ack", "on-publish"]))
        .default("on-ack").help("When a batch's member succeeds if only a target takes it; needs lanes");
    RELAY_DRAIN = Setting::new("relay.drain", Kind::Duration)
        .default("0s").flag("drain", "DURATION")
        .help("How long to keep fetching new messages after a stop signal");
    RELAY_SCHEDULES = Setting::new("relay.schedules", Kind::Word(&["on", "off"]))
        .default("on").help("Whether a worker makes the ticks of its schedules");
    RELAY_INTAKE_BACKLOG_MAX = Setting::new("relay.intake_backlog_max", Kind::Count)
        .default("50000").help("Deliveries at which a worker's subscriber stops reading from its broker");
    RELAY_CANCEL_AFTER = Setting::new("relay.cancel_after", Kind::Duration)
        .default("10s").flag("cancel-after", "DURATION")
        .help("When to cancel in-flight publishes after a stop signal; longer than the drain");
    RELAY_LISTEN = Setting::new("relay.listen", Kind::Text).flag("listen", "ADDRESS:PORT")
        .help("Address for health checks, /metrics and /console, such as 127.0.0.1:9464");
    RELAY_ALERT_EVERY = Setting::new("relay.alert_every", Kind::Duration).default("10s")
        .help("Interval between backlog counts for alerts");
    RELAY_ALERT_AGE = Setting::new("relay.alert_age", Kind::DurationOrNever).default("5m")
        .help("Alert when the oldest due message reaches this age");
    RELAY_ALERT_BACKLOG = Setting::new("relay.alert_backlog", Kind::CountOrNever).default("100000")
        .help("Alert when this many messages are due");
    RELAY_ALERT_HELD = Setting::new("relay.alert_held", Kind::CountOrNever).default("10000")
        .help("Alert when this many messages are held");
    RELAY_ALERT_QUARANTINED = Setting::new("relay.alert_quarantined", Kind::CountOrNever)
        .default("1").help("Alert when this many messages are quarantined");
}

settings! { WAL:
    WAL_SLOT = Setting::new("wal.slot", Kind::Text)
        .default("sendoff").flag("slot", "NAME")
        .help("Replication slot that WAL mode reads");
    WAL_PUBLICATION = Setting::new("wal.publication", Kind::Text)
        .default("sendoff").flag("publication", "NAME")
        .help("Publication that contains the layout's table");
    WAL_SPILL_BYTES = Setting::new("wal.spill_bytes", Kind::Bytes)
        .default("1GiB").flag("spill-bytes", "SIZE")
        .help("Slot lag at which waiting messages move to Sendoff's outbox");
    WAL_PREFIX = Setting::new("wal.prefix", Kind::Text)
        .help("Prefix of the `pg_logical_emit_message` calls to publish beside a layout, or `none` to ignore all");
    WAL_TABLES = Setting::new("wal.tables", Kind::Text)
        .help("Comma-separated patterns for the `SCHEMA.TABLE` names to read instead of `layout.table`");
    WAL_CHILD_TABLES = Setting::new("wal.child_tables", Kind::Word(&["publish", "skip"]))
        .default("publish")
        .help("What to do with inserts into tables that inherit from the outbox table");
}

settings! { LAYOUT:
    LAYOUT_NAME = Setting::new("layout.name", Kind::Word(&["messaging", "babelqueue", "debezium", "custom", "none"]))
        .flag("layout", "NAME")
        .help("Use an external table with this layout instead of Sendoff's outbox");
    LAYOUT_RELAYS = Setting::new("layout.relays", Kind::Word(&["one", "many"])).default("one")
        .help("Relays working on the table at once; `many` gives up ordering");
}

settings! { COLUMNS:
    LAYOUT_TABLE = Setting::new("layout.table", Kind::Text)
        .help("Table name, optionally with its schema");
    LAYOUT_ORDER = Setting::new("layout.order", Kind::Text).help("Column to order by, or several separated by commas");
    LAYOUT_ID = Setting::new("layout.id", Kind::Text).help("Id column");
    LAYOUT_SOURCE = Setting::new("layout.source", Kind::Text).help("Source column");
    LAYOUT_TOPIC = Setting::new("layout.topic", Kind::Text).help("Topic column");
    LAYOUT_TOPIC_PREFIX = Setting::new("layout.topic_prefix", Kind::Text)
        .help("Text put before the topic");
    LAYOUT_KEY = Setting::new("layout.key", Kind::Text).help("Key column");
    LAYOUT_HEADERS = Setting::new("layout.headers", Kind::Text)
        .help("Column with headers as a JSON object");
    LAYOUT_EVENT_TYPE = Setting::new("layout.event_type", Kind::Text)
        .help("Column for the `eventType` header");
    LAYOUT_BODY = Setting::new("layout.body", Kind::Text).help("Body column");
    LAYOUT_STATUS = Setting::new("layout.status", Kind::Text).help("Status column");
    LAYOUT_STATUS_WORDS = Setting::new("layout.status_words", Kind::Text)
        .help("Status values for pending (one or several), published and, if there is one, failed");
    LAYOUT_PUBLISHED_AT = Setting::new("layout.published_at", Kind::Text)
        .help("Column for the publish time");
    LAYOUT_DELETE_PUBLISHED = Setting::new("layout.delete_published", Kind::Word(&["true", "false"]))
        .help("Confirms or forbids deleting published rows, as happens without `status` and `published_at`");
    LAYOUT_ATTEMPTS = Setting::new("layout.attempts", Kind::Text)
        .help("Column for the attempt count");
    LAYOUT_LAST_ERROR = Setting::new("layout.last_error", Kind::Text)
        .help("Column for the last error");
    LAYOUT_FAILED_AT = Setting::new("layout.failed_at", Kind::Text)
        .help("Column for the last failure time");
    LAYOUT_QUARANTINED_AT = Setting::new("layout.quarantined_at", Kind::Text)
        .help("Column for the quarantine time");
    LAYOUT_QUARANTINE_REASON = Setting::new("layout.quarantine_reason", Kind::Text)
        .help("Column for the quarantine reason");
    LAYOUT_DUE_AT = Setting::new("layout.due_at", Kind::Text)
        .help("Columns with a time before which a row is not published");
    LAYOUT_TIME_FORMAT = Setting::new("layout.time_format", Kind::Word(&["seconds", "milliseconds", "microseconds", "nanoseconds", "ticks", "julian", "iso", "sql"]))
        .help("How times are written to columns of other types");
    LAYOUT_TIME_ZONE = Setting::new("layout.time_zone", Kind::Text)
        .help("Zone of times that are stored without one: `UTC`, an offset or a name");
    LAYOUT_FILTER = Setting::new("layout.filter", Kind::Text)
        .help("SQL condition for the rows to relay");
    LAYOUT_PENDING = Setting::new("layout.pending", Kind::Text)
        .help("SQL condition for unpublished rows");
    LAYOUT_QUARANTINED = Setting::new("layout.quarantined", Kind::Text)
        .help("SQL condition for quarantined rows");
    LAYOUT_ON_PUBLISHED = Setting::new("layout.on_published", Kind::Text)
        .help("SQL assignments for a published row");
    LAYOUT_ON_FAILED = Setting::new("layout.on_failed", Kind::Text)
        .help("SQL assignments for a row that failed and stays pending");
    LAYOUT_ON_QUARANTINED = Setting::new("layout.on_quarantined", Kind::Text)
        .help("SQL assignments for a quarantined row");
    LAYOUT_ON_REQUEUED = Setting::new("layout.on_requeued", Kind::Text)
        .help("SQL assignments for a requeued row");
    LAYOUT_UNPUBLISHABLE = Setting::new("layout.unpublishable", Kind::Word(&["block", "skip"]))
        .help("What a row that can never be published does if the table cannot record that; by default it blocks");
}

settings! { SERVE:
    SERVE_LISTEN = Setting::new("serve.listen", Kind::Text)
        .default("127.0.0.1:8080").flag("listen", "ADDRESS:PORT")
        .help("Address to listen on; beyond loopback, put a TLS proxy in front");
    SERVE_TOKENS = Setting::new("serve.tokens", Kind::Secret(check_secrets::<16>))
        .help("Comma-separated bearer tokens of at least 16 visible ASCII characters");
    SERVE_CALLBACK_SECRET = Setting::new("serve.callback_secret", Kind::Secret(check_secrets::<32>))
        .help("Comma-separated secrets of at least 32 characters; the first signs, all verify");
    SERVE_PUBLIC_URL = Setting::new("serve.public_url", Kind::Text)
        .help("Base of the URLs that `barrier token` prints");
    SERVE_CONNECTIONS = Setting::new("serve.connections", Kind::Count)
        .default("256").flag("connections", "N")
        .help("Maximum concurrent connections; further ones wait");
    SERVE_REQUEST_TIMEOUT = Setting::new("serve.request_timeout", Kind::Duration)
        .default("30s").flag("request-timeout", "DURATION").help("Timeout for one request");
}

settings! { CONSUME:
    CONSUME_FROM = Setting::new("consume.from", Kind::Text)
        .flag("from", "URL")
        .help("Topic, stream or queue that `consume` reads");
    CONSUME_TO = Setting::new("consume.to", Kind::Text)
        .flag("to", "URL")
        .help("HTTP or HTTPS URL of the application's handler");
    CONSUME_CONSUMER = Setting::new("consume.consumer", Kind::Text)
        .flag("consumer", "NAME")
        .help("Consumer name on the broker and in the inbox quarantine");
    CONSUME_ORDER = Setting::new("consume.order", Kind::Word(&["key", "none"]))
        .default("key").flag("order", "ORDER")
        .help("`key` keeps order per key, with one active process; `none` lets processes share the work");
    CONSUME_IN_FLIGHT = Setting::new("consume.in_flight", Kind::Count)
        .default("8").flag("in-flight", "N")
        .help("Maximum concurrent requests, up to 10000");
    CONSUME_ATTEMPTS_MAX = Setting::new("consume.attempts_max", Kind::CountOrNever)
        .default("never").flag("attempts-max", "N")
        .help("Failed attempts before a message is quarantined; outages do not count");
    CONSUME_CONTINUE_AFTER_QUARANTINE = Setting::new("consume.continue_after_quarantine", Kind::Word(&["true", "false"]))
        .default("false")
        .help("Let later messages of a key overtake one that is quarantined");
    CONSUME_BACKOFF_FIRST = Setting::new("consume.backoff_first", Kind::Duration)
        .default("200ms").flag("backoff-first", "DURATION")
        .help("Delay after the first failure; doubles with each further failure");
    CONSUME_BACKOFF_MAX = Setting::new("consume.backoff_max", Kind::Duration)
        .default("60s").flag("backoff-max", "DURATION")
        .help("Maximum delay after a failure");
    CONSUME_LEASE = Setting::new("consume.lease", Kind::Duration)
        .default("15s").flag("lease", "DURATION")
        .help("How long a standby waits after the active process crashes");
    CONSUME_CANCEL_AFTER = Setting::new("consume.cancel_after", Kind::Duration)
        .default("10s").flag("cancel-after", "DURATION")
        .help("When to cancel running requests after a stop signal");
    CONSUME_LISTEN = Setting::new("consume.listen", Kind::Text)
        .flag("listen", "ADDRESS:PORT")
        .help("Address for health checks, /metrics and /console, such as 127.0.0.1:9465");
    CONSUME_ACCEPT_SHORT_RETENTION = Setting::new("consume.accept_short_retention", Kind::Word(&["true", "false"]))
        .default("false")
        .help("Start even if the broker can redeliver for longer than the inbox remembers");
}

settings! { ACKS:
    ACKS_FROM = Setting::new("acks.from", Kind::Text).flag("from", "URL")
        .help("Topic or queue that `barrier consume` reads acknowledgements from");
    ACKS_CONSUMER = Setting::new("acks.consumer", Kind::Text)
        .default("barrier-acks").flag("consumer", "NAME")
        .help("Consumer name on the broker and in the inbox quarantine");
    ACKS_BATCH = Setting::new("acks.batch", Kind::Count)
        .default("500").flag("batch", "N")
        .help("Maximum acknowledgements per transaction, up to 5000");
}

settings! { ADMIN:
    ADMIN_OPERATOR_TOKENS = Setting::new("admin.operator_tokens", Kind::Secret(check_named_tokens))
        .help("Comma-separated NAME:TOKEN pairs with full access to the admin API and console");
    ADMIN_READ_TOKENS = Setting::new("admin.read_tokens", Kind::Secret(check_named_tokens))
        .help("Comma-separated NAME:TOKEN pairs with read-only access");
    ADMIN_BODIES = Setting::new("admin.bodies", Kind::Word(&["hidden", "operators"]))
        .default("hidden").help("Who may see message bodies");
    ADMIN_BASE_PATH = Setting::new("admin.base_path", Kind::Text)
        .default("/").help("Path prefix under which a proxy serves the console and the API, such as /sendoff");
}

settings! { LOG:
    LOG_FORMAT = Setting::new("log.format", Kind::Word(&["text", "json"]))
        .default("text").flag("log-format", "FORMAT").help("Format of the logs on stderr");
    LOG_LEVEL = Setting::new("log.level", Kind::Word(&["off", "error", "warn", "info", "debug", "trace"]))
        .default("info").flag("log-level", "LEVEL").help("Log level");
}

/// Every setting, in the order of `config show` and of the reference.
pub(crate) static ALL: LazyLock<Vec<Setting>> = LazyLock::new(|| {
    let (stores, targets) = (store_drivers().settings(), target_drivers().settings());
    [
        GENERAL, &stores, &targets, RELAY, WAL, LAYOUT, COLUMNS, DEBEZIUM, SERVE, CONSUME, ACKS,
        ADMIN, LOG,
    ]
    .concat()
});

/// An array of tables, `[[key]]`. It has no variable, flag or default.
#[derive(Debug)]
pub(crate) struct List {
    /// Its key in the file.
    pub(crate) key: &'static str,
    /// The fully qualified key and kind of each allowed entry. The first is required.
    pub(crate) entries: &'static [(&'static str, Kind)],
}

pub(crate) const LISTS: &[List] = &[List {
    key: "relay.override",
    entries: &[
        ("relay.override.topics", Kind::Topics),
        ("relay.override.hold", Kind::Word(&["key", "none"])),
        ("relay.override.backoff_first", Kind::Duration),
        ("relay.override.backoff_max", Kind::Duration),
        ("relay.override.attempts_max", Kind::CountOrNever),
        ("relay.override.publish_timeout", Kind::Duration),
    ],
}];

impl List {
    /// The name of an entry inside its table.
    pub(crate) fn name_of(&self, entry: &'static str) -> &'static str {
        entry.strip_prefix(self.key).map_or(entry, |name| name.trim_start_matches('.'))
    }
}

/// The setting with this key.
pub(crate) fn find(key: &str) -> Option<&'static Setting> {
    ALL.iter().find(|setting| setting.key == key)
}

/// Whether `key` names a TOML table that holds some of these settings.
pub(super) fn is_table(settings: &[Setting], key: &str) -> bool {
    let mut rests = settings.iter().filter_map(|setting| setting.key.strip_prefix(key));
    rests.any(|rest| rest.starts_with('.'))
}

/// A setting's help, with the words that it accepts.
pub(crate) fn description(setting: &Setting) -> String {
    match setting.kind {
        Kind::Word(words) => format!("{} ({})", setting.help, words.join(", ")),
        Kind::CountOrNever | Kind::DurationOrNever => format!("{} (or never)", setting.help),
        _ => setting.help.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/configuration.md");
    const HEADER: &str = "| Key | Variable | Flag | Default | Description |";

    #[test]
    fn every_setting_has_its_own_variable_a_description_and_a_valid_default() {
        let mut variables = std::collections::BTreeSet::new();
        for setting in ALL.iter() {
            assert!(variables.insert(setting.variable()), "{}", setting.key);
            assert!(!setting.help.is_empty(), "{}", setting.key);
            assert_eq!(setting.default.map_or(Ok(()), |text| setting.kind.check(text)), Ok(()));
        }
    }

    #[test]
    fn every_list_is_in_the_reference() {
        let reference = std::fs::read_to_string(PAGE).unwrap();
        for list in LISTS {
            assert!(reference.contains(&format!("[[{}]]", list.key)), "{}", list.key);
            for (entry, _) in list.entries {
                let name = list.name_of(entry);
                assert!(entry.ends_with(&format!("{}.{name}", list.key)), "{entry}");
                assert!(reference.contains(&format!("`{name}`")), "{entry}");
            }
        }
    }

    #[cfg(feature = "default")]
    #[test]
    fn the_reference_table_equals_the_declarations() {
        let mut table = format!("{HEADER}\n| --- | --- | --- | --- | --- |");
        for setting in ALL.iter() {
            let flag = setting.flag.map(|(long, _)| format!("`--{long}`")).unwrap_or_default();
            let default = setting.default.map(|text| format!("`{text}`")).unwrap_or_default();
            let (key, variable, help) = (setting.key, setting.variable(), description(setting));
            table.push_str(&format!("\n| `{key}` | `{variable}` | {flag} | {default} | {help} |"));
        }
        let page = std::fs::read_to_string(PAGE).unwrap();
        let written = page.split("\n\n").find(|block| block.starts_with(HEADER)).unwrap();
        assert!(written == table, "replace the table in {PAGE} with:\n\n{table}\n");
    }
}
