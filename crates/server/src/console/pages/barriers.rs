//! The list of barriers, and one barrier with its members.

use maud::{Markup, html};
use sendoff_core::barrier::{
    BarrierId, BarrierState, Evidence, EvidenceKind, MemberName, Outcome, Page, Status, Which,
};

use crate::admin::Result;
use crate::console::context::{Context, with};
use crate::console::rows::{identity, state_badge};
use crate::console::widgets::{
    action, badge, empty, facts, field, name, or_dash, pager, table, time,
};
use crate::operations::display::grouped;
use crate::operations::results::MemberResult;
use crate::operations::why::MemberMessage;

pub(super) async fn content(context: &Context) -> Result<Markup> {
    let (tenant, id) = (context.parameter("tenant"), context.parameter("id"));
    if !id.is_empty() {
        return detail(context, BarrierId::of_tenant(tenant, id)?).await;
    }
    let (barriers, next) = context.service.barriers(&context.filters()?).await?;
    let rows = barriers.iter().map(|barrier| {
        let url = context.url("/barriers", &[("id", &barrier.id), ("tenant", &tenant)]);
        [
            html! { a href=(url) { (name(&barrier.id)) } },
            state(barrier),
            progress(barrier),
            html! { (grouped(barrier.failed)) },
            html! { (grouped(barrier.missing)) },
            time(barrier.created_at),
        ]
    });
    let none =
        empty("No batches or barriers found", "To see a tenant's barriers, search for the tenant.");
    Ok(html! {
        form.filters role="search" {
            (field(context, "id", "Id", "")) (field(context, "tenant", "Tenant", ""))
            label {
                "State"
                select name="state" {
                    option value="" { "any" }
                    @for state in ["open", "closing", "complete", "deadline", "cancelled", "expired"] {
                        option selected[context.parameter("state") == state] { (state) }
                    }
                }
            }
            button.primary { "Search" }
        }
        section.card #barriers data-live {
            (table(["Barrier", "State", "Progress", "Failed", "Missing", "Created"], rows, none))
            (pager(context, "after", next))
        }
    })
}

fn state(barrier: &Status) -> Markup {
    match barrier.state {
        BarrierState::Open if barrier.overdue => badge("bad", "Overdue"),
        BarrierState::Open => badge("info", "Open"),
        BarrierState::Closing => badge("info", "Closing"),
        BarrierState::Complete => badge("good", "Complete"),
        BarrierState::Deadline => badge("warn", "Closed at deadline"),
        BarrierState::Cancelled => badge("", "Cancelled"),
        BarrierState::Expired => badge("", "Expired"),
    }
}

/// An SVG, because the content security policy forbids inline styles.
fn progress(barrier: &Status) -> Markup {
    let Status { total, resolved, failed, missing, .. } = *barrier;
    let layers = [
        ("warn", resolved + missing),
        ("bad", resolved),
        ("good", resolved.saturating_sub(failed)),
    ];
    html! {
        svg.progress viewBox={ "0 0 " (total.max(1)) " 1" } preserveAspectRatio="none"
            role="progressbar" aria-label="Resolved members" aria-valuenow=(resolved) aria-valuemax=(total) {
            @for (tone, width) in layers { rect class=(tone) width=(width) height="1" {} }
        }
        small { (grouped(resolved)) " of " (grouped(total)) " resolved" }
    }
}

async fn detail(context: &Context, id: BarrierId) -> Result<Markup> {
    let diagnosis = context.service.why(&id).await?;
    let (causes, why) = (diagnosis.causes(), diagnosis.explained.why);
    let barrier = &why.status;
    let members = members(context, &id, barrier).await?;
    let is_open = barrier.state == BarrierState::Open;
    let can_reconcile =
        is_open && context.is_operator() && context.service.may_have_probe(&id).await?;

    let has_batch_actions =
        context.is_operator() && barrier.pending + barrier.missing + barrier.failed > 0;
    let is_batch = has_batch_actions && context.service.is_batch(&id, barrier).await?;
    let is_ended_batch = is_batch && barrier.complete && !diagnosis.skips_members;
    // A cancelled or ended batch can still have running handlers.
    let can_abort = is_batch && barrier.pending + barrier.missing > 0;

    let identity = [("id", id.id()), ("tenant", id.tenant())];
    let facts = facts([
        ("Tenant", (!id.tenant().is_empty()).then(|| name(id.tenant()))),
        ("Created", Some(time(barrier.created_at))),
        ("Last acknowledgement", barrier.last_ack_at.map(time)),
        ("Estimated finish", is_open.then(|| or_dash(why.estimated_at.map(time)))),
        ("Deadline", barrier.deadline_at.map(time)),
        ("Note", (!causes.is_empty()).then(|| html! { @for cause in &causes { div { (cause) } } })),
        ("Ended", barrier.completed_at.map(time)),
        ("Sealed", (!barrier.sealed).then(|| html! { "Not yet" })),
        ("Continuation", barrier.continue_with.as_deref().map(name)),
    ]);
    Ok(html! {
        section.card #barrier data-live {
            header {
                h2 { (name(id.id())) } (state(barrier))
                div.actions {
                    @if is_open {
                        @if can_reconcile { (action(context, "reconcile", "Reconcile", &identity)) }
                        (action(context, "cancel", "Cancel", &identity))
                    } @else if is_ended_batch {
                        @if barrier.failed + barrier.missing > 0 { (action(context, "retry-batch", "Retry failed members", &identity)) }
                        @if barrier.pending + barrier.missing > 0 { (action(context, "cancel", "Cancel the rest", &identity)) }
                    } @else if barrier.complete && !diagnosis.skips_members && barrier.failed + barrier.missing > 0 {
                        (action(context, "reopen", "Reopen", &identity))
                    }
                    @if can_abort { (action(context, "abort-batch", "Abort", &identity)) }
                }
            }
            div.part { (progress(barrier)) }
            (facts)
        }
        section.card #members data-live { (members) }
        section.card #rejected data-live {
            header { h2 { "Rejected acknowledgements" } }
            (rejected(&why.evidence))
        }
    })
}

