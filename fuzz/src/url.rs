//! Store URLs, target URLs and webhook secrets. A password must never be shown.

use sendoff_brokers::Target as Address;
use sendoff_brokers::webhook::{WebhookExtras, WebhookSecret};
use sendoff_stores::postgres::{PostgresOptions, PostgresStore};

use crate::{SECRET, Target, assert_no_secret};

/// A target URL. The login is inserted at the first `|`.
pub(crate) const TARGET: Target = Target {
    name: "target_url",
    run: target,
    seeds: &[
        b"kafkas://|@a,b:1/t?group=g&linger.ms=5&sasl.mechanism=SCRAM-SHA-256",
        b"kafka://a?sasl.oauthbearer.token.endpoint.url=https://b/t&sasl.oauthbearer.client.id=|",
        b"nats://|@host:4222/STREAM?create=true",
        b"tls://|@a,tls://[::1]:2/STREAM?replicas=3&domain=hub&tls_first=true&discover=false",
        b"amqps://|@a,b:1/%2F?exchange=x&queue=q&prefetch=9&heartbeat=1&management=http://a:1",
        b"tls://|@host/STREAM?ca=x",
        b"https://|@host/path?a=b",
        b"file:out.jsonl|",
        b"stdout:|",
        b"rediss://|@a,b:2/3?sentinel=main&stream=s&maxlen=9&ack_wait=1s",
        b"redis://|@host?binding=babelqueue&queue=q",
    ],
};

/// Replaces the first `|` with a login that contains the secret.
fn with_secret(data: &[u8]) -> String {
    let text = String::from_utf8_lossy(data);
    let (before, after) = text.split_once('|').unwrap_or((&text, ""));
    format!("{before}me:{SECRET}{after}")
}

/// Whether the secret is in the URL's login. In a path it does not count as a secret.
fn has_login(url: &str) -> bool {
    const SCHEMES: &[&str] = &[
        "redis",
        "rediss",
        "kafka",
        "kafkas",
        "nats",
        "tls",
        "http",
        "https",
        "postgres",
        "postgresql",
    ];
    let login = format!("me:{SECRET}");
    url.split_once("://")
        .is_some_and(|(scheme, rest)| SCHEMES.contains(&scheme) && rest.starts_with(&login))
}

fn target(data: &[u8]) {
    let url = with_secret(data);
    match Address::read(&url) {
        Ok(address) if has_login(&url) => assert_no_secret(&address, ""),
        Err(error) if has_login(&url) => assert_no_secret(&error, &error.to_string()),
        _ => {}
    }
}

/// The address of a PostgreSQL store.
pub(crate) const STORE: Target = Target {
    name: "store_url",
    run: store,
    seeds: &[
        b"postgres://|@host:5432/shop",
        b"postgres://|@a:1,b:2/shop?target_session_attrs=any",
        b"postgresql://|@[::1]/shop?sslmode=disable",
        b"postgres://|@/shop?host=/tmp",
    ],
};

fn store(data: &[u8]) {
    let url = with_secret(data);
    match PostgresStore::new(&url, PostgresOptions::default()) {
        Ok(store) if has_login(&url) => assert_no_secret(&store, ""),
        Err(error) if has_login(&url) => assert_no_secret(&error, &error.to_string()),
        _ => {}
    }
}

/// A list of a webhook's secrets.
pub(crate) const SECRETS: Target = Target {
    name: "webhook_secrets",
    run: secrets,
    seeds: &[b"whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", b"a, b\nc", b"whsec_"],
};

fn secrets(data: &[u8]) {
    let text = format!("{} {SECRET}", String::from_utf8_lossy(data));
    for add in [WebhookExtras::header_lines, WebhookExtras::bearer_token, WebhookExtras::proxy] {
        match add(WebhookExtras::default(), &text) {
            Ok(extras) => assert_no_secret(&extras, ""),
            Err(error) => assert_no_secret(&error, &error.to_string()),
        }
    }
    match WebhookSecret::parse_list(&text) {
        Ok(secrets) => assert_no_secret(&secrets, ""),
        Err(error) => assert_no_secret(&error, &error.to_string()),
    }
}

/// Another driver's connection string.
pub(crate) const DSN: Target = Target {
    name: "driver_dsn",
    run: dsn,
    seeds: &[
        b"|@tcp(host:3306)/shop?parseTime=true&tls=skip-verify",
        b"|@unix(/run/mysql)/shop",
        b"jdbc:mysql://host/shop?user=me&password=|&sslMode=REQUIRED",
        b"host=a password='|' TimeZone=UTC",
        b"postgresql+asyncpg://|@host/shop?ssl=require",
    ],
};

fn dsn(data: &[u8]) {
    let given = with_secret(data);
    let opened =
        PostgresStore::new(&sendoff_stores::translate_url(&given), PostgresOptions::default());
    if let Some(error) = opened.err().filter(|_| has_login(&given)) {
        assert_no_secret(&error, &error.to_string());
    }
}
