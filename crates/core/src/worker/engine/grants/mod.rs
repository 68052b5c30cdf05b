//! Claims for the subscribers that have limits or groups. Each such claim takes three steps:
//!
//! 1. A *survey* reads the due groups and the state of the limits, without the writers' lock.
//! 2. `choice` and `meter` decide what may start.
//! 3. The next exchange stores that *grant* and makes its claims, unless another worker has changed a limit meanwhile.
//!
//! A survey sees only stored results, so those of these subscribers are stored before it.
//!
//! A limit could be checked inside the claim's statement, but the turns of groups and subscribers would
//! then be written in three SQL dialects. A lost race costs one more read.
//!
//! A grant lists its claims instead of counting all. Under an open snapshot, a count would read more dead
//! rows with each claim.

mod choice;
mod grouping;
mod meter;
mod pages;
mod scout;
mod survey;
mod taker;
mod waiting;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

pub(super) use self::survey::Survey;
use self::taker::{Planned, Room, Taker};
use super::buffer::{Buffer, Job};
use super::demand::Demand;
use super::slots::{Run, Slots};
use crate::error::{Error, Result};
use crate::store::delivery::{Assigned, Claims, DeliveryRow, Grant, group_name};
use crate::worker::setup::Setup;

/// How long a subscriber waits after a store call for it has failed, so that other subscribers' calls get through.
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(1);

pub(super) struct Grants {
    setup: Arc<Setup>,
    /// By subscriber.
    takers: BTreeMap<usize, Taker>,
    phase: Phase,
    /// One of these subscribers has a result that no exchange has taken yet.
    has_unstored: bool,
    /// The running exchange has such a result.
    is_storing: bool,
    /// An exchange has just ended. A survey then begins even beside new results, which might never stop coming.
    follows_exchange: bool,
    /// By line, the group whose start the running exchange passes on to a newer update.
    transferred: BTreeMap<i64, Option<String>>,
}

enum Phase {
    Idle,
    /// These subscribers need a survey, each for this many deliveries.
    Wanted(BTreeMap<usize, usize>),
    Surveying {
        subscribers: Vec<usize>,
        began_at: Instant,
    },
    Surveyed {
        survey: Survey,
        took: Duration,
    },
    /// By subscriber, what the running exchange claims.
    Claiming(BTreeMap<usize, Planned>),
}

impl Grants {
    pub(super) fn new(setup: &Arc<Setup>) -> Self {
        let subscribers = setup.subscribers.iter().enumerate();
        let takers = subscribers.filter(|(_, subscriber)| subscriber.limits.needs_grants());

        Self {
            setup: Arc::clone(setup),
            takers: takers.map(|(index, _)| (index, Taker::default())).collect(),
            phase: Phase::Idle,
            has_unstored: false,
            is_storing: false,
            follows_exchange: false,
            transferred: BTreeMap::new(),
        }
    }

    pub(super) fn is_surveying(&self) -> bool {
        matches!(self.phase, Phase::Surveying { .. })
    }

    pub(super) fn has_survey(&self) -> bool {
        matches!(self.phase, Phase::Surveyed { .. })
    }

    /// Whether a survey waits for results to be stored.
    pub(super) fn needs_exchange(&self) -> bool {
        matches!(self.phase, Phase::Wanted(_)) && self.has_unstored && !self.follows_exchange
    }

