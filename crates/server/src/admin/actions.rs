//! Every change that an operator can make. All go through [`Service::apply`], which checks the
//! role and writes the audit log.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::ErrorKind;
use sendoff_core::barrier::{BarrierId, Change, Changed};
use sendoff_core::inbox::{ConsumerName, WhichDelivery};
use sendoff_core::message::TopicPattern;
use sendoff_core::store::{MessageAction, PauseScope, RepairResult, Resend};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;
use utoipa::ToSchema;

use super::access::User;
use super::failure::{Failure, Result};
use super::service::Service;
use crate::operations::barriers::{self, Reconciled, Retried};
use crate::operations::messages::{self, Changed as MessagesChanged, Selection};
use crate::operations::quarantine::{self, Resolution};
use crate::operations::subscribers::{self, QueuedTick};
use crate::operations::{display, pauses, resend};
use crate::problem::Code;

/// After this long, a resend returns a cursor instead of starting another batch.
const RESEND_TIME: Duration = Duration::from_secs(5);

/// Quarantined messages. Give one of `id`, `reason` and `all`.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct QuarantineSelection {
    pub(crate) id: Option<String>,
    /// Needed if several sources have the id.
    pub(crate) source: Option<String>,
    pub(crate) reason: Option<String>,
    #[serde(default)]
    pub(crate) all: bool,
    /// With `reason` or `all`, change nothing if more than this many match.
    pub(crate) at_most: Option<u64>,
    /// Use this consumer's quarantine instead of the outbox's. Not with `at_most`.
    pub(crate) consumer: Option<String>,
}

impl QuarantineSelection {
    pub(crate) fn selection(&self) -> Result<Selection> {
        match (self.id.clone(), self.source.clone(), self.reason.clone(), self.all) {
            (id @ Some(_), source, None, false) => {
                Ok(Selection { id, source, ..Default::default() })
            }
            (None, None, reason, all) if reason.is_none() == all => {
                Ok(Selection { reason, all, ..Default::default() })
            }
            _ => Err(Failure::invalid("give one of id (optionally with source), reason and all")),
        }
    }
}

/// What to pause or resume.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PauseSelection {
    /// `topic`, `key`, `target` or `subscriber`. A subscriber is listed as a target.
    kind: String,
    /// The topic pattern, key or target name.
    name: String,
    /// A note for other operators and the log.
    #[serde(default)]
    reason: String,
}

impl PauseSelection {
    pub(crate) fn scope(&self) -> Result<PauseScope> {
        Ok(match self.kind.as_str() {
            // A stored pause can be resumed even if its pattern would now be refused.
            "topic" => PauseScope::Topic(TopicPattern::lenient(&self.name)?),
            "key" => PauseScope::key(&self.name)?,
            "target" | "subscriber" => PauseScope::target(&self.name)?,
            _ => return Err(Failure::invalid("kind must be topic, key, target or subscriber")),
        })
    }
}

pub(crate) enum Action {
    Change(MessageAction, Selection),
    Resolve(Resolution, QuarantineSelection),
    Pause(PauseSelection),
    Resume(PauseSelection),
    Resend(resend::Selection),
    Barrier(BarrierId, Change),
    Reconcile(BarrierId),
    RetryBatch(BarrierId),
    AbortBatch(BarrierId),
    RunSchedule(String),
    Demo(String),
}

impl Action {
    /// Its name and subject in the audit log.
    fn describe(&self) -> (&'static str, Value) {
        let barrier = |id: &BarrierId, members: Value| json!({ "tenant": id.tenant(), "barrier": id.id(), "members": members });
        let (name, subject) = match self {
            Self::Change(action, which) => (action.as_str(), json!(which)),
            Self::Resolve(Resolution::Requeue, which) => ("requeue", json!(which)),
            Self::Resolve(Resolution::Discard, which) => ("discard", json!(which)),
            Self::Pause(which) => ("pause", json!(which)),
            Self::Resume(which) => ("resume", json!(which)),
            Self::Resend(which) => ("resend", json!(which)),
            Self::Barrier(id, Change::Exclude(member)) => ("exclude", barrier(id, json!([member]))),
            Self::Barrier(id, Change::Reopen(members)) => ("reopen", barrier(id, json!(members))),
            Self::Barrier(id, _) => ("cancel", barrier(id, Value::Null)),
            Self::Reconcile(id) => ("reconcile", barrier(id, Value::Null)),
            Self::RetryBatch(id) => ("retry_batch", barrier(id, Value::Null)),
            Self::AbortBatch(id) => ("abort_batch", barrier(id, Value::Null)),
            Self::RunSchedule(name) => ("run_schedule", json!({ "name": name })),
            Self::Demo(button) => ("demo", json!({ "button": button })),
        };
        (name, display::logged(subject))
    }
}

