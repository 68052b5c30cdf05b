//! What really happened to each message and lease, checked against the guarantees as it happens.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sendoff_core::lane::{LANES_DEFAULT, Lane};
use sendoff_core::publisher::{PublishClass, PublishError, RunResult};
use sendoff_core::store::{
    ClaimResult, LeaseGrant, LeaseRequest, Mark, Outcome, Pause, PauseScope, PublishResult,
    QuarantineReason, Settled,
};
use tokio::time::Instant;

/// Which first deliveries must be in send order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    None,
    Key,
    /// Per key, among the messages of one topic root.
    KeyInRoot,
    Total,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Rules {
    /// Otherwise only subscribers take the messages.
    pub(crate) publishes: bool,
    pub(crate) order: Order,
    /// A quarantined message holds nothing back.
    pub(crate) passes_quarantined: bool,
    pub(crate) attempts_max: Option<u32>,
}

/// A message to send.
#[derive(Debug, Clone)]
pub(crate) struct Draft {
    pub(crate) topic: &'static str,
    pub(crate) key: Option<String>,
    pub(crate) bytes: usize,
    pub(crate) delay: Option<Duration>,
}

/// A message. Its id is its index in the ledger.
#[derive(Debug)]
pub(crate) struct Sent {
    pub(crate) draft: Draft,
    pub(crate) due_at: Instant,
    pub(crate) delivered_at: Option<Instant>,
    lane: Lane,
    pub(crate) seq: i64,
    pub(crate) publishes: u32,
    /// An operator has ended its backoff.
    pub(crate) is_hastened: bool,
    /// The relays that are waiting for the broker's answer.
    pub(crate) senders: Vec<usize>,
    /// An operator or sender was told that it will not be published.
    is_withdrawn: bool,
    /// The number of commits before it was inserted.
    inserted: usize,
    /// The number of commits before its own.
    pub(crate) committed: Option<usize>,
    /// Like `committed`, but for when it began to hold later messages back.
    ordered: Option<usize>,
    /// The relay that claimed it last, and until when.
    claim: Option<(usize, Instant)>,
    /// The tenure in which a relay was told that the broker has it.
    confirmed_in: Option<Tenure>,
    /// Publishes whose answer was clearly no fault of the message.
    blameless: u32,
    /// A broker's rejections that a row-lock relay may still count as attempts.
    uncounted: u32,
    /// A broker has rejected it for good.
    is_rejected: bool,
}

impl Sent {
    /// The most attempts that a relay may have counted.
    fn failures_max(&self) -> u32 {
        self.publishes - self.blameless
    }
}

/// One unbroken lease or claim. Within it, a relay has no reason to forget a confirmation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tenure {
    Lease { epoch: i64 },
    Claim { until: Instant },
}

/// An active pause that a relay has read.
#[derive(Debug)]
struct ReadPause {
    relay: usize,
    scope: PauseScope,
    /// The number of commits when it was read again, by when the relay had acted on the first read.
    applies_from: Option<usize>,
}

impl ReadPause {
    fn stops(&self, sent: &Sent) -> bool {
        let matches = match &self.scope {
            PauseScope::Key(key) => sent.draft.key.as_ref() == Some(key),
            PauseScope::Topic(pattern) => pattern.matches(sent.draft.topic),
            PauseScope::Target(_) => false,
        };
        matches && self.applies_from.is_some_and(|from| sent.committed >= Some(from))
    }
}

#[derive(Debug)]
struct Owner {
    relay: usize,
    epoch: i64,
    until: Instant,
}

#[derive(Debug)]
pub(crate) struct Ledger {
    rules: Rules,
    pub(crate) messages: Vec<Sent>,
    /// Committed messages that are still in the outbox.
    pub(crate) pending: BTreeSet<usize>,
    /// Messages that an operator has asked a relay for.
    pub(crate) requested: BTreeSet<usize>,
    pub(crate) duplicates: Vec<usize>,
    pub(crate) violations: Vec<String>,
    ids: BTreeMap<i64, usize>,
    commits: usize,
    /// For each order, the messages that later ones must not overtake, by commit.
    undelivered: BTreeMap<String, BTreeMap<usize, usize>>,
    owners: BTreeMap<Lane, Owner>,
    pauses: Vec<ReadPause>,
}

impl Ledger {
    pub(crate) fn new(rules: Rules) -> Self {
        Self {
            rules,
            messages: Vec::new(),
            pending: BTreeSet::new(),
            requested: BTreeSet::new(),
            duplicates: Vec::new(),
            violations: Vec::new(),
            ids: BTreeMap::new(),
            commits: 0,
            undelivered: BTreeMap::new(),
            owners: BTreeMap::new(),
            pauses: Vec::new(),
        }
    }

