//! `/console/confirm/ACTION?...`: GET says what would happen, and POST does it unless its subject has changed.
//!
//! Messages are changed here only as a whole quarantine group, or in an external table.

use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};
use sendoff_core::barrier::{BarrierId, Change, MemberName};
use sendoff_core::store::{MessageAction, PauseScope, Which};

use super::context::{Context, Submission, with};
use super::widgets::{is_irreversible, name};
use super::{change, fingerprint, layout};
use crate::admin::actions::{Action, Done, QuarantineSelection};
use crate::admin::{Failure, Result, query};
use crate::operations::display::{counted, qualified};
use crate::operations::messages::effect;
use crate::operations::quarantine::{Resolution, which};
use crate::problem::Code;

pub(super) async fn ask(context: Context) -> Response {
    layout::page(&context, "Confirm", question(&context).await)
}

pub(super) async fn apply(Submission { context, picked }: Submission) -> Response {
    let applied = async {
        let action = parse(&context)?;
        if !picked.is_empty() && picked != Box::pin(fingerprint::read(&context, &action)).await? {
            let detail = "This has changed since you were asked, so nothing was done. Go back and look again.";
            return Err(Failure::new(Code::Conflict, detail));
        }

        let back = origin(&context, &action);
        Ok(match context.service.apply(&context.user, action).await? {
            Done::Demo { barrier: Some(id) } => context.url("/barriers", &[("id", &id)]),
            done => with(&back, "done", format!("{}.{}", action_name(&context), done.count())),
        })
    };
    match applied.await {
        Ok(url) => Redirect::to(&url).into_response(),
        Err(failure) => layout::page(&context, "Change failed", Err(failure)),
    }
}

fn action_name(context: &Context) -> &str {
    context.path().trim_start_matches("/confirm/")
}

fn is_of_subscriber(context: &Context) -> bool {
    context.parameter("kind") == "subscriber"
}

fn parse(context: &Context) -> Result<Action> {
    context.user.require_operator()?;
    let barrier = || BarrierId::of_tenant(context.parameter("tenant"), context.parameter("id"));
    let uri = &context.uri;
    Ok(match action_name(context) {
        "requeue" => Action::Resolve(Resolution::Requeue, query(uri)?),
        "discard" => Action::Resolve(Resolution::Discard, query(uri)?),
        "pause" => Action::Pause(query(uri)?),
        "resume" => Action::Resume(query(uri)?),
        "rerun" if !context.bytes("subscriber").is_empty() => Action::Resend(query(uri)?),
        "reconcile" => Action::Reconcile(barrier()?),
        "exclude" => {
            Action::Barrier(barrier()?, Change::Exclude(MemberName::new(context.bytes("member"))?))
        }
        "reopen" => Action::Barrier(barrier()?, Change::Reopen(Vec::new())),
        "cancel" => Action::Barrier(barrier()?, Change::Cancel),
        "abort-batch" => Action::AbortBatch(barrier()?),
        "retry-batch" => Action::RetryBatch(barrier()?),
        "run-schedule" => Action::RunSchedule(context.parameter("name")),
        "demo" => Action::Demo(context.parameter("button")),
        _ => return Err(Failure::new(Code::NoRoute, "there is no such action")),
    })
}

/// The page that shows the action's effect.
fn origin(context: &Context, action: &Action) -> String {
    match action {
        Action::Resolve(_, selection) if selection.consumer.is_some() => context.url("/inbox", &[]),
        Action::Resolve(..) => context.url("/quarantine", &[]),
        Action::Resend(_) => context.url("/messages", &[("id", &context.parameter("id"))]),
        Action::RunSchedule(name) => context.url("/subscribers", &[("name", name.as_str())]),
        _ if is_of_subscriber(context) => {
            context.url("/subscribers", &[("name", &context.parameter("name"))])
        }
        Action::Pause(_) | Action::Resume(_) => context.url("/pauses", &[]),
        Action::Barrier(id, _)
        | Action::Reconcile(id)
        | Action::RetryBatch(id)
        | Action::AbortBatch(id) => {
            context.url("/barriers", &[("id", id.id()), ("tenant", id.tenant())])
        }
        _ => context.url("", &[]),
    }
}

struct Question {
    label: String,
    subject: String,
    effect: String,
    /// The count that a discard must not exceed.
    at_most: Option<u64>,
    fingerprint: String,
}

async fn question(context: &Context) -> Result<Markup> {
    let action = parse(context)?;
    let Question { label, subject, effect, at_most, fingerprint } =
        Box::pin(describe(context, &action)).await?;
    let mut url =
        format!("{}?{}", context.url(context.path(), &[]), context.uri.query().unwrap_or_default());
    if let Some(count) = at_most {
        url = with(&context.here_without(&["at_most"]), "at_most", count.to_string());
    }
    let class = if is_irreversible(action_name(context)) { "primary danger" } else { "primary" };
    Ok(html! {
        section.card.confirm {
            h2 #question { (label) "?" }
            p.subject { (name(&subject)) }
            p { (effect) }
            div.actions {
                a.button #back href=(origin(context, &action)) autofocus { "Go back" }
                (change::form(context, &url, &[fingerprint], class, &label))
            }
        }
    })
}

