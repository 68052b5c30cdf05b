//! Ends a scenario: the handlers are fixed, and the operator repairs what is left until all work is done.

use std::collections::BTreeSet;
use std::time::Duration;

use sendoff_core::barrier::BarrierState;
use sendoff_core::message::split_subscriber;
use sendoff_core::schedule::Tick;
use sendoff_core::store::delivery::{DeliveryState, HistoryOf};
use sendoff_core::store::{MessageFilter, MessageStatus, QUARANTINED_BY_OPERATOR};
use tokio::time::sleep;

use crate::details;
use crate::entries::{Command, Feature, Setting};
use crate::fleet::Fleet;
use crate::ledger::{Act, Call, Moment};
use crate::limits::PLACE_CHANGES_HANDS_IN;
use crate::operator::Operation;
use crate::scenario::{Definition, OTHER_TOPIC, RETIRED, TOPICS};
use crate::view::{self, ROWS_MAX, Row};
use crate::world::World;

/// Longer than any wait that the operator cannot end, even on a busy machine.
const TIME_MAX: Duration = Duration::from_secs(150);

pub(crate) async fn run(world: &World, mut fleet: Fleet) {
    let healed_at = world.ledger().note("the handlers are fixed".to_owned());
    world.is_healed.set(true);
    for command in [Command::Resume, Command::RemoveAndExcuse] {
        Operation::new(world, command).on_anything(&[]).await;
    }

    // Work moves between tables while they are read, so one quiet round proves nothing.
    let mut quiet_rounds = 0;
    while quiet_rounds < 2 {
        sleep(world.beats(1)).await;
        let rows = view::take(world).await;
        let Some(work) = remaining_work(world, &rows, healed_at).await else {
            quiet_rounds += 1;
            continue;
        };

        let deadline = deadline(world, healed_at);
        if world.ledger().now() > deadline {
            world.ledger().unfinished = Some(work);
            break;
        }
        quiet_rounds = 0;
        repair_deliveries(world, &rows).await;
        repair_outbox_and_batches(world).await;
    }

    fleet.stop().await;
    view::take(world).await;
    let deliveries = world.store.deliveries().unwrap();
    let outcomes = deliveries.history(HistoryOf::All, i64::MAX, ROWS_MAX).await.unwrap();
    world.ledger().outcomes = outcomes;

    // Only if work is left can a delayed message still become due.
    let is_quiet = details::take_census(world).await;
    assert!(is_quiet || world.ledger().unfinished.is_some(), "a list changes by itself");
}

/// On a busy machine, a backlog can take any time. So in real time, only a standstill counts.
fn deadline(world: &World, healed_at: Moment) -> Moment {
    let ledger = world.ledger();
    let applied = ledger.calls.iter().filter(|call| call.is_applied && call.tick.is_none());
    let mut recent = applied.filter(|call| call.span.start >= healed_at);

    if !world.is_virtual() {
        return recent.next_back().map_or(healed_at, |call| call.span.start) + TIME_MAX;
    }

    // Heavy traffic can keep one or two handlers busy for longer than that, and so can a limit.
    let needed: Duration = recent.map(|call| time_needed(world, call)).sum();
    healed_at + TIME_MAX + needed
}

/// A call's share of all handlers' time, or else what its limits make it cost.
fn time_needed(world: &World, call: &Call) -> Duration {
    let handlers = u32::try_from(world.scenario.workers * world.scenario.concurrency).unwrap();
    let worked = call.worked_until - call.span.start;

    let definitions = world.scenario.versions.last().unwrap();
    let definition = definitions.iter().find(|own| own.name == call.job.subscriber);
    let limits = definition.map(|own| own.limits).unwrap_or_default();

    // Ticks never end, so they must not move the deadline. But each schedule can take a turn between two messages.
    let takes_turns = |other: &&Definition| other.is_schedule() && other.limits.shares_with(limits);
    let turns = 1 + u32::try_from(definitions.iter().filter(takes_turns).count()).unwrap();

    let is_slow = world.scenario.has(Feature::SlowLink);
    let occupied = worked + if is_slow { PLACE_CHANGES_HANDS_IN } else { Duration::ZERO };

    let costs = limits.bounds().map(|bound| {
        let interval = bound.spacing(world).map(|spacing| spacing.interval);
        let place_held = bound.running.map(|places| occupied / places);
        interval.max(place_held).unwrap_or_default() * turns
    });
    costs.fold(worked / handlers, Duration::max)
}

