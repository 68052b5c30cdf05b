//! Requeues and discards quarantined messages.

use sendoff_core::backend::Store;
use sendoff_core::inbox::WhichDelivery;
use sendoff_core::store::{
    MessageAction, OutboxAdmin, Place, QUARANTINED_BY_OPERATOR, QuarantineGroup, QuarantineReason,
    RepairResult, Which,
};
use sendoff_core::{Error, ErrorKind, Result};
use serde::Serialize;

use super::display::{quoted, shown};
use super::messages::{self, Changed, Selected, Selection};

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

/// The quarantine, counted by reason.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Groups {
    pub(crate) groups: Vec<QuarantineGroup>,
    /// Whether only the oldest messages were counted.
    pub(crate) capped: bool,
    /// Whether more messages may be held behind the groups.
    pub(crate) held_capped: bool,
}

/// A selection by id, by reason or of all, in the form that consumers and external tables take.
pub fn which(selection: &Selection) -> Result<Which> {
    match (&selection.id, &selection.reason) {
        (Some(id), _) => Ok(Which::Id { id: id.clone(), source: selection.source.clone() }),
        (None, None) => Ok(Which::All),
        (None, Some(word)) => QuarantineReason::parse(word).map(Which::Reason).ok_or_else(|| {
            let detail = format!("`{}` is not a quarantine reason", shown(word));
            Error::invalid("reading the reason", detail).advice(
                "write undecodable, permanent, too_large, attempts, no_route or, for the outbox, \
                 operator",
            )
        }),
    }
}

/// Lists the quarantined messages of a selection by id, by reason or of all.
pub(crate) async fn select(
    admin: &dyn OutboxAdmin,
    selection: &Selection,
    resolution: Resolution,
) -> Result<Selected> {
    if !is_by_operator(selection) {
        which(selection)?;
    }
    let action = match resolution {
        Resolution::Requeue => MessageAction::Retry,
        Resolution::Discard => MessageAction::Discard,
    };
    let state = Some(Place::Quarantined.as_str().to_owned());
    let limit = Some(Selection::LIMIT_MAX);
    let selection = Selection { state, limit, all: false, ..selection.clone() };
    messages::select(admin, None, action, &selection).await
}

fn is_by_operator(selection: &Selection) -> bool {
    selection.reason.as_deref() == Some(QUARANTINED_BY_OPERATOR)
}

/// Applies `resolution` to a selection by id, by reason or of all.
pub async fn resolve(
    admin: &dyn OutboxAdmin,
    selection: &Selection,
    resolution: Resolution,
) -> Result<RepairResult> {
    if selection.id.is_none() && !is_by_operator(selection) {
        // A whole group needs no list: every store changes it in one call, whatever its size.
        return match resolution {
            Resolution::Requeue => admin.requeue(&which(selection)?).await,
            Resolution::Discard => admin.discard(&which(selection)?).await,
        };
    }
    resolve_listed(admin, selection, resolution, None::<fn(&Changed) -> bool>).await
}

/// Like [`resolve`], but always lists the messages, so that the discarded ones are logged. It stops
/// at the first list that `confirm` rejects, and skips what has left the quarantine while it asked.
pub async fn resolve_listed(
    admin: &dyn OutboxAdmin,
    selection: &Selection,
    resolution: Resolution,
    mut confirm: Option<impl FnMut(&Changed) -> bool>,
) -> Result<RepairResult> {
    let (mut selection, mut total) = (selection.clone(), RepairResult::default());
    loop {
        let mut selected = match (select(admin, &selection, resolution).await, &selection.id) {
            (Err(error), Some(id)) if error.kind() == ErrorKind::NotFound => {
                return Err(not_quarantined(id));
            }
            (selected, _) => selected?,
        };

        if let Some(confirm) = &mut confirm {
            if !confirm(&selected.preview()) {
                return Ok(total);
            }
            selected.skip_changed(admin).await?;
        }

        let changed = messages::apply(admin, selected, messages::WAIT).await?;
        total.messages += changed.changed;
        total.released += changed.released;
        selection.after = changed.next_after;
        match (&selection.id, &selection.after) {
            (Some(id), _) if total.messages == 0 => return Err(not_quarantined(id)),
            (_, None) => return Ok(total),
            _ => {}
        }
    }
}

/// Applies `resolution` to consumers' messages, and returns the count. An id must match one.
pub async fn resolve_deliveries(
    store: &Store,
    which: &WhichDelivery,
    resolution: Resolution,
) -> Result<u64> {
    let count = match resolution {
        Resolution::Requeue => store.inbox()?.requeue_deliveries(which).await?,
        Resolution::Discard => store.inbox()?.discard_deliveries(which).await?,
    };
    match (count, &which.which) {
        (0, Which::Id { id, .. }) => Err(no_such_delivery(id)),
        _ => Ok(count),
    }
}

pub fn no_such_delivery(id: &str) -> Error {
    Error::new(ErrorKind::NotFound, "reading the inbox's quarantine")
        .detail(format!("no consumer has quarantined message {}, or it was requeued", shown(id)))
        .advice("`sendoff messages list --inbox` lists quarantined messages")
}

pub fn not_quarantined(id: &str) -> Error {
    Error::new(ErrorKind::NotFound, "reading the quarantine")
        .detail(format!("message {} is not quarantined", shown(id)))
        .advice(format!(
            "`sendoff messages show {}` says where it is; use `sendoff messages retry` for other \
             states, and --inbox for a consumer's quarantine",
            quoted(&shown(id))
        ))
}