    /// Returns the next exchange's grant, if a survey is ready. `room` has how many deliveries each subscriber could take.
    pub(super) fn plan(
        &mut self,
        mut room: BTreeMap<usize, usize>,
        demand: &mut Demand,
        slots: &Slots,
        buffer: &Buffer,
        now: Instant,
    ) -> Grant {
        let mut grant = Grant::default();

        match std::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::Surveyed { survey: Survey { fronts, mut meters }, took } => {
                let mut plans = BTreeMap::new();
                let surveyed = |index: &&usize| fronts.contains_key(*index);
                for (index, taker) in self.takers.iter().filter(|(index, _)| surveyed(index)) {
                    taker.give_back(&self.setup.subscribers[*index], &mut meters);
                }

                meters.values_mut().for_each(|meter| meter.allow_for(took));

                // A start that is no longer kept goes to whoever asks first.
                let mut in_turn = Vec::from_iter(&fronts);
                in_turn.sort_by_cached_key(|(index, _)| {
                    let subscriber = &self.setup.subscribers[**index];
                    let (name, _) = subscriber.limits.of_all()?;
                    Some(meters.get(&name)?.ahead_of(subscriber.name.as_str()))
                });

                for (&index, fronts) in in_turn {
                    let Some(taker) = self.takers.get_mut(&index) else { continue };
                    let rows = room.get(&index).copied().unwrap_or(0);
                    let active = active_groups(index, slots, buffer);
                    let own_room = Room { rows, fronts, active, survey_took: took };

                    let subscriber = &self.setup.subscribers[index];
                    let planned =
                        taker.plan(subscriber, demand.supply(index), own_room, &mut meters, now);
                    grant.wants.extend_from_slice(&planned.wants);
                    plans.insert(index, planned);
                }

                grant
                    .limits
                    .extend(meters.into_iter().filter_map(|(name, meter)| meter.change(name)));
                if !grant.is_empty() {
                    self.phase = Phase::Claiming(plans);
                    return grant;
                }
            }
            Phase::Idle | Phase::Wanted(_) => {}
            running => {
                self.phase = running;
                return grant;
            }
        }

