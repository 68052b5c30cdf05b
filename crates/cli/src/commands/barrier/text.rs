//! Formats barriers as text.

use std::collections::BTreeMap;

use sendoff_core::barrier::{
    BarrierState, Evidence, EvidenceKind, Outcome, Status, Why, invisible_difference,
};
use sendoff_core::time::Timestamp;
use sendoff_server::operations::results::MemberResult;
use sendoff_server::operations::why::{Diagnosis, Explained, MemberMessage};

use crate::output::{counted, grouped, plural, shown, table};
use crate::store::quoted;

/// How many rejected acknowledgements are shown. `--json` has all that are recorded.
const EVIDENCE_SHOWN: usize = 20;

pub(super) fn status(status: &Status) -> String {
    let mut text = format!("barrier      {}\n", shown(&status.id));
    let mut field = |name: &str, value: String| text.push_str(&format!("{name:<13}{value}\n"));
    let reason = status.reason.map_or(String::new(), |reason| format!(" ({})", reason.as_str()));
    let state = status.state.as_str();
    let sealed = if status.sealed { "" } else { ", not sealed: it may grow" };
    let overdue = if status.overdue { ", OVERDUE" } else { "" };
    field("state", format!("{state}{reason}{sealed}{overdue}"));
    field(
        "members",
        format!(
            "{}  (resolved {}, of these failed {}; pending {}; missing {})",
            grouped(status.total),
            grouped(status.resolved),
            grouped(status.failed),
            grouped(status.pending),
            grouped(status.missing)
        ),
    );
    if status.epoch > 1 {
        field("epoch", status.epoch.to_string());
    }
    if let Some(topic) = &status.continue_with {
        let dispatched = match (status.complete, status.dispatched) {
            (true, Some(true)) => ", sent and confirmed",
            (true, _) => ", in the outbox until a worker or relay takes it",
            (false, _) => "",
        };
        field("continues", format!("{}{dispatched}", shown(topic)));
    }
    if let Some(parent) = &status.parent {
        field("member of", format!("{} as {}", shown(&parent.id), parent.member));
    }
    field("created", status.created_at.to_string());
    for (name, at) in [
        ("deadline", status.deadline_at),
        ("last ack", status.last_ack_at),
        ("ended", status.completed_at),
    ] {
        if let Some(at) = at {
            field(name, at.to_string());
        }
    }
    field("expires", status.expires_at.to_string());
    field("run", status.incarnation.clone());
    text
}

/// Formats the status and what the barrier is waiting for.
pub(super) fn why(diagnosis: &Diagnosis) -> String {
    let Explained { why, messages, lacks_messages } = &diagnosis.explained;
    let mut text = status(&why.status);
    let mut field = |name: &str, value: String| text.push_str(&format!("{name:<13}{value}\n"));
    field("why", waits(why));
    for cause in diagnosis.causes() {
        field("note", shown(&cause).to_string());
    }
    let at = |at: Option<Timestamp>| at.map_or("-".to_owned(), |at| at.to_string());
    if why.status.pending > 0 {
        let rate = why.acks_per_s.map_or("-".to_owned(), |rate| format!("{rate:.1}/s"));
        field("rate", rate);
        field("estimated", at(why.estimated_at));
    }
    let is_cancelled = why.status.state == BarrierState::Cancelled;
    let heading = if is_cancelled { "left pending" } else { "waiting for" };
    for (index, member) in why.waiting_for.iter().enumerate() {
        field(if index == 0 { heading } else { "" }, member.to_string());
        for message in messages.iter().filter(|one| Some(&*one.id) == member.as_text()) {
            field("", format!("  {}", member_message(message)));
        }
    }
    let shown_of = u64::try_from(why.waiting_for.len()).unwrap_or(u64::MAX);
    if why.status.pending > shown_of {
        let more = grouped(why.status.pending - shown_of);
        let id = quoted(&shown(&why.status.id));
        field("", format!("and {more} more: sendoff barrier results {id} --pending"));
    } else if is_cancelled && shown_of > 0 {
        let id = quoted(&shown(&why.status.id));
        field("", format!("for any late outcomes: sendoff barrier results {id} --pending"));
    }
    if let Some(first) = messages.iter().find(|one| one.last_error.is_some()).or(messages.first()) {
        field("details", format!("sendoff messages show {}", quoted(&shown(&first.id))));
    }
    if *lacks_messages {
        field("hint", "a member with no message or child barrier ends only by `sendoff barrier ack` or `exclude`".to_owned());
    }
    // Each run of a probe records the same answers again; the latest is enough.
    let unusable: BTreeMap<_, _> = why
        .evidence
        .iter()
        .filter_map(|one| Some((&one.member, (one.unusable()?, one.at))))
        .collect();
    for (index, (member, (reason, at))) in unusable.iter().enumerate() {
        field(
            if index == 0 { "unusable" } else { "" },
            format!("{member:?}: {} ({at})", shown(reason)),
        );
    }
    let others: Vec<_> = why.evidence.iter().filter(|one| one.unusable().is_none()).collect();
    for (index, evidence) in others.iter().take(EVIDENCE_SHOWN).enumerate() {
        field(if index == 0 { "refused" } else { "" }, refused(evidence));
    }
    if others.len() > EVIDENCE_SHOWN {
        field("", format!("and {} more", others.len() - EVIDENCE_SHOWN));
    }
    text
}

