//! Aborts one of the application's messages, in a transaction that commits or rolls back.

use std::collections::BTreeSet;

use sendoff_core::schedule::Tick;
use sendoff_core::store::delivery::DeliveryState;
use sendoff_core::worker::HandlingState;

use crate::details::{self, Detail};
use crate::entries::{Command, Entry, Setting, Victim};
use crate::ledger::{Abort, Call, Ledger, NEVER, is_within};
use crate::scenario::REMOTE;
use crate::sender::SOURCE;
use crate::view::Row;
use crate::world::World;

/// How many of the latest messages are looked up, to find one that has no delivery.
const RECENT: usize = 3;

struct Candidate {
    source: String,
    id: String,
    kinds: Vec<Victim>,
}

/// Returns the message's id if the abort has found it, and has committed.
pub(crate) async fn run(world: &World, command: Command, rows: &[Row]) -> Option<String> {
    let mut candidates = without_deliveries(world).await;
    for (place, row) in rows.iter().enumerate().filter(|(_, row)| !row.job.is_give_up()) {
        let kinds = kinds_of(world, row, &rows[..place]);
        candidates.push(Candidate { source: row.source.clone(), id: row.job.id.clone(), kinds });
    }
    let Candidate { source, id, kinds } = choose(&world.ledger(), &candidates);

    // The workers go on while the transaction is open.
    let open_for = world.beats(fastrand::choice([0, 0, 5]).unwrap()) / 10;
    let commits = command == Command::Abort;

    let before = details::read(world, source, id).await;
    let began = world.ledger().note(format!("the application aborts {id}, which is {kinds:?}"));
    let is_found = world.database.abort(source, id, open_for, commits).await;
    let ended = world.ledger().note(format!("{command:?} of {id} returns {is_found}"));
    let after = details::read(world, source, id).await;

    let mut ledger = world.ledger();
    if commits {
        kinds.iter().for_each(|kind| ledger.reach(*kind));
    }
    if is_found {
        ledger.reach(command);
    }

    let span = began..ended;
    ledger.aborts.push(Abort { id: id.clone(), span, commits, is_found, before, after });
    (commits && is_found).then(|| id.clone())
}

/// Most messages only wait or have ended, so the kind is drawn first.
fn choose<'a>(ledger: &Ledger, candidates: &'a [Candidate]) -> &'a Candidate {
    let present = BTreeSet::from_iter(candidates.iter().flat_map(|one| one.kinds.clone()));
    let new = Vec::from_iter(present.iter().filter(|kind| !ledger.reached.contains(kind.label())));

    // A handler runs for a short time, and most rules are about that time.
    let kind = if present.contains(&Victim::Running) && fastrand::bool() {
        &Victim::Running
    } else {
        fastrand::choice(new).or_else(|| fastrand::choice(&present)).unwrap()
    };

    let alike = Vec::from_iter(candidates.iter().filter(|one| one.kinds.contains(kind)));
    fastrand::choice(alike).unwrap()
}

async fn without_deliveries(world: &World) -> Vec<Candidate> {
    let candidate = |id, kinds| Candidate { source: SOURCE.to_owned(), id, kinds };

    // This is the id of the next message, which an abort that came too early must not affect.
    let unknown = format!("m{}.0", world.ledger().sent.len());
    let mut candidates = vec![candidate(unknown, vec![Victim::Unknown])];

    let recent = {
        let ledger = world.ledger();
        let delayed = ledger.sent.iter().rfind(|sent| sent.due.is_some());
        Vec::from_iter(ledger.sent.iter().rev().take(RECENT).chain(delayed).cloned())
    };
    for sent in recent {
        let shown = details::read(world, SOURCE, &sent.id).await;
        let kind = match shown.first() {
            Some(first) if first.state == HandlingState::Delayed => Victim::Delayed,
            Some(_) if shown.iter().all(Detail::has_ended) => Victim::Ended,
            Some(first) if first.subscriber.is_none() => Victim::InOutbox,
            _ => continue,
        };
        candidates.push(candidate(sent.id, vec![kind]));
    }
    candidates
}

fn kinds_of(world: &World, row: &Row, earlier: &[Row]) -> Vec<Victim> {
    let Row { job, topic, key, state, .. } = row;
    let ledger = world.ledger();

    let is_running = |call: &Call| call.job == *job && call.span.end == NEVER;
    let mut pauses = ledger.pauses.iter().filter(|(_, span)| span.end == NEVER);
    let is_paused = pauses.any(|(scope, _)| is_within(scope, job, topic, key.as_deref()));

    let is_ahead = |other: &Row| other.job.subscriber == job.subscriber && other.key == *key;
    let is_behind = key.is_some() && !row.is_claimed && earlier.iter().any(is_ahead);
    let is_member = ledger.message(&job.id).is_some_and(|sent| sent.batch.is_some());
    let has_latest =
        world.scenario.versions_of(&job.subscriber).any(|own| own.has(Setting::Latest));

    let kinds = [
        (Victim::Running, ledger.calls.iter().any(is_running)),
        (Victim::BehindKey, is_behind && *state == DeliveryState::Waiting),
        (Victim::Paused, is_paused && !row.is_claimed),
        (Victim::Retrying, *state == DeliveryState::Retrying && !row.is_claimed),
        (Victim::Quarantined, row.is_quarantined()),
        (Victim::Member, is_member),
        (Victim::Tick, topic == Tick::TOPIC),
        (Victim::Record, topic == REMOTE),
        (Victim::Update, has_latest && key.is_some() && !is_member),
    ];
    kinds.into_iter().filter_map(|(kind, applies)| applies.then_some(kind)).collect()
}