/// The result of a resend.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct Resent {
    pub(crate) matched: u64,
    pub(crate) sent: u64,
    /// Skipped because they are already in the outbox.
    pub(crate) waiting: u64,
    /// No longer retained.
    pub(crate) gone: u64,
    /// If not null, repeat the request with this as `after`.
    pub(crate) next_after: Option<String>,
    /// The end of the period. Pass it on from a dry run, to leave out what was published since.
    pub(crate) to: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum Done {
    Changed(MessagesChanged),
    Resolved(RepairResult),
    Pauses { pauses: u64 },
    Resent(Resent),
    Barrier(Changed),
    Reconciled(Reconciled),
    Retried(Retried),
    Tick(QueuedTick),
    Demo { barrier: Option<String> },
}

impl Done {
    /// How many messages, pauses or members changed.
    pub(crate) fn count(&self) -> u64 {
        match self {
            Self::Changed(changed) => changed.changed,
            Self::Resolved(changed) => changed.messages,
            Self::Pauses { pauses } => *pauses,
            Self::Resent(resent) => resent.sent,
            Self::Barrier(changed) => changed.members,
            Self::Reconciled(found) => found.resolved,
            Self::Retried(done) => done.requeued,
            Self::Tick(_) => 1,
            Self::Demo { .. } => 0,
        }
    }
}

impl Service {
    pub(crate) async fn apply(self: &Arc<Self>, user: &User, action: Action) -> Result<Done> {
        user.require_operator()?;
        if let Action::Change(action, selection @ Selection { dry_run: true, .. }) = &action {
            return self.preview(*action, selection).await.map(Done::Changed);
        }
        let (service, token_name) = (Arc::clone(self), user.name.clone());
        // In a task, so that a disconnect or timeout cannot separate a change from its log line.
        let task = tokio::spawn(async move {
            let result = service.perform(&action).await;
            let (action, subject) = action.describe();
            match &result {
                Ok(done) => tracing::info!(
                    event = "admin_change", token_name, action, %subject, count = done.count(),
                    "an operator made a change"
                ),
                Err(failure) => tracing::warn!(
                    event = "admin_change", token_name, action, %subject, error = failure.detail,
                    "an operator's change failed"
                ),
            }
            service.invalidate();
            service.wake.wake();
            result
        });
        task.await.map_err(|_| Failure::new(Code::Unavailable, "the change was interrupted"))?
    }

    async fn perform(&self, action: &Action) -> Result<Done> {
        Ok(match action {
            Action::Change(action, selection) => {
                Done::Changed(self.change(*action, selection).await?)
            }
            Action::Resolve(resolution, which) => {
                Done::Resolved(self.resolve(*resolution, which).await?)
            }
            Action::Pause(which) => {
                self.check_pause(which).await?;
                let scope = which.scope()?;
                if let PauseScope::Topic(pattern) = &scope {
                    pattern.as_str().parse::<TopicPattern>()?;
                }

                let is_new = self.store()?.pauses()?.pause(&scope, &which.reason).await?;
                Done::Pauses { pauses: is_new.into() }
            }
            Action::Resume(which) => {
                Done::Pauses { pauses: pauses::resume(self.store()?, Some(&which.scope()?)).await? }
            }
            Action::Resend(selection) => Done::Resent(self.resend(selection).await?),
            Action::Barrier(id, change) => {
                Done::Barrier(self.store()?.barriers()?.change_barrier(id, change).await??)
            }
            Action::Reconcile(id) => {
                let found = self.store()?.barriers()?.reconcile_barrier(id).await??;
                Done::Reconciled(Reconciled::new(id, &found))
            }
            Action::RetryBatch(id) => Done::Retried(barriers::retry(self.store()?, id).await??),
            Action::AbortBatch(id) => Done::Barrier(barriers::abort(self.store()?, id).await??),
            Action::RunSchedule(name) => Done::Tick(self.run_schedule(name).await?),
            Action::Demo(button) => {
                let demo = self
                    .config
                    .demo
                    .as_ref()
                    .ok_or_else(|| Failure::invalid("this is not a demo"))?;
                Done::Demo { barrier: demo.press(button).await? }
            }
        })
    }