fn member_message(message: &MemberMessage) -> String {
    let place = message
        .subscriber
        .as_deref()
        .map_or("in the outbox".to_owned(), |name| format!("for {}", shown(name)));
    let attempts = (message.attempts > 0)
        .then(|| format!(", after {}", counted(u64::from(message.attempts), "attempt")));
    let error = message.last_error.as_deref().map(|error| format!(": {}", shown(error)));
    format!(
        "{} {place}{}{}",
        message.label(),
        attempts.unwrap_or_default(),
        error.unwrap_or_default()
    )
}

fn waits(why: &Why) -> String {
    use sendoff_core::barrier::BarrierState as State;
    let status = &why.status;
    match status.state {
        State::Open if status.pending > 0 => {
            let are = plural(status.pending, "is", "are");
            let none = status.last_ack_at.map_or("; none was acknowledged yet", |_| "");
            format!("{} {are} pending{none}", counted(status.pending, "member"))
        }
        State::Open if !status.sealed => {
            "nothing is pending; it completes when it is sealed".to_owned()
        }
        State::Open => {
            "nothing is pending; the next sweep of a worker or relay completes it".to_owned()
        }
        State::Closing => "it is closing; a worker or relay finishes that".to_owned(),
        State::Complete | State::Deadline => match (status.dispatched, &status.continue_with) {
            (Some(false), Some(_)) => {
                "it has ended; its continuation is in the outbox: is a worker or relay running?"
                    .to_owned()
            }
            _ => "it has ended".to_owned(),
        },
        State::Cancelled => {
            "it was cancelled; workers skip the messages of pending members".to_owned()
        }
        State::Expired => "it has expired".to_owned(),
    }
}

fn refused(evidence: &Evidence) -> String {
    let kind = match evidence.kind {
        EvidenceKind::Unknown => "is not a member",
        EvidenceKind::Late => "arrived after the barrier ended",
    };
    let mut text = format!("{:?} {kind} ({}", evidence.member, evidence.at);
    if !evidence.channel.is_empty() {
        text.push_str(&format!(", by {}", shown(&evidence.channel)));
    }
    text.push(')');
    if !evidence.near.is_empty() {
        let near: Vec<String> = evidence.near.iter().map(|name| format!("{name:?}")).collect();
        text.push_str(&format!("; near {}", near.join(", ")));
        let given = evidence.member.as_bytes();
        let how =
            evidence.near.iter().find_map(|name| invisible_difference(given, name.as_bytes()));
        text.extend(how.map(|how| format!("; {how}")));
    }
    text
}

pub(super) fn list(barriers: &[Status], next_after: Option<&str>) -> String {
    if barriers.is_empty() {
        return "there are no barriers\n".to_owned();
    }
    let rows: Vec<Vec<String>> = barriers
        .iter()
        .map(|status| {
            vec![
                shown(&status.id),
                status.state.as_str().to_owned(),
                grouped(status.total),
                grouped(status.pending),
                grouped(status.failed),
                status.created_at.to_string(),
                if status.overdue { "OVERDUE".to_owned() } else { String::new() },
            ]
        })
        .collect();
    let headings = ["id", "state", "members", "pending", "failed", "created", ""];
    let mut text = table(&headings, &rows);
    if let Some(id) = next_after {
        text.push_str(&format!("there may be more: --after {}\n", quoted(&shown(id))));
    }
    text
}

/// Formats a member and its outcome on one line.
pub(super) fn member(MemberResult { counted, late, .. }: &MemberResult) -> String {
    let word = |outcome: &Outcome| if outcome.is_ok() { "ok" } else { "failed" };
    let mut text = match &counted.outcome {
        Some(outcome) => {
            format!("{:9}{}{}", word(outcome), counted.member, error_and_result(outcome))
        }
        None => format!("-        {}", counted.member),
    };

    if let Some(late) = late {
        text.push_str(&format!("  late: {}{}", word(late), error_and_result(late)));
    }
    text
}

fn error_and_result(outcome: &Outcome) -> String {
    let mut text = String::new();
    if let Some(error) = outcome.error() {
        text.push_str(&format!("  {}", shown(error)));
    }
    if let Some(result) = outcome.result() {
        text.push_str(&format!("  {}", shown(result.as_str())));
    }
    text
}