    pub(crate) fn inserted(&mut self, seq: i64, draft: Draft) {
        let id = self.messages.len();
        self.ids.insert(seq, id);
        self.messages.push(Sent {
            lane: Lane::of(draft.key.as_deref().unwrap_or(&id.to_string()), LANES_DEFAULT),
            due_at: Instant::now() + draft.delay.unwrap_or_default(),
            delivered_at: None,
            inserted: self.commits,
            committed: None,
            ordered: None,
            claim: None,
            confirmed_in: None,
            blameless: 0,
            uncounted: 0,
            is_rejected: false,
            publishes: 0,
            is_hastened: false,
            senders: Vec::new(),
            is_withdrawn: false,
            seq,
            draft,
        });
    }

    pub(crate) fn committed(&mut self, id: usize) {
        self.messages[id].committed = Some(self.commits);
        self.pending.insert(id);
        // A delayed message holds nothing back until a failure of it is stored.
        if self.messages[id].draft.delay.is_none() {
            self.join_order(id);
        }
        self.commits += 1;
    }

    fn join_order(&mut self, id: usize) {
        if let Some(order) = self.order_of(id).filter(|_| self.messages[id].ordered.is_none()) {
            self.messages[id].ordered = Some(self.commits);
            self.undelivered.entry(order).or_default().insert(self.commits, id);
            self.commits += 1;
        }
    }

    /// The messages that a subscriber must be done with before it gets this one.
    pub(crate) fn predecessors(
        &self,
        id: usize,
        is_open: impl Fn(usize) -> bool,
    ) -> impl Iterator<Item = usize> {
        let (sent, order) = (&self.messages[id], self.order_of(id));
        (0..id).filter(move |other| {
            let Sent { draft, committed, .. } = &self.messages[*other];
            is_open(*other)
                && draft.key == sent.draft.key
                && draft.delay.is_none()
                && committed.is_some_and(|at| at < sent.inserted)
                && order.is_some()
                && order == self.order_of(*other)
        })
    }

    fn order_of(&self, id: usize) -> Option<String> {
        match self.rules.order {
            Order::None => None,
            Order::Key => self.messages[id].draft.key.clone(),
            Order::KeyInRoot => {
                let Draft { topic, key, .. } = &self.messages[id].draft;
                key.as_ref().map(|key| format!("{topic} {key}"))
            }
            Order::Total => Some(String::new()),
        }
    }

    /// Lets later messages go ahead. Returns one that should have gone before this one.
    fn leave_order(&mut self, id: usize) -> Option<usize> {
        let place = self.messages[id].ordered.replace(usize::MAX);
        let waiting = self.undelivered.get_mut(&self.order_of(id)?)?;
        place.and_then(|place| waiting.remove(&place));
        waiting.range(..self.messages[id].inserted).next().map(|(_, earlier)| *earlier)
    }

    pub(crate) fn delivered(&mut self, id: usize) {
        let (sent, now) = (&mut self.messages[id], Instant::now());
        if sent.delivered_at.is_some() {
            return self.duplicates.push(id);
        }
        sent.delivered_at = Some(now);
        if sent.committed.is_none() || now < sent.due_at {
            self.violations.push(format!("early: m{id} is not committed or not due"));
        }
        if let Some(earlier) = self.leave_order(id) {
            self.violations.push(format!("order: m{id} overtook m{earlier}"));
        }
    }

    pub(crate) fn leased(&mut self, relay: usize, request: &LeaseRequest, grant: &LeaseGrant) {
        if !request.release.is_empty() {
            let is_released =
                |id: &usize| request.release.iter().any(|one| one.lane == self.messages[*id].lane);
            self.gave_up(
                relay,
                &self.pending.iter().copied().filter(is_released).collect::<Vec<_>>(),
            );
        }
        self.owners.retain(|_, owner| owner.relay != relay);
        for lease in &grant.lanes {
            let owner = Owner { relay, epoch: lease.epoch, until: Instant::now() + request.ttl };
            self.owners.insert(lease.lane, owner);
        }
    }

    /// A relay has let go of these messages by choice, which must not cause a duplicate.
    fn gave_up(&mut self, relay: usize, ids: &[usize]) {
        let is_unsettled = |id: &&usize| {
            self.holder(**id) == Some(relay) && self.pending.contains(id) && self.is_confirmed(**id)
        };
        if let Some(id) = ids.iter().find(is_unsettled) {
            self.violations.push(format!("duplicate: r{relay} gave up m{id} without settling it"));
        }
    }

