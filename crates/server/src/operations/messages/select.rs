//! Turns a selection into a fixed list of messages, before any of them is changed.
//!
//! Changing them page by page would select too much: discarding a message that blocks its key
//! makes the next one retry, and so match the same filter.

use std::collections::{BTreeMap, BTreeSet};

use sendoff_core::backend::Store;
use sendoff_core::message::RESERVED_PREFIX;
use sendoff_core::store::{
    ActionOutcome, ListedMessage, MessageAction, MessageFilter, MessageStatus, OutboxAdmin,
    PauseScope, Place,
};
use sendoff_core::{Error, ErrorKind, Result};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::query::{MessageQuery, in_range};
use super::report::{Affected, Changed};
use crate::operations::display::{quoted, shown, subscriber_of};

const SELECTING: &str = "selecting messages";
const PAGE_ROWS: u32 = 1_000;
const PAGE_SCAN: u32 = 100_000;
/// The pages that a search reads beyond those that its matches fill.
const SPARE_PAGES: u32 = 20;
/// How many delayed messages a retry checks for a blocker. Each takes a lookup.
const BLOCKER_LOOKUPS_MAX: usize = 100;

/// The messages to change: `id`, `seqs`, a filter or `all`. With a filter, `seqs` selects only those
/// that still match.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = MessageSelection)]
pub struct Selection {
    /// One message. Of the filters, only `source`, `subscriber` and `state` apply to it.
    pub id: Option<String>,
    /// Up to 10,000 messages, as a listing or a dry run returned them.
    #[serde(default)]
    pub seqs: Vec<i64>,
    /// Needed with `id` if several sources have it.
    pub source: Option<String>,
    /// Only this subscriber's deliveries.
    pub subscriber: Option<String>,
    pub state: Option<String>,
    /// A topic pattern.
    pub topic: Option<String>,
    pub key: Option<String>,
    /// Text that the last error contains.
    pub error: Option<String>,
    /// A quarantine reason.
    pub reason: Option<String>,
    /// Every message, without a filter.
    #[serde(default)]
    pub all: bool,
    /// Leave out messages with a higher seq, which were sent later.
    pub up_to: Option<i64>,
    /// The `next_after` of an earlier request.
    pub after: Option<String>,
    /// The most messages that a filter selects; 10,000 by default.
    pub limit: Option<u32>,
    /// Change nothing, and return the matches.
    #[serde(default)]
    pub dry_run: bool,
    /// The states in which an operator saw the `seqs`. A message that has left its state is skipped.
    #[serde(skip)]
    pub shown: BTreeMap<i64, Place>,
}

impl Selection {
    pub const LIMIT_DEFAULT: u32 = 10_000;
    /// The selection is held in memory.
    pub const LIMIT_MAX: u32 = 250_000;

    /// Whether it names each message, rather than describing them.
    pub fn is_explicit(&self) -> bool {
        self.id.is_some() || !self.seqs.is_empty()
    }

    fn filter(&self) -> Result<MessageFilter> {
        let narrows = [&self.topic, &self.key, &self.error, &self.reason];
        let narrows = narrows.into_iter().any(Option::is_some);
        let has_filter =
            narrows || self.state.is_some() || self.source.is_some() || self.subscriber.is_some();
        let is_valid = match (&self.id, self.all) {
            (Some(_), all) => !all && !narrows && self.seqs.is_empty(),
            (None, true) => !has_filter,
            (None, false) => has_filter || !self.seqs.is_empty(),
        };
        if !is_valid {
            return Err(Error::invalid(
                SELECTING,
                "give either an id, or seqs or a filter, or all",
            ));
        }
        if self.seqs.len() > Self::LIMIT_DEFAULT as usize {
            return Err(Error::invalid(SELECTING, "at most 10,000 seqs can be given at once"));
        }
        let Self { id, source, subscriber, state, topic, key, error, reason, after, .. } =
            self.clone();
        let (limit, scan) = (Some(PAGE_ROWS), Some(PAGE_SCAN));
        let query = MessageQuery {
            id,
            source,
            subscriber,
            state,
            topic,
            key,
            error,
            reason,
            after,
            limit,
            scan,
            omits_running: false,
        };
        if query.is_of_running() {
            return Err(Error::invalid(
                SELECTING,
                "running deliveries can only be listed or counted",
            ));
        }
        if query.is_of_published() {
            return Err(Error::invalid(SELECTING, "published messages can only be resent"));
        }
        query.filter()
    }
}

