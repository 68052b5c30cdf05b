//! What every list of messages shares: its cells, tick boxes and buttons.

use maud::{Markup, html};
use sendoff_core::store::{MessageAction, Place};
use sendoff_core::text::escape;

use super::context::Context;
use super::widgets::{badge, capitalised, name, or_dash};
use crate::operations::display::{handler_of, own_name, subscriber_of};
use crate::operations::messages::{Message, applies_to, can_change};

/// Leads to `/confirm/LIST/ACTION`.
#[derive(Clone, Copy)]
pub(super) struct Button {
    pub(super) action: &'static str,
    /// Its label, and the start of "... all" and "... 3 messages".
    pub(super) verb: &'static str,
}

impl Button {
    pub(super) const REQUEUE: Self = Self { action: "requeue", verb: "Requeue" };
    pub(super) const DISCARD: Self = Self { action: "discard", verb: "Discard" };
    pub(super) const RESEND: Self = Self { action: "resend", verb: "Resend" };
    pub(super) const RETRY: Self = Self { action: "retry", verb: "Retry" };
    const QUARANTINE: Self = Self { action: "quarantine", verb: "Quarantine" };
    const CANCEL: Self = Self { action: "cancel", verb: "Cancel" };

    /// The outbox's actions. Requeueing is the usual word for retrying a quarantined message.
    pub(super) const OF_OUTBOX: [(Self, MessageAction); 5] = [
        (Self::RETRY, MessageAction::Retry),
        (Self::REQUEUE, MessageAction::Retry),
        (Self::QUARANTINE, MessageAction::Quarantine),
        (Self::CANCEL, MessageAction::Cancel),
        (Self::DISCARD, MessageAction::Discard),
    ];

    /// The buttons that apply to at least one of these states.
    pub(super) fn for_states(context: &Context, states: &[Place]) -> Vec<Self> {
        let mut states = states.to_vec();
        states.retain(|state| context.service.store().is_ok_and(|store| can_change(store, *state)));
        let is_quarantine = states.iter().all(|state| *state == Place::Quarantined);
        let is_offered = |button: Self| match button.action {
            "retry" => !is_quarantine,
            "requeue" => is_quarantine,
            "discard" => states.iter().any(|state| *state != Place::DueLater),
            _ => true,
        };
        let offered = Self::OF_OUTBOX.into_iter().filter(|(button, action)| {
            is_offered(*button) && states.iter().any(|state| applies_to(*action, *state))
        });
        offered.map(|(button, _)| button).collect()
    }

    pub(super) fn label(self) -> &'static str {
        if self.action == "retry" { "Retry now" } else { self.verb }
    }

    pub(super) fn deletes(self) -> bool {
        matches!(self.action, "discard" | "cancel")
    }

    pub(super) fn path(self, list: &str) -> String {
        format!("/confirm/{list}/{}", self.action)
    }

    pub(super) fn link(self, url: &str, label: &str) -> Markup {
        html! { a.button.danger[self.deletes()] href=(url) { (label) } }
    }
}

/// The bar that appears while boxes are ticked. It belongs in their form.
pub(super) fn selection_bar(context: &Context, list: &str, buttons: &[Button]) -> Markup {
    html! {
        div.selection role="group" aria-label="Selected messages" {
            input type="hidden" name="back" value=(context.here_below_base());
            div { output { "0 selected" } small { "The list does not refresh while rows are selected." } }
            div.actions {
                @for button in buttons {
                    button.danger[button.deletes()] formaction=(context.url(&button.path(list), &[])) {
                        (button.label())
                    }
                }
                button type="reset" { "Clear" }
            }
        }
    }
}

/// Id and source, as URL parameters. Rows of an external table may have no source.
pub(super) fn identity<'a>(id: &'a str, source: &'a str) -> Vec<(&'static str, &'a str)> {
    [("id", id), ("source", source)].into_iter().filter(|(_, value)| !value.is_empty()).collect()
}

/// A row's first cell: its tick box if it has a `pick`, a link to the message, and its error.
pub(super) fn entry(
    context: &Context,
    pick: Option<String>,
    (id, source): (&str, &str),
    error: Option<&str>,
) -> Markup {
    html! {
        div.entry {
            @if let Some(pick) = pick {
                label.tick {
                    input type="checkbox" name="pick" value=(pick) aria-label={ "Select " (escape(id)) };
                }
            }
            div {
                a href=(context.url("/messages", &identity(id, if subscriber_of(source).is_some() { "" } else { source }))) { (name(id)) }
                @if let Some(handler) = handler_of(source) { small { "for " (escape(&handler)) } }
                @if let Some(error) = error { small.clamp { (escape(error)) } }
            }
        }
    }
}

/// A link to every message with this topic or key.
pub(super) fn filter_link(context: &Context, parameter: &str, value: Option<&str>) -> Markup {
    or_dash(value.map(own_name).map(|value| {
        html! { a href=(context.url("/messages", &[(parameter, value)])) { (name(value)) } }
    }))
}

pub(super) fn state_tone(state: Place) -> &'static str {
    match state {
        Place::Ready => "info",
        Place::DueLater => "",
        Place::Retrying | Place::Postponed | Place::Paused | Place::Held => "warn",
        Place::Quarantined => "bad",
        Place::Gone => "good",
    }
}

pub(super) fn state_badge(state: Place) -> Markup {
    badge(state_tone(state), &capitalised(state.name()))
}

pub(super) fn message_badge(message: &Message) -> Markup {
    badge(
        if message.is_running() { "info" } else { state_tone(message.state) },
        &capitalised(message.label()),
    )
}

pub(super) fn subscriber_link(context: &Context, subscriber: &str, label: &str) -> Markup {
    html! { a href=(context.url("/subscribers", &[("name", subscriber)])) { (name(label)) } }
}

/// The name of the task that a message runs, below its topic or id.
pub(super) fn task(task: Option<&str>) -> Markup {
    html! { @if let Some(task) = task { small { "Task " (name(task)) } } }
}