    fn is_confirmed(&self, id: usize) -> bool {
        self.messages[id].confirmed_in.is_some_and(|tenure| Some(tenure) == self.tenure(id))
    }

    /// A lock kept the row from being settled, so a relay that leaves may drop its result.
    pub(crate) fn locked(&mut self, seq: i64) {
        self.messages[self.ids[&seq]].confirmed_in = None;
    }

    pub(crate) fn claimed(&mut self, relay: usize, seq: i64, lasts: Duration) {
        self.messages[self.ids[&seq]].claim = Some((relay, Instant::now() + lasts));
    }

    /// A relay writes a message to the network.
    pub(crate) fn publishing(&mut self, relay: usize, id: usize) {
        self.messages[id].publishes += 1;
        let Rules { passes_quarantined, attempts_max, .. } = self.rules;
        if passes_quarantined
            && attempts_max.is_some_and(|max| self.messages[id].failures_max() >= max)
        {
            // This may be its last attempt.
            self.leave_order(id);
        }
        if self.holder(id) != Some(relay) {
            self.violations.push(format!("lease: r{relay} published m{id} without one"));
        }
        if self.messages[id].is_withdrawn {
            self.violations.push(format!("action: r{relay} published m{id} after its removal"));
        }
        if self.is_confirmed(id) {
            self.violations
                .push(format!("duplicate: r{relay} published m{id} after its confirmation"));
        }
        if self.pauses.iter().any(|pause| pause.relay == relay && pause.stops(&self.messages[id])) {
            self.violations.push(format!("pause: r{relay} published m{id}"));
        }
        self.messages[id].senders.push(relay);
    }

    /// A relay got the answer to a request in time. It had sent each message in the given tenure.
    pub(crate) fn answered(
        &mut self,
        ids: &[usize],
        tenures: &[Option<Tenure>],
        result: &RunResult,
    ) {
        let is_outage = result.error.as_ref().is_some_and(is_outage);
        for (index, (id, tenure)) in ids.iter().zip(tenures).enumerate() {
            let sent = &mut self.messages[*id];
            sent.blameless += u32::from(is_outage || index != result.confirmed);
            if index < result.confirmed {
                sent.confirmed_in = *tenure;
            }
        }
    }

    pub(crate) fn tenure(&self, id: usize) -> Option<Tenure> {
        let sent = &self.messages[id];
        let lease = self.owners.get(&sent.lane).map(|owner| Tenure::Lease { epoch: owner.epoch });
        lease.or(sent.claim.map(|(_, until)| Tenure::Claim { until }))
    }

    pub(crate) fn read_pauses(&mut self, relay: usize, active: &[Pause]) {
        self.pauses.retain(|read| active.iter().any(|pause| pause.scope == read.scope));
        for Pause { scope, .. } in active {
            match self.pauses.iter_mut().find(|read| read.relay == relay && read.scope == *scope) {
                Some(read) => read.applies_from = read.applies_from.or(Some(self.commits)),
                None => {
                    self.pauses.push(ReadPause { relay, scope: scope.clone(), applies_from: None })
                }
            }
        }
    }

    /// The relay may not have received its first read of a pause.
    pub(crate) fn call_failed(&mut self, relay: usize) {
        self.pauses.retain(|read| read.relay != relay || read.applies_from.is_some());
    }

    pub(crate) fn last_committed_seq(&self) -> i64 {
        let committed = self.messages.iter().filter(|sent| sent.committed.is_some());
        committed.map(|sent| sent.seq).max().unwrap_or(0)
    }

    /// The relay whose lease or claim covers the message.
    fn holder(&self, id: usize) -> Option<usize> {
        let sent = &self.messages[id];
        let lease = self.owners.get(&sent.lane).map(|owner| (owner.relay, owner.until));
        lease.or(sent.claim).filter(|(_, until)| Instant::now() < *until).map(|(relay, _)| relay)
    }

    /// The pending messages in random order, the `preferred` ones first.
    pub(crate) fn candidates(&self, preferred: impl Fn(&Sent) -> bool) -> Vec<usize> {
        let mut ids: Vec<usize> = self.pending.iter().copied().collect();
        fastrand::shuffle(&mut ids);
        ids.sort_by_key(|id| !preferred(&self.messages[*id]));
        ids
    }

    /// A message was reported as quarantined, or as deleted.
    pub(crate) fn withdrawn(&mut self, id: usize, is_deleted: bool) {
        if let Some(relay) = self.holder(id).filter(|one| self.messages[id].senders.contains(one)) {
            self.violations.push(format!("action: m{id} was removed while r{relay} published it"));
        }
        self.messages[id].is_withdrawn = true;
        self.leave_order(id);
        if is_deleted {
            self.pending.remove(&id);
        }
    }

