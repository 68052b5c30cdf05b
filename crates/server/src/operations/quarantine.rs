//! Requeues and discards quarantined messages.

use std::collections::BTreeSet;

use sendoff_core::inbox::{DeliveryQuery, InboxAdmin, WhichDelivery};
use sendoff_core::store::{OutboxAdmin, Place, QuarantineReason, RepairResult, Which};
use sendoff_core::{Error, ErrorKind, Result};

use super::display::{quoted, shown};

/// What to do with quarantined messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resolution {
    Requeue,
    Discard,
}

impl Resolution {
    pub fn past_tense(self) -> &'static str {
        match self {
            Self::Requeue => "requeued",
            Self::Discard => "discarded",
        }
    }
}

/// Selects the messages with this reason.
pub fn by_reason(word: &str) -> Result<Which> {
    QuarantineReason::parse(word).map(Which::Reason).ok_or_else(|| {
        Error::invalid(
            "reading the reason",
            format!("`{}` is not a quarantine reason", shown(word)),
        )
        .advice("write undecodable, permanent, too_large, attempts or no_route")
    })
}

/// Applies `resolution`. An id must identify one quarantined message.
pub async fn resolve(
    admin: &dyn OutboxAdmin,
    which: &Which,
    resolution: Resolution,
) -> Result<RepairResult> {
    if let Which::Id { id, source: None } = which {
        check_one_source(admin, id).await?;
    }
    let changed = match resolution {
        Resolution::Requeue => admin.requeue(which).await?,
        Resolution::Discard => admin.discard(which).await?,
    };
    match which {
        Which::Id { id, .. } if changed.messages == 0 => Err(not_quarantined(id)),
        _ => Ok(changed),
    }
}

/// Applies `resolution` to consumers' messages, and returns the count. An id must match one.
pub async fn resolve_deliveries(
    inbox: &dyn InboxAdmin,
    which: &WhichDelivery,
    resolution: Resolution,
) -> Result<u64> {
    let count = match resolution {
        Resolution::Requeue => inbox.requeue_deliveries(which).await?,
        Resolution::Discard => inbox.discard_deliveries(which).await?,
    };
    let (0, Which::Id { id, source }) = (count, &which.which) else { return Ok(count) };
    let (consumer, rows_max) = (which.consumer.clone(), 100);
    let query = DeliveryQuery { consumer, id: Some(id.clone()), after: 0, rows_max };
    let mut left = inbox.quarantined_deliveries(&query).await?;
    left.retain(|message| source.as_ref().is_none_or(|source| *source == message.source));
    if left.iter().all(|message| message.requeued_at.is_some()) {
        return Err(no_such_delivery(id));
    }
    Err(Error::invalid("requeueing a message", "it cannot be decoded, so it cannot be handled")
        .subject(shown(id))
        .advice("inspect it with `sendoff quarantine show --inbox`, then discard it"))
}

pub fn no_such_delivery(id: &str) -> Error {
    Error::new(ErrorKind::NotFound, "reading the inbox's quarantine")
        .detail(format!("no consumer has quarantined message {}, or it was requeued", shown(id)))
        .advice("`sendoff quarantine list --inbox` lists quarantined messages")
}

pub fn not_quarantined(id: &str) -> Error {
    Error::new(ErrorKind::NotFound, "reading the quarantine")
        .detail(format!("message {} is not quarantined", shown(id)))
        .advice(format!(
            "`sendoff show {}` says where it is; for a consumer's quarantine, add --inbox",
            quoted(id)
        ))
}

/// Ids are unique only within a source.
async fn check_one_source(admin: &dyn OutboxAdmin, id: &str) -> Result<()> {
    let found = admin.find(id, None).await?;
    let quarantined = found.iter().filter(|message| message.place == Place::Quarantined);
    let sources: BTreeSet<String> = quarantined.map(|message| quoted(&message.source)).collect();
    if sources.len() < 2 {
        return Ok(());
    }
    let what = format!("{} sources have a message {}", sources.len(), shown(id));
    Err(Error::invalid("updating the quarantine", what)
        .advice(format!("choose one with --source: {}", Vec::from_iter(sources).join(" or "))))
}