/// The messages that an action would change.
#[derive(Debug)]
pub struct Selected {
    pub(super) action: MessageAction,
    /// By seq.
    pub(super) matches: BTreeMap<i64, Affected>,
    /// The skipped messages, and what is left.
    pub(super) rest: Changed,
    /// Held messages by key, as their blockers and the matches count them.
    held: BTreeMap<Option<String>, (u64, u64)>,
    up_to: i64,
    /// A broad retry must not send next week's reminders.
    spares_delayed: bool,
}

/// `store` supplies the pauses. An external table has none.
pub async fn select(
    admin: &dyn OutboxAdmin,
    store: Option<&Store>,
    action: MessageAction,
    selection: &Selection,
) -> Result<Selected> {
    let mut filter = selection.filter()?;
    let limit = selection.limit.unwrap_or(Selection::LIMIT_DEFAULT);
    let limit = in_range("limit", limit, Selection::LIMIT_MAX)?;
    let is_broad = !selection.is_explicit() && filter.only_state().is_none();
    let mut selected = Selected {
        action,
        matches: BTreeMap::new(),
        rest: Changed::default(),
        held: BTreeMap::new(),
        up_to: selection.up_to.unwrap_or(i64::MAX),
        spares_delayed: is_broad && action == MessageAction::Retry,
    };
    if let Some(id) = &selection.id {
        for message in by_id(admin, id, &filter).await? {
            selected.add(message);
        }
    } else if !selection.seqs.is_empty() {
        selected.add_seqs(admin, &filter, &selection.seqs, &selection.shown).await?;
    } else {
        if is_broad && action == MessageAction::Cancel {
            filter.state = Some(Place::DueLater);
        }
        selected.add_matches(admin, filter, limit).await?;
    }
    if let (MessageAction::Retry, Some(store)) = (action, store) {
        selected.spare_blocked(store).await?;
    }
    Ok(selected)
}

/// The unpublished messages with an id, which is unique only within a source.
async fn by_id(
    admin: &dyn OutboxAdmin,
    id: &str,
    filter: &MessageFilter,
) -> Result<Vec<ListedMessage>> {
    let mut found = admin.find(id, filter.source.as_deref()).await?;
    let is_known = !found.is_empty();
    found.retain(|one| one.place != Place::Gone);
    found.retain(|one| {
        filter.subscriber.is_none() || filter.subscriber.as_deref() == subscriber_of(&one.source)
    });
    let detail = match (is_known, found.first()) {
        (false, _) => "is not in the outbox".to_owned(),
        (true, None) if filter.subscriber.is_some() => {
            "does not wait for this subscriber".to_owned()
        }
        (true, None) => "was already published or discarded".to_owned(),
        (true, Some(other)) => format!("is {}", other.place),
    };
    found.retain(|one| filter.state.is_none_or(|state| state == one.place));
    let sources: BTreeSet<String> = found.iter().map(|one| quoted(&shown(&one.source))).collect();
    let subscribers =
        BTreeSet::from_iter(found.iter().filter_map(|one| subscriber_of(&one.source)));
    if sources.is_empty() {
        let slot =
            if is_known { "" } else { "; in WAL mode, pause its key to take it out of the slot" };
        return Err(Error::new(ErrorKind::NotFound, SELECTING)
            .detail(format!("message {} {detail}", shown(id)))
            .advice(format!("`sendoff messages list` lists the unpublished messages{slot}")));
    } else if subscribers.len() > 1 {
        let what = format!("{} subscribers have a message {}", subscribers.len(), shown(id));
        let names = shown(&Vec::from_iter(subscribers).join(" or "));
        return Err(Error::invalid(SELECTING, what)
            .advice(format!("choose one with --subscriber: {names}")));
    } else if sources.len() > 1 {
        let what = format!("{} sources have a message {}", sources.len(), shown(id));
        let sources = Vec::from_iter(sources).join(" or ");
        return Err(
            Error::invalid(SELECTING, what).advice(format!("choose one with --source: {sources}"))
        );
    }
    let mut messages = Vec::new();
    for status in found {
        let details = match status.seq {
            Some(seq) => admin.details(seq).await?,
            None => None,
        };
        let held = details.map_or(0, |details| details.message.held);
        messages.push(ListedMessage::new(status, None, held));
    }
    Ok(messages)
}