    /// A row-lock relay backs off by key, so a retry also ends the wait of the key's other messages.
    pub(crate) fn hastened(&mut self, id: usize) {
        let key = self.messages[id].draft.key.clone();
        for (other, sent) in self.messages.iter_mut().enumerate() {
            sent.is_hastened |= other == id || (key.is_some() && sent.draft.key == key);
        }
    }

    pub(crate) fn retried(&mut self, id: usize, was_delayed: bool) {
        self.messages[id].is_withdrawn = false;
        if was_delayed {
            self.messages[id].due_at = Instant::now();
        }
    }

    pub(crate) fn settled(&mut self, relay: usize, results: &[PublishResult], settled: &Settled) {
        for result in results {
            let is_stale = self
                .owners
                .get(&result.lane)
                .is_some_and(|owner| (owner.relay, owner.epoch) != (relay, result.epoch));
            if matches!(result.outcome, Outcome::Published { .. }) {
                self.deleted(result.seq);
            } else if is_stale && !settled.fenced.contains(&result.seq) {
                self.violations.push(format!("fencing: r{relay} wrote {result:?}"));
            }
            match result.outcome {
                Outcome::Retry { attempts, holds, .. } => {
                    self.check_attempts(result.seq, attempts);
                    if holds && !settled.fenced.contains(&result.seq) {
                        self.join_order(self.ids[&result.seq]);
                    }
                }
                Outcome::Quarantined { reason, .. } => self.check_quarantine(result.seq, reason),
                _ => {}
            }
        }
    }

    pub(crate) fn marked(&mut self, relay: usize, claimed: &[i64], marks: &[Mark]) {
        for mark in marks {
            match mark.verdict {
                ClaimResult::Published => self.deleted(mark.seq),
                ClaimResult::Failed { counts: false, .. } => {}
                ClaimResult::Failed { counts: true, .. } => self.count_rejection(mark.seq),
                ClaimResult::Quarantined { reason, .. } => {
                    self.count_rejection(mark.seq);
                    self.check_quarantine(mark.seq, reason);
                }
            }
        }
        self.gave_up(relay, &claimed.iter().map(|seq| self.ids[seq]).collect::<Vec<_>>());
    }

    /// A row-lock relay never counts a missing response.
    fn count_rejection(&mut self, seq: i64) {
        let id = self.ids[&seq];
        match &mut self.messages[id].uncounted {
            0 => self.violations.push(format!("attempts: m{id} used one without a rejection")),
            uncounted => *uncounted -= 1,
        }
    }

    fn check_attempts(&mut self, seq: i64, counted: u32) {
        let id = self.ids[&seq];
        let failures = self.messages[id].failures_max();
        if counted > failures {
            self.violations.push(format!("attempts: m{id} has {counted} for {failures} failures"));
        }
    }

    fn check_quarantine(&mut self, seq: i64, reason: QuarantineReason) {
        let id = self.ids[&seq];
        match (reason, self.rules.attempts_max) {
            (QuarantineReason::Attempts, Some(max)) => self.check_attempts(seq, max),
            (QuarantineReason::Permanent, _) if self.messages[id].is_rejected => {}
            _ => self.violations.push(format!("quarantine: m{id} did not deserve {reason:?}")),
        }
    }

    fn deleted(&mut self, seq: i64) {
        let id = self.ids[&seq];
        if self.pending.remove(&id)
            && self.messages[id].delivered_at.is_none()
            && self.rules.publishes
        {
            self.violations.push(format!("loss: m{id} was deleted before it was delivered"));
        }
    }

    pub(crate) fn discarded(&mut self, seq: i64) {
        let id = self.ids[&seq];
        self.pending.remove(&id);
        self.leave_order(id);
    }

    /// The broker rejected a message. A relay may move on before it has recorded a quarantine.
    pub(crate) fn rejected(&mut self, id: usize, error: &PublishError) {
        self.messages[id].uncounted += u32::from(!is_outage(error));
        self.messages[id].is_rejected |= error.class() == PublishClass::Permanent;
        if error.class() == PublishClass::Permanent && self.rules.passes_quarantined {
            self.leave_order(id);
        }
    }
}

fn is_outage(error: &PublishError) -> bool {
    use PublishClass::{Postponed, Throttled, Unreachable};
    matches!(error.class(), Unreachable | Throttled { .. } | Postponed { .. })
        && !error.is_ambiguous()
}
