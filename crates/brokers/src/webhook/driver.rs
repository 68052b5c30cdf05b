//! Opens `https:` and `http:` URLs.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::backend::{Driver, Options, Setting, SettingKind as Kind};
use sendoff_core::store::Finding;
use sendoff_core::{Error, Publisher, Result};

use super::doctor::examine;
use super::{
    Private, Redirects, WebhookAddress, WebhookExtras, WebhookOptions, WebhookPublisher,
    WebhookSecret,
};
use crate::driver::TargetDriver;

const SECRETS: Setting = Setting::new("webhook.secrets", Kind::Secret(check_secrets))
    .help("Up to 8 signing secrets (`whsec_...`), separated by spaces; unsigned without");
const CA_FILE: Setting = Setting::new("webhook.ca_file", Kind::Text)
    .help("PEM certificates to trust instead of the system's");
const REDIRECTS: Setting = Setting::new("webhook.redirects", Kind::Word(&["refuse", "follow"]))
    .default("refuse")
    .help("Whether to follow up to three 307 or 308 redirects");
const PRIVATE: Setting =
    Setting::new("webhook.private", Kind::Word(&["never", "target", "always"]))
        .default("target")
        .help(
            "When to allow private IP addresses; `target` allows them for the configured host only",
        );
const IN_FLIGHT: Setting = Setting::new("webhook.in_flight", Kind::Count).default("64").help(
    "Maximum concurrent requests, one connection each; unless set, a slow receiver gets fewer",
);
const CONNECT_TIMEOUT: Setting = Setting::new("webhook.connect_timeout", Kind::Duration)
    .default("2s")
    .help("Timeout for connecting, including TLS");
const ANSWER_TIMEOUT: Setting = Setting::new("webhook.answer_timeout", Kind::Duration)
    .default("30s")
    .help("Timeout for a response; `relay.publish_timeout` also applies if it is set");
const BEARER_TOKEN: Setting = Setting::new(
    "webhook.bearer_token",
    Kind::Secret(|text| check(WebhookExtras::bearer_token, text)),
)
.help("Token to send as `Authorization: Bearer`");
const HEADERS: Setting =
    Setting::new("webhook.headers", Kind::Secret(|text| check(WebhookExtras::header_lines, text)))
        .help("Headers for every request, one `Name: value` per line");
const CONTENT_TYPE: Setting = Setting::new("webhook.content_type", Kind::Text)
    .default("application/octet-stream")
    .help("Content type of messages that have none");
const CERT_FILE: Setting =
    Setting::new("webhook.cert_file", Kind::Text).help("PEM client certificate chain");
const KEY_FILE: Setting = Setting::new("webhook.key_file", Kind::Text)
    .help("PEM private key, unless it is in the certificate file");
const PROXY: Setting =
    Setting::new("webhook.proxy", Kind::Secret(|text| check(WebhookExtras::proxy, text)))
        .help("HTTP proxy: `http://[user:password@]host:port`");

/// The relay's setting, read only to see whether it was set.
const RELAY_TIMEOUT: Setting = Setting::new("relay.publish_timeout", Kind::Duration);

type AddExtra = fn(WebhookExtras, &str) -> Result<WebhookExtras>;

#[derive(Debug)]
pub(crate) struct WebhookDriver;

impl Driver for WebhookDriver {
    type Output = Arc<dyn Publisher>;

    fn example(&self) -> &'static str {
        "https://shop.example/hooks"
    }

    fn settings(&self) -> &'static [Setting] {
        &[
            SECRETS,
            CA_FILE,
            REDIRECTS,
            PRIVATE,
            IN_FLIGHT,
            CONNECT_TIMEOUT,
            ANSWER_TIMEOUT,
            BEARER_TOKEN,
            HEADERS,
            CONTENT_TYPE,
            CERT_FILE,
            KEY_FILE,
            PROXY,
        ]
    }

    fn open(&self, url: &str, options: &Options) -> Result<Self::Output> {
        Ok(Arc::new(WebhookPublisher::with_extras(
            url,
            webhook_options(options)?,
            extras(options)?,
        )?))
    }
}

#[async_trait]
impl TargetDriver for WebhookDriver {
    fn address(&self, url: &str) -> Result<String> {
        Ok(WebhookAddress::parse(url)?.to_string())
    }

    async fn examine(&self, url: &str, options: &Options, _: Duration) -> Result<Vec<Finding>> {
        Ok(examine(url, &WebhookAddress::parse(url)?, &webhook_options(options)?, extras(options)?)
            .await)
    }
}

fn check_secrets(text: &str) -> Result<(), String> {
    WebhookSecret::parse_list(text).map(drop).map_err(|error| error.to_string())
}

fn check(add: AddExtra, text: &str) -> Result<(), String> {
    add(WebhookExtras::default(), text).map(drop).map_err(|error| error.to_string())
}

fn extras(options: &Options) -> Result<WebhookExtras> {
    let keeps_relay_timeout = options.text(&RELAY_TIMEOUT).is_some();
    let is_limit_set = options.text(&Setting::new(IN_FLIGHT.key, IN_FLIGHT.kind)).is_some();
    let is_paced = !is_limit_set && options.extension::<WebhookOptions>().is_none();
    let mut extras = WebhookExtras { keeps_relay_timeout, is_paced, ..WebhookExtras::default() };
    let settings: [(Setting, AddExtra); 4] = [
        (BEARER_TOKEN, WebhookExtras::bearer_token),
        (HEADERS, WebhookExtras::header_lines),
        (CONTENT_TYPE, WebhookExtras::content_type),
        (PROXY, WebhookExtras::proxy),
    ];
    for (setting, add) in settings.iter().filter(|(setting, _)| options.text(setting).is_some()) {
        extras = options.parse(setting, |text| add(extras, text))?;
    }
    match (options.text(&CERT_FILE), options.text(&KEY_FILE)) {
        (Some(chain), key) => Ok(extras.client_certificate(chain, key.unwrap_or(chain))),
        (None, Some(_)) => {
            Err(Error::invalid("preparing a webhook", "webhook.key_file needs webhook.cert_file"))
        }
        (None, None) => Ok(extras),
    }
}

fn webhook_options(options: &Options) -> Result<WebhookOptions> {
    if let Some(typed) = options.extension::<WebhookOptions>() {
        return Ok(typed.clone());
    }
    Ok(WebhookOptions {
        secrets: options.parse(&SECRETS, WebhookSecret::parse_list)?,
        ca_file: options.text(&CA_FILE).map(Into::into),
        redirects: match options.text(&REDIRECTS) {
            Some("follow") => Redirects::Follow,
            _ => Redirects::Refuse,
        },
        private: match options.text(&PRIVATE) {
            Some("never") => Private::Never,
            Some("always") => Private::Always,
            _ => Private::Target,
        },
        in_flight_max: options.count(&IN_FLIGHT)?,
        connect_timeout: options.duration(&CONNECT_TIMEOUT)?,
        answer_timeout: options.duration(&ANSWER_TIMEOUT)?,
        ..WebhookOptions::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declared_defaults_equal_the_typed_defaults() {
        let declared = webhook_options(&Options::default()).unwrap();
        assert_eq!(format!("{declared:?}"), format!("{:?}", WebhookOptions::default()));
    }
}
