//! `/console/confirm/ACTION?...`: GET says what would happen, and POST does it.

use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};
use sendoff_core::barrier::{BarrierId, Change, MemberName};
use sendoff_core::store::Which;

use super::context::{Context, Submission, with};
use super::layout;
use super::widgets::{name, post_button};
use crate::admin::actions::{Action, Done};
use crate::admin::messages::MessageQuery;
use crate::admin::{Failure, Result, query};
use crate::operations::display::counted;
use crate::operations::quarantine::{Resolution, not_quarantined};
use crate::problem::Code;

pub(super) async fn ask(context: Context) -> Response {
    layout::page(&context, "Confirm", question(&context).await)
}

pub(super) async fn apply(Submission(context): Submission) -> Response {
    let applied = async {
        let action = parse(&context)?;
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

fn parse(context: &Context) -> Result<Action> {
    context.user.require_operator()?;
    let barrier = || BarrierId::of_tenant(context.parameter("tenant"), context.parameter("id"));
    let uri = &context.uri;
    Ok(match action_name(context) {
        "requeue" => Action::Resolve(Resolution::Requeue, query(uri)?),
        "discard" => Action::Resolve(Resolution::Discard, query(uri)?),
        "pause" => Action::Pause(query(uri)?),
        "resume" => Action::Resume(query(uri)?),
        "resend" if !context.parameter("id").is_empty() => Action::Resend(query(uri)?),
        "reconcile" => Action::Reconcile(barrier()?),
        "exclude" => {
            Action::Barrier(barrier()?, Change::Exclude(MemberName::new(context.bytes("member"))?))
        }
        "reopen" => Action::Barrier(barrier()?, Change::Reopen(Vec::new())),
        "cancel" => Action::Barrier(barrier()?, Change::Cancel),
        "demo" => Action::Demo(context.parameter("button")),
        _ => return Err(Failure::new(Code::NoRoute, "there is no such action")),
    })
}

/// The page that shows the action's effect.
fn origin(context: &Context, action: &Action) -> String {
    match action {
        Action::Resolve(_, selection) if selection.consumer.is_some() => context.url("/inbox", &[]),
        Action::Resolve(..) => context.url("/quarantine", &[]),
        Action::Pause(_) | Action::Resume(_) => context.url("/pauses", &[]),
        Action::Resend(_) => context.url("/messages", &[("id", &context.parameter("id"))]),
        Action::Barrier(id, _) | Action::Reconcile(id) => {
            context.url("/barriers", &[("id", id.id()), ("tenant", id.tenant())])
        }
        Action::Demo(_) => context.url("", &[]),
    }
}

struct Question {
    label: String,
    subject: String,
    effect: String,
    /// The count that a discard must not exceed.
    at_most: Option<u64>,
}

async fn question(context: &Context) -> Result<Markup> {
    let action = parse(context)?;
    let Question { label, subject, effect, at_most } = describe(context, &action).await?;
    let mut url =
        format!("{}?{}", context.url(context.path(), &[]), context.uri.query().unwrap_or_default());
    if let Some(count) = at_most {
        url = with(&context.here_without(&["at_most"]), "at_most", count.to_string());
    }
    let class = if matches!(action_name(context), "discard" | "cancel") {
        "primary danger"
    } else {
        "primary"
    };
    Ok(html! {
        section.card.confirm {
            h2 #question { (label) "?" }
            p.subject { (name(&subject)) }
            p { (effect) }
            div.actions {
                a.button #back href=(origin(context, &action)) autofocus { "Go back" }
                (post_button(context, &url, class, &label))
            }
        }
    })
}

async fn describe(context: &Context, action: &Action) -> Result<Question> {
    let (label, subject, effect) = match action {
        Action::Resolve(resolution, selection) => {
            let which = selection.which()?;
            return match &selection.consumer {
                Some(consumer) => Ok(resolve_deliveries(*resolution, consumer, &which)),
                None => resolve(context, *resolution, &which).await,
            };
        }
        Action::Pause(which) => (
            "Pause publishing",
            which.scope()?.to_string(),
            "Senders can still commit. Matching messages wait in the outbox.",
        ),
        Action::Resume(which) => (
            "Resume publishing",
            which.scope()?.to_string(),
            "The parked messages are published in order.",
        ),
        Action::Resend(_) => (
            "Resend",
            context.parameter("id"),
            "Retained messages with this id are published again. A target may drop duplicates.",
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
            "It ends without a continuation. This cannot be undone.",
        ),
        Action::Demo(_) => return Err(Failure::invalid("use the buttons on the overview")),
    };
    Ok(Question { label: label.to_owned(), subject, effect: effect.to_owned(), at_most: None })
}

fn resolve_deliveries(resolution: Resolution, consumer: &str, which: &Which) -> Question {
    let (verb, effect) = match resolution {
        Resolution::Requeue => ("Requeue", "The consumer tries once more. Fix the cause first."),
        Resolution::Discard => ("Discard", "Discarded messages are deleted and never handled."),
    };
    let (amount, subject) = match which {
        Which::Id { id, .. } => ("this message", format!("{id} of {consumer}")),
        Which::Reason(reason) => {
            ("these messages", format!("{consumer}, reason: {}", reason.as_str()))
        }
        Which::All => ("all messages", format!("the quarantine of {consumer}")),
    };
    Question {
        label: format!("{verb} {amount}"),
        subject,
        effect: effect.to_owned(),
        at_most: None,
    }
}

async fn resolve(context: &Context, resolution: Resolution, which: &Which) -> Result<Question> {
    let service = &context.service;
    let (subject, (count, held, is_capped)) = match which {
        Which::Id { id, source } => {
            let query = MessageQuery {
                id: Some(id.clone()),
                source: source.clone(),
                ..MessageQuery::default()
            };
            let found = service.messages(&context.user, query, true).await?.messages;
            let first = found.first().ok_or_else(|| not_quarantined(id))?;
            (id.clone(), (found.len() as u64, first.held, false))
        }
        Which::Reason(reason) => {
            (format!("reason: {}", reason.as_str()), service.recount(which).await?)
        }
        Which::All => ("the whole quarantine".to_owned(), service.recount(which).await?),
    };
    let (verb, effect) = match resolution {
        Resolution::Requeue => {
            ("Requeue", "The relay tries again, in key order. Fix the cause first.")
        }
        Resolution::Discard => ("Discard", "Discarded messages are deleted and never delivered."),
    };
    let is_guarded =
        resolution == Resolution::Discard && !is_capped && !matches!(which, Which::Id { .. });
    Ok(Question {
        label: format!(
            "{verb} {}{}",
            if is_capped { "at least " } else { "" },
            counted(count, "message")
        ),
        subject,
        effect: match held {
            0 => effect.to_owned(),
            _ => format!(
                "{effect} At least {} will be published next.",
                counted(held, "held message")
            ),
        },
        at_most: is_guarded.then_some(count),
    })
}