    pub(crate) async fn check_pause(&self, which: &PauseSelection) -> Result<()> {
        if which.kind == "subscriber" {
            pauses::require_subscriber(self.store()?, &which.name).await?;
        }
        Ok(())
    }

    async fn run_schedule(&self, name: &str) -> Result<QueuedTick> {
        subscribers::run_now(self.store()?, name).await.map_err(|error| match error.kind() {
            // A tick is running. The usual 503 would invite a proxy to repeat the request.
            ErrorKind::Conflict => Failure::new(Code::Conflict, error.to_string()),
            _ => Failure::from(error),
        })
    }

    async fn change(&self, action: MessageAction, which: &Selection) -> Result<MessagesChanged> {
        self.check_seqs(which)?;
        if matches!(action, MessageAction::Discard | MessageAction::Cancel) && !which.is_explicit()
        {
            let detail =
                "deleting needs `id` or `seqs`; a `dry_run` returns the `seqs` of a filter";
            return Err(Failure::invalid(detail));
        }
        let store = self.store().ok();
        let selected = messages::select(&*self.config.outbox, store, action, which).await?;
        Ok(messages::apply(&*self.config.outbox, selected, messages::WAIT).await?)
    }

    async fn resolve(
        &self,
        resolution: Resolution,
        request: &QuarantineSelection,
    ) -> Result<RepairResult> {
        let (admin, selection) = (&*self.config.outbox, request.selection()?);
        match (&request.consumer, request.at_most) {
            (Some(_), Some(_)) => Err(Failure::invalid("at_most does not apply to a consumer")),
            (Some(name), None) => {
                let consumer = Some(ConsumerName::new(name)?);
                let which = WhichDelivery { consumer, which: quarantine::which(&selection)? };
                let resolved = quarantine::resolve_deliveries(self.store()?, &which, resolution);
                Ok(RepairResult { messages: resolved.await?, released: 0 })
            }
            (None, Some(limit)) if selection.id.is_none() => {
                let selected = quarantine::select(admin, &selection, resolution).await?;
                let MessagesChanged { matched, next_after, .. } = selected.preview();
                if next_after.is_some() || matched > limit {
                    let detail = format!(
                        "at_most is {limit}, but {matched} or more match now; nothing was changed"
                    );
                    return Err(Failure::new(Code::CountChanged, detail));
                }
                let changed = messages::apply(admin, selected, messages::WAIT).await?;
                Ok(RepairResult { messages: changed.changed, released: changed.released })
            }
            (None, _) => Ok(quarantine::resolve(admin, &selection, resolution).await?),
        }
    }

    async fn resend(&self, selection: &resend::Selection) -> Result<Resent> {
        let (retention, started) = (self.store()?.retention()?, Instant::now());
        if !selection.marks.is_empty() {
            let marks = resend::marks(selection)?;
            let mut result = Resent { matched: marks.len() as u64, ..Resent::default() };
            if !selection.dry_run {
                let resent = retention.resend(&marks).await?;
                (result.sent, result.waiting, result.gone) =
                    (resent.sent, resent.waiting, resent.gone);
            }
            return Ok(result);
        }
        let resend::Selection { id, from, topic, key, .. } = selection;
        if [id, from, topic, key].into_iter().all(Option::is_none) {
            return Err(Failure::invalid("give marks, id, from, topic or key"));
        }
        let wanted = resend::wanted(selection)?;
        let (to, mut run) = (wanted.until.map(|time| time.to_string()), Resend::new(wanted));
        if selection.dry_run {
            run = run.dry();
        }
        let mut has_more = true;
        while has_more && started.elapsed() < RESEND_TIME {
            has_more =
                resend::step(self.store()?, &mut run, selection.subscriber.as_deref()).await?;
        }
        let (matched, resent) = (run.progress().wanted, run.progress().resent);
        if let (0, false, Some(id)) = (matched, has_more, &selection.id) {
            return Err(resend::not_retained(id, selection.subscriber.as_deref()).into());
        }
        let next = run.progress().after.filter(|_| has_more || selection.limit == Some(matched));
        let next_after = next.map(|mark| mark.to_string());
        Ok(Resent {
            matched,
            sent: resent.sent,
            waiting: resent.waiting,
            gone: resent.gone,
            next_after,
            to,
        })
    }
}