/// Whether an action can change a message in this state.
pub fn applies_to(action: MessageAction, state: Place) -> bool {
    refusal(action, state).is_none()
}

/// Whether to offer actions for this state. A relay hands a message over by parking it, so a store
/// without pauses can change only quarantined messages.
pub fn can_change(store: &Store, state: Place) -> bool {
    state == Place::Quarantined || store.pauses().is_ok()
}

/// Whether a decision about a message in the state `shown` still holds. A message that is being
/// tried changes its state with every attempt, so only its quarantine counts as a change.
fn is_as_shown(shown: Place, now: Place) -> bool {
    let was_being_tried = matches!(shown, Place::Ready | Place::Retrying | Place::Postponed);
    if was_being_tried { now != Place::Quarantined } else { now == shown }
}

/// What the store would answer. It decides again when the action runs.
fn refusal(action: MessageAction, state: Place) -> Option<ActionOutcome> {
    match (action, state) {
        (_, Place::Gone) => Some(ActionOutcome::Gone),
        (MessageAction::Retry, Place::Held) => Some(ActionOutcome::Held),
        (MessageAction::Retry, Place::Paused) => Some(ActionOutcome::Paused),
        (MessageAction::Quarantine, Place::Quarantined) => Some(ActionOutcome::Unchanged),
        (MessageAction::Cancel, state) if state != Place::DueLater => {
            Some(ActionOutcome::NotDelayed)
        }
        _ => None,
    }
}

impl Selected {
    /// The result of a dry run.
    pub fn preview(&self) -> Changed {
        let named = self.matches.values().chain(&self.rest.messages).take(Changed::NAMED_MAX);
        let released = self.held.values().map(|(held, matched)| held.saturating_sub(*matched));
        let releases = matches!(self.action, MessageAction::Discard | MessageAction::Quarantine);
        Changed {
            matched: self.matches.len() as u64,
            released: if releases { released.sum() } else { 0 },
            seqs: self.matches.keys().copied().collect(),
            states: self.matches.values().map(|message| message.state).collect(),
            messages: named.cloned().collect(),
            next_after: self.rest.next_after.clone(),
            ..self.rest
        }
    }

    /// Skips the matches that have changed their state since they were selected, as they may while
    /// an operator reads a confirmation.
    pub async fn skip_changed(&mut self, admin: &dyn OutboxAdmin) -> Result<()> {
        let matches = std::mem::take(&mut self.matches);
        let shown = BTreeMap::from_iter(matches.into_iter().map(|(seq, one)| (seq, one.state)));
        let seqs = Vec::from_iter(shown.keys().copied());
        let filter = Selection { all: true, ..Selection::default() }.filter()?;

        let skipped_before = self.rest.skipped;
        self.held.clear();
        self.add_seqs(admin, &filter, &seqs, &shown).await?;
        self.rest.skipped += skipped_before;
        Ok(())
    }

    fn refusal(&self, status: &MessageStatus) -> Option<ActionOutcome> {
        if status.topic.starts_with(RESERVED_PREFIX) && status.place != Place::Quarantined {
            Some(ActionOutcome::Internal)
        } else if self.spares_delayed && status.place == Place::DueLater {
            Some(ActionOutcome::Unchanged)
        } else {
            refusal(self.action, status.place)
        }
    }

    fn add(&mut self, ListedMessage { status, held, .. }: ListedMessage) {
        let outcome = self.refusal(&status);
        let message = Affected::new(status, outcome);
        // A message that changes during the search can be listed twice.
        if message.seq > self.up_to || self.matches.contains_key(&message.seq) {
            return;
        }
        if outcome.is_some() {
            self.skip(message);
            return;
        }
        if held > 0 || message.state == Place::Held {
            let (behind, matched) = self.held.entry(message.key.clone()).or_default();
            *behind = held.max(*behind);
            *matched += u64::from(message.state == Place::Held);
        }
        self.matches.insert(message.seq, message);
    }

