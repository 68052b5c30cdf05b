//! `sendoff barrier consume`: applies acknowledgements from a broker, in batches.
//!
//! Each message's handler waits for the batch that commits it, so the consumer acknowledges to the
//! broker only afterwards. No inbox record is needed: the barrier itself detects duplicates.

mod batch;
mod request;

use std::sync::Arc;

use async_trait::async_trait;
use sendoff_brokers::target_drivers;
use sendoff_core::barrier::{MemberAnswer, RefusalCode};
use sendoff_core::consumer::{ConsumerSettings, Handled, HandlerError, KeyOrder, Step, StepError};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::{Consumer, Error, ErrorKind, Message};
use serde_json::json;

use super::ack::OPERATION;
use crate::configuration::{Configuration, FILE_DEFAULT, settings};
use crate::exit::{CommandResult, Exit};
use crate::output::{Format, counted, grouped, more_counts};
use crate::stop::Stop;
use crate::store::Store;
use crate::target::subscriber;

use batch::Batcher;
use request::Request;

/// Consumes until a signal.
pub(super) async fn run(
    configuration: &Configuration,
    tenant: &str,
    format: Format,
) -> CommandResult {
    let url = configuration.text(&settings::ACKS_FROM).ok_or_else(|| {
        Error::invalid(OPERATION, "no broker is configured").advice(format!(
            "pass --from, set SENDOFF_ACKS_FROM, or set `from` under [acks] in {FILE_DEFAULT}"
        ))
    })?;
    let options = configuration.options();
    let batch_max = options.parse(&settings::ACKS_BATCH, |text| match text.parse::<usize>() {
        Ok(size @ 1..=5_000) => Ok(size),
        _ => Err("it must be between 1 and 5000".to_owned()),
    })?;
    let name = configuration.text(&settings::ACKS_CONSUMER).unwrap_or_default();
    // A requeued message must return to its own tenant's consumer.
    let name = if tenant.is_empty() { name.to_owned() } else { format!("{name}.{tenant}") };
    let name = ConsumerName::new(name)?;
    let driver = target_drivers().driver(url)?;
    let subscription = subscriber(&*driver)?.subscribe(url, &name, &options).await?;
    let from = subscription.address().to_owned();

    let store = Store::open(configuration, false)?;
    store.check_schema().await?;
    let scheme = url.split(':').next().unwrap_or_default();
    let batcher = Batcher::start(store.barriers()?, scheme, batch_max);
    let step = Arc::new(AckStep { tenant: tenant.to_owned(), batcher });
    let settings = ConsumerSettings {
        // With key order, messages keyed by their barrier would never share a batch.
        order: KeyOrder::Free,
        // One batch fills while another commits.
        in_flight_max: 2 * batch_max,
        window: 4 * batch_max,
        accept_short_retention: true,
        ..ConsumerSettings::default()
    };
    let consumer = Consumer::new(&name, subscription, store.inbox()?, step.clone(), settings)?;
    let stop = Stop::listen()?;
    format.announce(
        &json!({ "event": "started", "from": from, "consumer": name.as_str() }),
        &format!("consuming acknowledgements from {from}"),
    );
    let consumer = consumer.without_crash_counting().continue_after_quarantine();
    let counters = consumer.run(stop.asked()).await?;
    let transactions = step.batcher.transactions();
    format.announce(
        &json!({
            "event": "stopped", "resolved": counters.handled, "skipped": counters.repeats,
            "quarantined": counters.quarantined, "transactions": transactions,
        }),
        &format!(
            "stopped: {} resolved{}, in {}",
            grouped(counters.handled),
            more_counts(&[(counters.repeats, "skipped"), (counters.quarantined, "quarantined")]),
            counted(transactions, "transaction"),
        ),
    );
    Ok(Exit::Done)
}

#[derive(Debug)]
struct AckStep {
    tenant: String,
    batcher: Batcher,
}

#[async_trait]
impl Step for AckStep {
    async fn handle(&self, _: &ConsumerName, message: &Message) -> Result<Handled, StepError> {
        // Operators need the barrier's id, which a consumer would remove from an error of another type.
        let quarantine = |why: String| {
            StepError::Handler(HandlerError::permanent(sendoff_core::PublishError::permanent(why)))
        };
        let request = Request::parse(&self.tenant, message.body()).map_err(quarantine)?;
        let refusal = match self.batcher.apply(request).await.map_err(StepError::Store)? {
            MemberAnswer::Resolved => return Ok(Handled::First),
            MemberAnswer::Duplicate { .. } => return Ok(Handled::Repeat),
            MemberAnswer::Refused(refusal) => refusal,
        };
        match refusal.code() {
            RefusalCode::Busy => {
                Err(StepError::Store(Error::new(ErrorKind::Locked, OPERATION).caused_by(refusal)))
            }
            // Normal after a deadline or quorum, and no operator could repair it.
            RefusalCode::Conflict | RefusalCode::Cancelled => {
                tracing::info!(id = message.id(), %refusal, "skipped a late acknowledgement");
                Ok(Handled::Repeat)
            }
            code => Err(quarantine(format!("{}: {refusal}", code.as_str()))),
        }
    }
}