async fn describe(context: &Context, action: &Action) -> Result<Question> {
    if let Action::Resolve(resolution, group) = action {
        return resolve(context, action, *resolution, group).await;
    }

    let (label, subject, effect) = wording(context, action)?;
    if let Action::Pause(which) = action {
        context.service.check_pause(which).await?;
    }

    let fingerprint = fingerprint::read(context, action).await?;
    Ok(Question {
        label: label.to_owned(),
        subject,
        effect: effect.to_owned(),
        at_most: None,
        fingerprint,
    })
}

/// The button's label, the action's subject and its effect.
fn wording(context: &Context, action: &Action) -> Result<(&'static str, String, &'static str)> {
    Ok(match action {
        Action::Resend(_) => (
            "Run the handler again",
            format!("{} for {}", context.parameter("id"), context.parameter("subscriber")),
            "Its writes and other effects are repeated. No other subscriber or target gets the message.",
        ),
        Action::Pause(_) if is_of_subscriber(context) => (
            "Pause the subscriber",
            context.parameter("name"),
            "Running handlers finish. Its other messages wait, in all workers.",
        ),
        Action::Resume(_) if is_of_subscriber(context) => (
            "Resume the subscriber",
            context.parameter("name"),
            "Its messages are handled in key order.",
        ),
        Action::Pause(which) => (
            "Pause publishing",
            scope(&which.scope()?),
            "Senders can still commit. Matching messages wait in the outbox.",
        ),
        Action::Resume(which) => (
            "Resume publishing",
            scope(&which.scope()?),
            "The paused messages are published in order.",
        ),
        Action::RunSchedule(name) => (
            "Run the schedule now",
            name.clone(),
            "A tick for the present time replaces any waiting one. Later ticks come as scheduled.",
        ),
        Action::RetryBatch(id) => (
            "Retry the failed members",
            id.to_string(),
            "Their quarantined messages run again, and the batch then sends another continuation.",
        ),
        Action::AbortBatch(id) => (
            "Abort the batch",
            id.to_string(),
            "The batch is cancelled, and its running handlers are signalled to stop. This cannot be undone.",
        ),
        Action::Reconcile(id) => (
            "Run the probe",
            id.to_string(),
            "Pending members that the barrier's probe finds are acknowledged.",
        ),
        Action::Barrier(id, Change::Exclude(member)) => (
            "Exclude 1 member",
            format!("{member} of {id}"),
            "It is resolved as failed, and the barrier may complete.",
        ),
        Action::Barrier(id, Change::Reopen(_)) => (
            "Reopen the barrier",
            id.to_string(),
            "Failed and missing members become pending. Callback tokens must be issued again.",
        ),
        Action::Barrier(id, _) => (
            "Cancel the barrier",
            id.to_string(),
            "An open barrier ends without a continuation. A batch's members that have not started are skipped. This cannot be undone.",
        ),
        _ => return Err(Failure::invalid("use the buttons on the overview")),
    })
}

fn scope(scope: &PauseScope) -> String {
    scope.to_string().replace(scope.name(), &qualified(scope.name()))
}

async fn resolve(
    context: &Context,
    asked: &Action,
    resolution: Resolution,
    group: &QuarantineSelection,
) -> Result<Question> {
    let selection = group.selection()?;
    let (verb, action, effect) = match resolution {
        Resolution::Requeue => ("Requeue", MessageAction::Retry, change::REQUEUE_EFFECT),
        Resolution::Discard => ("Discard", MessageAction::Discard, effect(MessageAction::Discard)),
    };
    let subject = match which(&selection)? {
        Which::Id { id, .. } => id,
        Which::Reason(reason) => format!("reason: {}", reason.as_str()),
        Which::All => "the whole quarantine".to_owned(),
    };
    if let Some(consumer) = &group.consumer {
        return Ok(Question {
            label: format!(
                "{verb} {}",
                if group.id.is_some() { "1 message" } else { "all of these" }
            ),
            subject: format!("{subject}, of consumer {consumer}"),
            effect: change::effect_on_consumers(resolution).to_owned(),
            at_most: None,
            fingerprint: fingerprint::read(context, asked).await?,
        });
    }

    let found = fingerprint::preview(context, action, group).await?;
    let (count, is_capped) = (counted(found.matched, "message"), found.next_after.is_some());
    let is_guarded = resolution == Resolution::Discard && !is_capped && group.id.is_none();
    Ok(Question {
        label: format!("{verb} {}{count}", if is_capped { "at least " } else { "" }),
        subject,
        effect: match found.released {
            0 => effect.to_owned(),
            held => format!("{effect} This releases {}.", counted(held, "held message")),
        },
        at_most: is_guarded.then_some(found.matched),
        fingerprint: fingerprint::of_group(context, &found),
    })
}