    /// Skips the delayed messages that would lose their due time only to be paused or held.
    async fn spare_blocked(&mut self, store: &Store) -> Result<()> {
        let delayed = self.matches.values().filter(|one| one.state == Place::DueLater);
        let delayed: Vec<Affected> = delayed.cloned().collect();
        let pauses = match store.pauses() {
            Ok(admin) if !delayed.is_empty() => admin.pauses_up_to(1).await?,
            _ => Vec::new(),
        };
        let scopes = pauses.iter().filter_map(|pause| PauseScope::parse(pause.kind, &pause.name));
        let scopes: Vec<PauseScope> = scopes.collect();
        // Only a relay knows a message's target.
        let has_paused_target = scopes.iter().any(|scope| matches!(scope, PauseScope::Target(_)));
        for (index, mut message) in delayed.into_iter().enumerate() {
            let is_paused = scopes.iter().any(|scope| match scope {
                PauseScope::Topic(pattern) => pattern.matches(&message.topic),
                PauseScope::Key(key) => message.key.as_ref() == Some(key),
                PauseScope::Target(_) => false,
            });
            let is_checked = index < BLOCKER_LOOKUPS_MAX;
            if is_paused {
                message.outcome = Some(ActionOutcome::Paused);
            } else if message.key.is_some() && is_checked {
                let details = store.admin().details(message.seq).await?;
                message.outcome = details.and_then(|one| one.ahead).map(|_| ActionOutcome::Held);
            }
            if message.outcome.is_some() {
                self.matches.remove(&message.seq);
                self.skip(message);
            } else if has_paused_target {
                self.rest.warning = Some(
                    "a target is paused, and its delayed messages will be sent when it resumes",
                );
            } else if message.key.is_some() && !is_checked {
                self.rest.warning =
                    Some("delayed messages whose key is blocked will be sent when it continues");
            }
        }
        Ok(())
    }

    fn skip(&mut self, message: Affected) {
        self.rest.skipped += 1;
        if self.rest.messages.len() < Changed::NAMED_MAX {
            self.rest.messages.push(message);
        }
    }

    async fn add_seqs(
        &mut self,
        admin: &dyn OutboxAdmin,
        filter: &MessageFilter,
        seqs: &[i64],
        shown: &BTreeMap<i64, Place>,
    ) -> Result<()> {
        let seqs = Vec::from_iter(BTreeSet::from_iter(seqs.iter().copied()));
        for chunk in seqs.chunks(PAGE_ROWS as usize) {
            let mut filter = filter.clone();
            filter.continue_after(chunk[0].saturating_sub(1).into());
            filter.seqs = chunk.to_vec();
            // A store that cannot look up seqs scans for them.
            for _ in 0..SPARE_PAGES {
                let mut page = admin.browse(&filter).await?;
                page.messages.retain(|ListedMessage { status, .. }| {
                    let before = status.seq.and_then(|seq| shown.get(&seq));
                    before.is_none_or(|before| is_as_shown(*before, status.place))
                });
                page.messages.into_iter().for_each(|message| self.add(message));
                let Some(next) = page.next.filter(|_| page.capped) else { break };
                filter.continue_after(next);
            }
        }
        self.rest.skipped = seqs.len().saturating_sub(self.matches.len()) as u64;
        Ok(())
    }

    async fn add_matches(
        &mut self,
        admin: &dyn OutboxAdmin,
        mut filter: MessageFilter,
        limit: u32,
    ) -> Result<()> {
        let is_in_seq_order = filter.only_state().is_none_or(|state| state == Place::Quarantined);
        for _ in 0..limit / PAGE_ROWS + SPARE_PAGES {
            let room = limit.saturating_sub(self.matches.len().try_into().unwrap_or(limit));
            // With no room, one more page is read to say what is left.
            filter.rows_max = if room == 0 { PAGE_ROWS } else { room.min(PAGE_ROWS) };
            let page = admin.browse(&filter).await?;
            let next = page.next.filter(|next| !is_in_seq_order || next.seq < self.up_to);
            if room == 0 {
                let left = page.messages.iter().filter(|ListedMessage { status, .. }| {
                    status.seq <= Some(self.up_to) && self.refusal(status).is_none()
                });
                self.rest.left = left.count() as u64;
                if self.rest.left > 0 || next.is_some() {
                    break;
                }
                return Ok(());
            }
            page.messages.into_iter().for_each(|message| self.add(message));
            let Some(next) = next else { return Ok(()) };
            filter.continue_after(next);
        }
        self.rest.next_after = Some(filter.cursor().to_string());
        Ok(())
    }
}