async fn remaining_work(world: &World, rows: &[Row], healed_at: Moment) -> Option<String> {
    let outbox = world.store.admin().browse(&MessageFilter::default()).await.unwrap().messages;
    let quarantine = world.store.admin().quarantined(0, 1).await.unwrap();
    let deliveries = world.store.deliveries().unwrap();
    let aborts = deliveries.aborts().unwrap().pending_aborts("", 1).await.unwrap();
    let ledger = world.ledger();
    let view = ledger.views.last().unwrap();

    let is_newest_tick = |row: &Row| {
        let status = view.subscribers.iter().find(|status| status.name == row.job.subscriber);
        let last_at = status.and_then(|status| status.schedule.as_ref()?.last_at);
        last_at.is_some_and(|at| Tick::new(at, at).id(&row.job.subscriber) == row.job.id)
    };
    if let Some(row) = rows.iter().find(|row| !is_newest_tick(row)) {
        return Some(format!("{} stays {:?}", row.job, row.state));
    }
    if let Some(message) = world.broker.get().first_unacknowledged() {
        return Some(format!("{} stays at the broker", message.id()));
    }
    if let Some(message) = quarantine.first() {
        return Some(format!("{} stays quarantined", message.id));
    }

    if let Some(abort) = aborts.first() {
        return Some(format!("the abort of {} stays pending", abort.names.id));
    }

    let mut statuses = outbox.iter().map(|listed| &listed.status);
    if let Some(status) = statuses.find(|status| !status.topic.ends_with(Tick::TOPIC)) {
        let MessageStatus { id, topic, place, last_error, .. } = status;
        return Some(format!("{id} of {topic} stays {place:?} with {last_error:?}"));
    }

    let mut batches = view.batches.iter().map(|batch| &batch.status);
    let is_open = |state| matches!(state, BarrierState::Open | BarrierState::Closing);
    if let Some(status) = batches.find(|status| is_open(status.state)) {
        return Some(format!("{} stays open", status.id));
    }

    let stopped = world.scenario.versions.last().unwrap().iter().find(|definition| {
        let has_run = |call: &Call| {
            call.is_applied && call.span.end > healed_at && call.job.subscriber == definition.name
        };
        definition.has(Setting::Every) && !ledger.calls.iter().any(has_run)
    });
    stopped.map(|schedule| format!("{} has stopped", schedule.name))
}

async fn repair_deliveries(world: &World, rows: &[Row]) {
    let mut retried_lines = BTreeSet::new();

    for Row { job, topic, key, state, .. } in rows.iter().filter(|row| !row.is_claimed) {
        let has_handler = world.scenario.versions_of(job.owner()).last().is_some_and(|current| {
            if job.is_give_up() {
                return current.has(Setting::OnGiveUp);
            }
            current.is_schedule() || current.topics.contains(&topic.as_str())
        });
        let was_in_flight = || {
            let is_own = |act: &Act| act.subscriber.as_ref() == Some(&job.subscriber);
            world.ledger().acts.iter().any(|act| act.was_in_flight && is_own(act))
        };
        let line = (&job.subscriber, key.as_ref().unwrap_or(&job.id));

        let command = match state {
            // It must end without help, also where no rule can say how soon.
            _ if world.ledger().lasting_abort(job).is_some() => continue,
            _ if job.subscriber == RETIRED || !has_handler => Command::Discard,
            DeliveryState::Retrying | DeliveryState::Quarantined => Command::Retry,
            // It may be waiting for the operator. Those behind it get their turn in a later round.
            _ if retried_lines.insert(line) && was_in_flight() => Command::Retry,
            _ => continue,
        };
        Operation::new(world, command).on_message(Some(&job.subscriber), &job.id).await;
    }
}

async fn repair_outbox_and_batches(world: &World) {
    for message in world.store.admin().quarantined(0, ROWS_MAX).await.unwrap() {
        if split_subscriber(&message.source).is_some() {
            continue;
        }
        world.ledger().outbox_quarantine.push(message.clone());

        let command = if message.reason == QUARANTINED_BY_OPERATOR {
            Command::Retry
        } else if [OTHER_TOPIC, TOPICS[1]].contains(&message.topic.as_str()) {
            Command::Discard
        } else {
            continue;
        };
        Operation::new(world, command).on_message(None, &message.id).await;
    }

    for status in world.store.barriers().unwrap().barriers("", None, ROWS_MAX).await.unwrap() {
        if !status.sealed {
            Operation::new(world, Command::Seal).on_batch(&status.id).await;
        }
        if status.state == BarrierState::Open && is_reopened_parent(world, &status.id) {
            Operation::new(world, Command::RetryBatch).on_batch(&status.id).await;
        }
    }
}

/// The manual asks for a retry of such a batch, because a reopening does not collect its children.
fn is_reopened_parent(world: &World, id: &str) -> bool {
    let ledger = world.ledger();
    ledger.batches.values().any(|batch| batch.parent.as_deref() == Some(id))
        && ledger
            .acts
            .iter()
            .any(|act| act.command == Command::Reopen && act.id.as_deref() == Some(id))
}
