//! `sendoff consume`: posts a broker's messages to an application.
//!
//! The application admits each message to the inbox in its own transaction. This command uses the
//! store only for its lease and quarantine, and to delete expired inbox rows.

mod step;

use std::sync::Arc;
use std::time::Duration;

use sendoff_brokers::target_drivers;
use sendoff_core::backend::{Options, Setting};
use sendoff_core::consumer::{ConsumerCounters, ConsumerSettings, KeyOrder};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::relay::Backoff;
use sendoff_core::{Consumer, Error, Publisher, Result};
use sendoff_server::Monitor;
use serde_json::json;

use crate::admin;
use crate::configuration::{Configuration, FILE_DEFAULT, settings};
use crate::exit::{CommandResult, Exit};
use crate::listen::Server;
use crate::output::{Format, grouped, more_counts};
use crate::stop::Stop;
use crate::store::{Store, until_reachable};
use crate::target::subscriber;

use step::Post;

const OPERATION: &str = "starting the consumer";

/// Consumes until a signal.
pub(crate) async fn run(configuration: &Configuration, format: Format) -> CommandResult {
    let url = required(configuration, &settings::CONSUME_FROM)?;
    let name = ConsumerName::new(required(configuration, &settings::CONSUME_CONSUMER)?)?;
    let driver = target_drivers().driver(url)?;
    let subscriber = subscriber(&*driver)?;
    let settings = consumer_settings(configuration, subscriber.is_ordered())?;
    let webhook = webhook(configuration, settings.in_flight_max)?;
    let store = Store::open(configuration, false)?;
    let subscription = subscriber.subscribe(url, &name, &configuration.options()).await?;
    let (from, to) = (subscription.address().to_owned(), webhook.address());
    let step = Arc::new(Post(Arc::clone(&webhook)));
    // No message can crash this process, so a restart must not count against one.
    let mut consumer = Consumer::new(&name, subscription, store.inbox()?, step, settings)?
        .without_crash_counting();
    if !holds_keys(&configuration.options()) {
        consumer = consumer.continue_after_quarantine();
    }

    let stop = Stop::listen()?;
    let server = match configuration.text(&settings::CONSUME_LISTEN) {
        Some(address) => {
            let monitor = Monitor::consumer(&store, consumer.progress());
            Some(
                Server::begin(
                    configuration,
                    address,
                    &monitor,
                    admin::of_store(configuration, &store)?,
                )
                .await?,
            )
        }
        None => None,
    };
    let is_reachable = tokio::select! {
        checked = until_reachable(|| store.check_schema()) => checked.map(|()| true)?,
        () = stop.asked() => false,
    };
    let mut counters = ConsumerCounters::default();
    if is_reachable {
        format.announce(
            &json!({ "event": "started", "from": from, "to": to, "consumer": name.as_str() }),
            &format!("consuming from {from} to {to} as {name}"),
        );
        let _recording = crate::outages::record_consumer(&store, consumer.progress());
        counters = consumer.run(stop.asked()).await?;
    }
    webhook.close().await;
    if let Some(server) = server {
        server.end().await;
    }
    let ConsumerCounters { handled, retried, quarantined, .. } = counters;
    format.announce(
        &json!({
            "event": "stopped", "handled": handled, "retried": retried, "quarantined": quarantined,
        }),
        &format!(
            "stopped: {} handled{}",
            grouped(handled),
            more_counts(&[(retried, "failed and retried"), (quarantined, "quarantined")]),
        ),
    );
    Ok(Exit::Done)
}

fn required<'a>(configuration: &'a Configuration, setting: &Setting) -> Result<&'a str> {
    configuration.text(setting).ok_or_else(|| {
        let name = setting.key.trim_start_matches("consume.");
        Error::invalid(OPERATION, format!("{} is not set", setting.key)).advice(format!(
            "pass --{name}, set {}, or set `{name}` under [consume] in {FILE_DEFAULT}",
            setting.variable()
        ))
    })
}

/// Opens the relay's webhook target with the same settings, so that one handler serves both.
fn webhook(configuration: &Configuration, in_flight_max: usize) -> Result<Arc<dyn Publisher>> {
    let url = required(configuration, &settings::CONSUME_TO)?;
    if !matches!(url.split_once("://"), Some(("http" | "https", _))) {
        return Err(Error::invalid(OPERATION, "consume.to is not an http:// or https:// URL")
            .advice("use the URL of your handler, such as http://127.0.0.1:8000/hook"));
    }
    let options = configuration.options().set("webhook.in_flight", &in_flight_max.to_string());
    target_drivers().open(url, &options)
}

fn holds_keys(options: &Options) -> bool {
    options.text(&settings::CONSUME_ORDER) == Some("key")
        && options.text(&settings::CONSUME_CONTINUE_AFTER_QUARANTINE) != Some("true")
}

fn consumer_settings(configuration: &Configuration, is_ordered: bool) -> Result<ConsumerSettings> {
    let (options, defaults) = (configuration.options(), ConsumerSettings::default());
    let in_flight_max: usize = options.count(&settings::CONSUME_IN_FLIGHT)?;
    // An SQS FIFO queue keeps order itself, by handing out one message per key at a time.
    let keeps_order = is_ordered && options.text(&settings::CONSUME_ORDER) == Some("key");
    let settings = ConsumerSettings {
        order: if keeps_order { KeyOrder::Kept } else { KeyOrder::Free },
        in_flight_max,
        window: defaults.window.max(in_flight_max.saturating_mul(2)),
        // The webhook's own timeout applies. This one would charge an outage to the message.
        handler_timeout: Duration::MAX,
        backoff: Backoff {
            first: options.duration(&settings::CONSUME_BACKOFF_FIRST)?,
            max: options.duration(&settings::CONSUME_BACKOFF_MAX)?,
        },
        attempts_max: configuration
            .unless_never(&settings::CONSUME_ATTEMPTS_MAX, Options::count)?,
        cancel_after: options.duration(&settings::CONSUME_CANCEL_AFTER)?,
        lease: options.duration(&settings::CONSUME_LEASE)?,
        accept_short_retention: options.text(&settings::CONSUME_ACCEPT_SHORT_RETENTION)
            == Some("true"),
        ..defaults
    };
    settings.check()?;
    Ok(settings)
}
