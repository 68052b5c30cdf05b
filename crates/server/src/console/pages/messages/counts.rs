//! The counts by state and by topic. Each links to its filter.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use maud::{Markup, html};
use sendoff_core::store::{MessageCounts, Place, TopicCount};

use crate::admin::Result;
use crate::console::context::Context;
use crate::console::filter::Filter;
use crate::console::rows::state_tone;
use crate::console::widgets::{at_least, capitalised, capped, name};
use crate::operations::COUNT_MAX;
use crate::operations::display::{counted, own_name, qualified, subscriber_of};
use crate::operations::messages::{ENDED, PUBLISHED, RUNNING};
use crate::operations::sample::{INBOX_COUNT_MAX, Sample};
use crate::problem::Code;

const TOPICS_MAX: usize = 100;

/// Counts the search's matches in every state, unless the store cannot, or would bill for it.
pub(super) async fn read(context: &Context, filter: &Filter) -> Result<Option<MessageCounts>> {
    if context.service.is_billed {
        return Ok(None);
    }
    match context.service.message_counts(&filter.in_state(None).query).await {
        Err(failure) if failure.code == Code::Invalid => Ok(None),
        counts => counts.map(Some),
    }
}

pub(super) fn content(
    context: &Context,
    filter: &Filter,
    counts: Option<&MessageCounts>,
) -> Markup {
    let is_start = filter.query == Filter::default().query && context.path() == "/messages";
    html! {
        @if context.service.store().is_ok() {
            nav.tabs.states #states data-live aria-label="States" { (tabs(context, filter, counts)) }
        }
        @if !filter.query.is_of_published() && !filter.query.is_of_outcomes() && context.path() != "/inbox" {
            details.card open[is_start] {
                summary { "Counts by topic" }
                div #topics data-live { @if let Some(counts) = counts { (topics(context, filter, counts)) } }
            }
        }
    }
}

fn tabs(context: &Context, filter: &Filter, counts: Option<&MessageCounts>) -> Markup {
    let is_inbox = context.path() == "/inbox";
    let tab = |state: Option<&str>, is_current: bool, label: &str, count: Markup| {
        html! {
            a href=(filter.in_state(state).list_url(context))
                aria-current=[(is_current && !is_inbox).then_some("true")] { (label) " " (count) }
        }
    };
    let sample = context.service.history().last();
    let of = |state| Some(in_state(counts?, sample.filter(|_| !filter.is_narrowed()), state));
    let total =
        Place::UNPUBLISHED.into_iter().filter_map(of).reduce(|a, b| (a.0 + b.0, a.1 || b.1));
    let running =
        counts.map(|counts| (running_in(&counts.groups), counts.capped.contains(&Place::Ready)));
    let waiting = |state| {
        let (count, is_capped) = of(state)?;
        let groups = counts?.groups.iter().filter(|group| group.state == state);
        let running = if state == Place::Ready { running_in(groups) } else { 0 };
        Some((count.saturating_sub(running), is_capped))
    };
    let has_deliveries = context.service.store().is_ok_and(|store| store.deliveries().is_ok());
    let in_inbox = sample.and_then(|sample| sample.inbox_quarantined).unwrap_or(0);
    html! {
        (tab(None, filter.query.state.is_none(), "All", count("", total)))
        @if has_deliveries { (tab(Some(RUNNING), filter.query.is_of_running(), "Running", count("info", running))) }
        @for state in Place::UNPUBLISHED {
            @let label = capitalised(state.name());
            (tab(Some(state.as_str()), filter.state() == Some(state), &label, count(state_tone(state), waiting(state))))
        }
        @if is_inbox || in_inbox > 0 {
            a href=(filter.in_state(None).url(context, "/inbox")) aria-current=[is_inbox.then_some("true")] {
                "Consumers "
                @if in_inbox > 0 && !filter.is_narrowed() { span.count.bad { (capped(in_inbox, INBOX_COUNT_MAX)) } }
            }
        }
        @if has_deliveries {
            (tab(Some(ENDED), filter.query.is_of_outcomes(), "History", html! {}))
        }
        @if context.service.store().is_ok_and(|store| store.retention().is_ok()) {
            (tab(Some(PUBLISHED), filter.query.is_of_published(), "Published", html! {}))
        }
    }
}