        room.retain(|index, _| demand.may_claim(*index, now));
        for (index, _) in self.takers.iter().filter(|(_, taker)| taker.owes_start()) {
            room.entry(*index).or_default();
        }
        if !room.is_empty() {
            self.phase = Phase::Wanted(room);
        }
        grant
    }

    /// Returns claims that need no grant, because they will start no handler.
    pub(super) fn scout(&mut self, demand: &Demand, now: Instant) -> Grant {
        let free = self.takers.iter_mut().filter(|(index, _)| !demand.is_throttled(**index, now));
        Grant {
            wants: free.filter_map(|(_, taker)| taker.scout.go()).collect(),
            ..Grant::default()
        }
    }

    /// Notes that a claimed delivery needs a handler. Returns whether it has no grant, and so must be released.
    pub(super) fn lacks_grant(&mut self, subscriber: usize, row: &DeliveryRow) -> bool {
        self.takers.get_mut(&subscriber).is_some_and(|taker| taker.scout.stops_at(row))
    }

    /// Returns the grant of an exchange that claims newer updates in place of these. They take over their places.
    pub(super) fn transfer<'a>(
        &mut self,
        superseded: impl Iterator<Item = (usize, &'a DeliveryRow)>,
    ) -> Grant {
        let mut grant = Grant::default();

        for (index, row) in superseded {
            let subscriber = &self.setup.subscribers[index];
            let limits = subscriber.limits.of_delivery(row.group.as_deref().unwrap_or_default());
            let with_places = limits.filter(|(_, limit)| limit.running_max().is_some());
            grant
                .transfers
                .extend(with_places.map(|(name, _)| (name, subscriber.name.to_string())));

            if let Some(taker) = self.takers.get_mut(&index) {
                taker.pass_on(row);
            }
            if subscriber.limits.group_by.is_some() {
                self.transferred.extend(row.line.map(|line| (line, row.group.clone())));
            }
        }

        grant.transfers.sort_unstable();
        grant.transfers.dedup();
        grant
    }

    /// Whether a claimed delivery may start. A newer update may not use the start of another group.
    pub(super) fn admits(&self, subscriber: usize, row: &mut DeliveryRow) -> bool {
        let limits = &self.setup.subscribers[subscriber].limits;
        let granted_to = row.line.and_then(|line| self.transferred.get(&line));
        let Some((header, granted_to)) = limits.group_by.as_ref().zip(granted_to) else {
            return true;
        };

        row.group.get_or_insert_with(|| group_name(&row.headers, header));
        limits.per_group.is_none() || row.group == *granted_to
    }

    /// Notes that an exchange has taken the waiting results.
    pub(super) fn begin_exchange(&mut self) {
        // Any other survey runs beside the exchange, because a busy subscriber leaves no gap between exchanges.
        if self.needs_exchange() {
            self.phase = Phase::Idle;
        }

        self.is_storing = std::mem::take(&mut self.has_unstored);
    }

    /// Notes the result of the exchange with this claim, which is `None` if it has failed.
    pub(super) fn exchanged(
        &mut self,
        claim: i64,
        claims: Option<&Claims>,
        demand: &mut Demand,
        now: Instant,
    ) {
        self.follows_exchange = true;
        self.is_storing = false;

        let rows = claims.map_or(&[][..], |claims| &claims.rows);
        self.takers.values_mut().for_each(|taker| taker.scout.exchanged(claim, rows));

        let plans = match std::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::Claiming(plans) => plans,
            other => return self.phase = other,
        };
        let planned_for = Vec::from_iter(plans.keys().copied());
        let mut with_room = Vec::new();
        for (index, planned) in plans {
            let Some(taker) = self.takers.get_mut(&index) else { continue };
            let supply = demand.supply(index);

            match claims {
                None => supply.await_grant(now + PAUSE_AFTER_ERROR, false),
                Some(claims) if claims.is_grant_outdated => supply.end_wait_for_grant(),
                Some(claims) => {
                    supply.skipped = 0;
                    if taker.claimed(planned, claim, &claims.rows, now) {
                        supply.end_wait_for_grant();
                        with_room.push(index);
                    }
                }
            }
        }

        self.pass_room_on(&with_room, &planned_for, demand);
    }

    /// Some subscribers have taken more of their limit than they had due. Those that it has refused for that need not wait.
    fn pass_room_on(&mut self, with_room: &[usize], planned_for: &[usize], demand: &mut Demand) {
        let limit_of = |index: usize| self.setup.subscribers[index].limits.shared.as_ref();

        for &index in planned_for {
            let Some(limit) = limit_of(index) else { continue };
            if with_room.iter().any(|other| limit_of(*other) == Some(limit))
                && let Some(taker) = self.takers.get_mut(&index)
            {
                taker.waiting.had_room();
                demand.supply(index).end_wait_for_grant();
            }
        }
    }

    pub(super) fn end_exchange(&mut self) {
        self.transferred.clear();
    }

    /// Starts a survey, if one is wanted and need not wait.
    pub(super) fn begin_survey(
        &mut self,
        demand: &mut Demand,
        now: Instant,
    ) -> Option<impl Future<Output = Result<Survey>> + use<>> {
        let may_begin = !self.needs_exchange();
        self.follows_exchange = false;
        let Phase::Wanted(room) = &self.phase else { return None };
        if !may_begin {
            return None;
        }

        let mut questions = Vec::new();
        for (&index, taker) in &mut self.takers {
            let Some(rows) = room.get(&index) else { continue };
            let supply = demand.supply(index);
            questions.push(taker.question(index, &self.setup.subscribers[index], supply, *rows));

            // The survey does not see the latest results.
            if self.has_unstored || self.is_storing {
                supply.wake();
            }
        }
        self.phase =
            Phase::Surveying { subscribers: room.keys().copied().collect(), began_at: now };

        let setup = Arc::clone(&self.setup);
        Some(async move {
            let store = setup.deliveries.grants().ok_or_else(unsupported)?;
            survey::read(&setup, store, questions).await
        })
    }

    pub(super) fn surveyed(
        &mut self,
        result: Result<Survey>,
        demand: &mut Demand,
        now: Instant,
    ) -> Result<()> {
        let Phase::Surveying { subscribers, began_at } =
            std::mem::replace(&mut self.phase, Phase::Idle)
        else {
            return result.map(drop);
        };
        let survey = result.inspect_err(|_| {
            for index in subscribers {
                demand.supply(index).await_grant(now + PAUSE_AFTER_ERROR, false);
            }
        })?;

        for (&index, fronts) in &survey.fronts {
            if let Some(taker) = self.takers.get_mut(&index) {
                taker.surveyed(&self.setup.subscribers[index], demand.supply(index), fronts);
            }
        }
        self.phase = Phase::Surveyed { survey, took: now - began_at };
        Ok(())
    }

    /// Notes that the subscriber may have new deliveries.
    pub(super) fn expect(&mut self, subscriber: &str) {
        if let Some((_, taker)) = self.named(subscriber) {
            taker.grouping.expect();
        }
    }

    fn named(&mut self, subscriber: &str) -> Option<(usize, &mut Taker)> {
        let index = self.setup.index_of(subscriber)?;
        Some((index, self.takers.get_mut(&index)?))
    }

    /// Starts the next step of giving groups to some subscriber's deliveries, if one is due.
    pub(super) fn begin_grouping(
        &mut self,
    ) -> Option<impl Future<Output = (usize, Result<Assigned>)> + use<>> {
        let (index, header, after) = self.takers.iter_mut().find_map(|(&index, taker)| {
            let header = self.setup.subscribers[index].limits.group_by.as_ref()?;
            Some((index, header, taker.grouping.begin()?))
        })?;

        let header = header.clone();
        let setup = Arc::clone(&self.setup);
        Some(async move {
            let Some(store) = setup.deliveries.grants() else { return (index, Err(unsupported())) };
            (
                index,
                store.assign_groups(setup.subscribers[index].name.as_str(), &header, after).await,
            )
        })
    }

    pub(super) fn grouped(
        &mut self,
        subscriber: usize,
        result: Result<Assigned>,
        demand: &mut Demand,
        now: Instant,
    ) -> Result<()> {
        let taker = self.takers.get_mut(&subscriber);
        if taker.is_some_and(|taker| taker.grouping.ended(result.as_ref().ok().copied(), now)) {
            demand.expect(self.setup.subscribers[subscriber].name.as_str());
            demand.supply(subscriber).wake();
        }
        result.map(drop)
    }

    pub(super) fn handler_ended(&mut self, run: &Run, now: Instant) {
        let Some(taker) = self.takers.get_mut(&run.subscriber) else { return };
        let each =
            (now - run.started_at) / u32::try_from(run.jobs.len().max(1)).unwrap_or(u32::MAX);

        for group in run.jobs.iter().filter_map(|job| job.row.group.as_deref()) {
            taker.order.charge(group, each);
        }
    }

    /// Notes that a claim ends, which may free a place or the next delivery of its key.
    pub(super) fn released(&mut self, subscriber: usize, demand: &mut Demand) {
        if !self.takers.contains_key(&subscriber) {
            return;
        }
        self.has_unstored = true;

        let is_limited = |index: usize| self.setup.subscribers[index].limits.is_limited();
        for &other in self.takers.keys() {
            if other == subscriber || (is_limited(other) && is_limited(subscriber)) {
                demand.supply(other).wake();
            }
        }
    }

    /// Notes that a claimed delivery was released before its handler could start, so its group keeps its turn.
    pub(super) fn returned(&mut self, row: &DeliveryRow, demand: &mut Demand) {
        if let Some(((_, taker), group)) = self.named(&row.subscriber).zip(row.group.as_ref()) {
            taker.order.not_started(group);
        }
        self.not_started(row, demand);
    }

    /// Notes that a claimed delivery needs no handler.
    pub(super) fn skipped(&mut self, subscriber: usize, row: &DeliveryRow, demand: &mut Demand) {
        let limits = &self.setup.subscribers[subscriber].limits;
        if limits.is_limited()
            && let Some(taker) = self.takers.get_mut(&subscriber)
        {
            taker.scout.skipped(row, limits.group_by.is_some());
        }
        self.not_started(row, demand);
    }

    /// Notes that a claim ends without a handler, so that its start can be given back.
    fn not_started(&mut self, row: &DeliveryRow, demand: &mut Demand) {
        let Some((index, taker)) = self.named(&row.subscriber) else { return };

        taker.waiting.had_room();
        if taker.not_started(row) {
            demand.supply(index).end_wait_for_grant();
        }
        self.released(index, demand);
    }

    /// The name of the limit that has lately held the subscriber back, and for what percentage of the time.
    pub(super) fn waits_for(&self, subscriber: usize, now: Instant) -> Option<(&str, u8)> {
        self.takers.get(&subscriber)?.waiting.report(now)
    }
}

/// By group, how many of the subscriber's deliveries this worker is running or about to run.
fn active_groups<'a>(
    subscriber: usize,
    slots: &'a Slots,
    buffer: &'a Buffer,
) -> BTreeMap<&'a str, usize> {
    let running = slots.runs().filter(|run| run.subscriber == subscriber).flat_map(|run| &run.jobs);

    let mut active = BTreeMap::new();
    for Job { row, .. } in running.chain(buffer.jobs(subscriber)) {
        *active.entry(row.group.as_deref().unwrap_or_default()).or_default() += 1;
    }
    active
}

fn unsupported() -> Error {
    Error::invalid("claiming deliveries", "this store supports no limits or groups")
}
