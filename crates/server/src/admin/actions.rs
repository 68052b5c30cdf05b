//! Every change that an operator can make. All go through [`Service::apply`], which checks the
//! role and writes the audit log.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::barrier::{BarrierId, Change, Changed};
use sendoff_core::inbox::{ConsumerName, WhichDelivery};
use sendoff_core::store::{PauseScope, RepairResult, Resend, Which};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;
use utoipa::ToSchema;

use super::access::User;
use super::failure::{Failure, Result};
use super::service::Service;
use crate::operations::barriers::Reconciled;
use crate::operations::quarantine::{self, Resolution};
use crate::operations::{pauses, resend};
use crate::problem::Code;

/// After this long, a resend returns a cursor instead of starting another batch.
const RESEND_TIME: Duration = Duration::from_secs(5);

/// Quarantined messages. Give one of `id`, `reason` and `all`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct QuarantineSelection {
    id: Option<String>,
    /// Needed if several sources have the id.
    source: Option<String>,
    reason: Option<String>,
    #[serde(default)]
    all: bool,
    /// With `reason` or `all`, change nothing if a fresh count exceeds this.
    at_most: Option<u64>,
    /// Use this consumer's quarantine instead of the outbox's. Not with `at_most`.
    pub(crate) consumer: Option<String>,
}

impl QuarantineSelection {
    pub(crate) fn which(&self) -> Result<Which> {
        match (&self.id, &self.source, &self.reason, self.all) {
            (Some(id), source, None, false) => {
                Ok(Which::Id { id: id.clone(), source: source.clone() })
            }
            (None, None, Some(reason), false) => Ok(quarantine::by_reason(reason)?),
            (None, None, None, true) => Ok(Which::All),
            _ => Err(Failure::invalid("give one of id (optionally with source), reason and all")),
        }
    }
}

/// What to pause or resume.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PauseSelection {
    /// `topic`, `key` or `target`.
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
            "topic" => PauseScope::Topic(self.name.parse()?),
            "key" => PauseScope::key(&self.name)?,
            "target" => PauseScope::target(&self.name)?,
            _ => return Err(Failure::invalid("kind must be topic, key or target")),
        })
    }
}

pub(crate) enum Action {
    Resolve(Resolution, QuarantineSelection),
    Pause(PauseSelection),
    Resume(PauseSelection),
    Resend(resend::Selection),
    Barrier(BarrierId, Change),
    Reconcile(BarrierId),
    Demo(String),
}

impl Action {
    /// Its name and subject in the audit log.
    fn describe(&self) -> (&'static str, Value) {
        let barrier = |id: &BarrierId, members: Value| json!({ "tenant": id.tenant(), "barrier": id.id(), "members": members });
        let (name, mut subject) = match self {
            Self::Resolve(Resolution::Requeue, which) => ("requeue", json!(which)),
            Self::Resolve(Resolution::Discard, which) => ("discard", json!(which)),
            Self::Pause(which) => ("pause", json!(which)),
            Self::Resume(which) => ("resume", json!(which)),
            Self::Resend(which) => ("resend", json!(which)),
            Self::Barrier(id, Change::Exclude(member)) => ("exclude", barrier(id, json!([member]))),
            Self::Barrier(id, Change::Reopen(members)) => ("reopen", barrier(id, json!(members))),
            Self::Barrier(id, _) => ("cancel", barrier(id, Value::Null)),
            Self::Reconcile(id) => ("reconcile", barrier(id, Value::Null)),
            Self::Demo(button) => ("demo", json!({ "button": button })),
        };
        if let Some(fields) = subject.as_object_mut() {
            fields.retain(|_, value| !matches!(value, Value::Null | Value::Bool(false)));
        }
        (name, subject)
    }
}

/// The result of a resend.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Resent {
    matched: u64,
    sent: u64,
    /// Skipped because they are already in the outbox.
    waiting: u64,
    /// No longer retained.
    gone: u64,
    /// If not null, repeat the request with this as `after`.
    next_after: Option<String>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum Done {
    Resolved(RepairResult),
    Pauses { pauses: u64 },
    Resent(Resent),
    Barrier(Changed),
    Reconciled(Reconciled),
    Demo { barrier: Option<String> },
}

impl Done {
    /// How many messages, pauses or members changed.
    pub(crate) fn count(&self) -> u64 {
        match self {
            Self::Resolved(changed) => changed.messages,
            Self::Pauses { pauses } => *pauses,
            Self::Resent(resent) => resent.sent,
            Self::Barrier(changed) => changed.members,
            Self::Reconciled(found) => found.resolved,
            Self::Demo { .. } => 0,
        }
    }
}

impl Service {
    pub(crate) async fn apply(self: &Arc<Self>, user: &User, action: Action) -> Result<Done> {
        user.require_operator()?;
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
            Action::Resolve(
                resolution,
                selection @ QuarantineSelection { consumer: Some(name), .. },
            ) => {
                if selection.at_most.is_some() {
                    return Err(Failure::invalid("at_most does not apply to a consumer"));
                }
                let consumer = Some(ConsumerName::new(name)?);
                let which = WhichDelivery { consumer, which: selection.which()? };
                let inbox = self.store()?.inbox()?;
                let messages = quarantine::resolve_deliveries(&*inbox, &which, *resolution).await?;
                Done::Resolved(RepairResult { messages, released: 0 })
            }
            Action::Resolve(resolution, selection) => {
                let which = selection.which()?;
                if let (Some(limit), None) = (selection.at_most, &selection.id) {
                    let (count, _, is_capped) = self.recount(&which).await?;
                    if is_capped || count > limit {
                        let detail = format!(
                            "{limit} messages were confirmed, but {count} or more match now; nothing was changed"
                        );
                        return Err(Failure::new(Code::CountChanged, detail));
                    }
                }
                Done::Resolved(
                    quarantine::resolve(&*self.config.outbox, &which, *resolution).await?,
                )
            }
            Action::Pause(which) => {
                let is_new = self.store()?.pauses()?.pause(&which.scope()?, &which.reason).await?;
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

    async fn resend(&self, selection: &resend::Selection) -> Result<Resent> {
        if selection.id.is_none() && selection.from.is_none() {
            return Err(Failure::invalid("give id or from"));
        }
        let (retention, started) = (self.store()?.retention()?, Instant::now());
        let mut run = Resend::new(resend::wanted(selection)?);
        if selection.dry_run {
            run = run.dry();
        }
        let mut has_more = true;
        while has_more && started.elapsed() < RESEND_TIME {
            has_more = run.step(&*retention).await?;
        }
        let (matched, resent) = (run.progress().wanted, run.progress().resent);
        if let (0, false, Some(id)) = (matched, has_more, &selection.id) {
            return Err(resend::not_retained(id).into());
        }
        let next = run.progress().after.filter(|_| has_more || selection.limit == Some(matched));
        let next_after = next.map(|mark| mark.to_string());
        Ok(Resent {
            matched,
            sent: resent.sent,
            waiting: resent.waiting,
            gone: resent.gone,
            next_after,
        })
    }
}