fn running_in<'a>(groups: impl IntoIterator<Item = &'a TopicCount>) -> u64 {
    groups.into_iter().map(|group| group.running).sum()
}

/// A running delivery is not shown as ready. A running retry is still shown as retrying.
fn shown_in(group: &TopicCount) -> u64 {
    let running = if group.state == Place::Ready { group.running } else { 0 };
    group.messages.saturating_sub(running)
}

/// A count, and whether it is a lower bound. The overview's sample reaches further than `counts`.
fn in_state(counts: &MessageCounts, sample: Option<Sample>, state: Place) -> (u64, bool) {
    let (count, is_capped) = (counts.of(state), counts.capped.contains(&state));
    let further = sample.filter(|_| is_capped).and_then(|sample| match state {
        Place::Ready => {
            let others = sample.retrying? + sample.postponed?;
            Some((sample.due.saturating_sub(others), sample.due))
        }
        Place::DueLater => sample.delayed.map(|delayed| (delayed, delayed + sample.due)),
        Place::Retrying => sample.retrying.zip(sample.retrying),
        Place::Postponed => sample.postponed.zip(sample.postponed),
        Place::Paused => sample.paused.zip(sample.paused),
        Place::Held => Some((sample.held, sample.held)),
        Place::Quarantined | Place::Gone => Some((sample.quarantined, sample.quarantined)),
    });
    match further {
        Some((sampled, scanned)) if sampled >= count => (sampled, scanned >= COUNT_MAX.into()),
        _ => (count, is_capped),
    }
}

/// Nothing if the count is zero or unknown, so that the states with messages stand out.
fn count(tone: &str, count: Option<(u64, bool)>) -> Markup {
    html! {
        @if let Some((count @ 1.., is_capped)) = count {
            span class={ "count " (tone) } { (at_least(count, is_capped)) }
        }
    }
}

fn topics(context: &Context, filter: &Filter, counts: &MessageCounts) -> Markup {
    let mut by_topic: BTreeMap<&str, Vec<&TopicCount>> = BTreeMap::new();
    for group in &counts.groups {
        by_topic.entry(&group.topic).or_default().push(group);
    }
    let mut topics = Vec::from_iter(by_topic);
    topics.sort_by_cached_key(|(_, groups)| {
        let stuck =
            groups.iter().filter(|one| !matches!(one.state, Place::Ready | Place::DueLater));
        Reverse(stuck.map(|one| one.messages).sum::<u64>())
    });
    let states = Place::UNPUBLISHED.into_iter().filter(|state| counts.of(*state) > 0);
    let states: Vec<_> = states.map(|state| (state, capitalised(state.name()))).collect();
    let has_running = running_in(&counts.groups) > 0;
    let url = |topic: &str, state: Option<&str>| {
        let mut filter = filter.in_state(state);
        filter.query.topic = Some(own_name(topic).to_owned());
        filter.query.subscriber = subscriber_of(topic).map(str::to_owned);
        filter.list_url(context)
    };
    html! {
        @if !topics.is_empty() {
            table {
                thead { tr { th { "Topic" } @if has_running { th { "Running" } } @for (_, label) in &states { th { (label) } } } }
                tbody {
                    @for (topic, groups) in topics.iter().take(TOPICS_MAX) {
                        tr {
                            td data-label="Topic" { a href=(url(topic, None)) { (name(&qualified(topic))) } }
                            @if has_running {
                                td data-label="Running" {
                                    @if let count @ 1.. = running_in(groups.iter().copied()) {
                                        a.info href=(url(topic, Some(RUNNING))) { (at_least(count, counts.capped.contains(&Place::Ready))) }
                                    }
                                }
                            }
                            @for (state, label) in &states {
                                td data-label=(label) {
                                    @if let Some(group) = groups.iter().find(|group| group.state == *state && shown_in(group) > 0) {
                                        a class=(state_tone(*state)) href=(url(topic, Some(state.as_str()))) {
                                            (at_least(shown_in(group), counts.capped.contains(state)))
                                        }
                                    }
                                }
                            }
                        }
                    }
                }
            }
            @if topics.len() > TOPICS_MAX {
                p.muted { "And " (counted((topics.len() - TOPICS_MAX) as u64, "other topic")) "." }
            }
            @if !counts.capped.is_empty() {
                p.muted { "Counts marked + are lower bounds, and other topics may be missing from their columns." }
            }
        }
    }
}