async fn members(context: &Context, id: &BarrierId, barrier: &Status) -> Result<Markup> {
    let tabs = [
        ("pending", Which::Pending, barrier.pending),
        ("missing", Which::Missing, barrier.missing),
        ("failed", Which::Failed, barrier.failed),
        ("resolved", Which::Resolved, barrier.resolved),
    ];
    let chosen = tabs.iter().find(|tab| tab.0 == context.parameter("show"));
    let (shown, which, _) = *chosen.or(tabs.iter().find(|tab| tab.2 > 0)).unwrap_or(&tabs[0]);
    let after = MemberName::new(context.bytes("after")).ok();
    let page = context
        .service
        .members(&Page { id: id.clone(), which, after, limit: 20, only: None })
        .await?;
    let messages = context.service.member_messages(id, &page).await?;
    let can_exclude =
        context.is_operator() && which == Which::Pending && barrier.state == BarrierState::Open;
    let exclude = context.url("/confirm/exclude", &[("id", id.id()), ("tenant", id.tenant())]);
    let rows = page.members.iter().map(|MemberResult { counted, late }| {
        let url = with(&exclude, "member", counted.member.as_bytes());
        let own = || messages.iter().filter(|message| Some(&*message.id) == counted.member.as_text());
        let error = counted.outcome.as_ref().and_then(Outcome::error).or_else(|| own().find_map(|message| message.last_error.as_deref()));
        [
            html! { (name(&counted.member.to_string())) @for message in own() { (link(context, message)) } @if let Some(late) = late { (late_outcome(late)) } },
            or_dash(error.map(name)),
            or_dash(counted.at.map(time)),
            html! { @if can_exclude { a.button href=(url) { "Exclude" } } },
        ]
    });
    let here = context.here_without(&["show", "after"]);
    Ok(html! {
        nav.tabs aria-label="Members" {
            @for (tab, _, count) in tabs {
                a href=(with(&here, "show", tab)) aria-current=[(tab == shown).then_some("true")] {
                    (tab) " " span.count { (grouped(count)) }
                }
            }
        }
        (table(["Member", "Error", "Resolved", "Actions"], rows, empty(&format!("No {shown} members"), "")))
        (pager(context, "after", page.next_after.as_ref().map(MemberName::as_bytes)))
    })
}

fn late_outcome(late: &Outcome) -> Markup {
    html! {
        div {
            @if late.is_ok() { "Late: ok" } @else { "Late: failed" }
            @if let Some(error) = late.error() { ", " (name(error)) }
        }
    }
}

fn link(context: &Context, message: &MemberMessage) -> Markup {
    let is_running = message.state == MemberMessage::RUNNING;
    html! {
        div {
            @if is_running { (badge("info", "Running")) } @else { (state_badge(message.place)) } " "
            a href=(context.url("/messages", &identity(&message.id, &message.source))) {
                (name(message.subscriber.as_deref().unwrap_or("in the outbox")))
            }
        }
    }
}

fn rejected(evidence: &[Evidence]) -> Markup {
    let rows = evidence.iter().map(|one| {
        let problem = match (one.unusable(), one.kind) {
            (Some(why), _) => html! { (badge("bad", "Unusable")) small { (why) } },
            (None, EvidenceKind::Unknown) => badge("warn", "Unknown name"),
            (None, EvidenceKind::Late) => badge("", "Late"),
        };
        let near = html! { @for member in &one.near { div { (name(&member.to_string())) } } };
        [name(&one.member.to_string()), problem, near, time(one.at)]
    });
    let none = empty("None", "Late acknowledgements and misspelt member names appear here.");
    table(["Name given", "Problem", "Similar members", "When"], rows, none)
}
