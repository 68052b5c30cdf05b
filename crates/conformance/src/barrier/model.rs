//! A model of one barrier, in which every step takes effect at once.

use std::collections::BTreeMap;

use sendoff_core::barrier::{Counting, Policy, Reason, Wanted};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Member {
    Pending,
    Succeeded,
    Failed,
    Excluded,
    Missing,
}

/// Each method returns whether its step was accepted.
#[derive(Debug, Clone)]
pub(crate) struct Model {
    /// A name's first letter is its group.
    pub(crate) members: BTreeMap<String, Member>,
    pub(crate) policy: Policy,
    pub(crate) is_sealed: bool,
    pub(crate) has_deadline: bool,
    pub(crate) is_overdue: bool,
    pub(crate) is_open: bool,
    /// Why each epoch ended.
    pub(crate) endings: Vec<Reason>,
}

impl Model {
    /// Applies a batch of different members. A duplicate is accepted.
    pub(crate) fn ack(&mut self, answers: &[(String, bool)]) -> Vec<bool> {
        let mut resolved = Vec::new();
        let mut accepted = Vec::new();
        for (name, ok) in answers {
            let outcome = if *ok { Member::Succeeded } else { Member::Failed };
            if self.resolve(name, outcome) {
                resolved.push(outcome);
            }
            let has_outcome = !matches!(self.members[name], Member::Pending | Member::Missing);
            accepted.push(has_outcome && !self.is_cancelled());
        }
        if !resolved.is_empty() {
            self.evaluate(resolved.contains(&Member::Failed));
        }
        accepted
    }

    pub(crate) fn exclude(&mut self, name: &str) -> bool {
        let is_excluded = self.resolve(name, Member::Excluded);
        if is_excluded {
            self.evaluate(false);
        }
        is_excluded
    }

    pub(crate) fn grow(&mut self, name: &str) -> bool {
        let can_grow = self.is_open && !self.is_sealed;
        if can_grow {
            self.members.entry(name.to_owned()).or_insert(Member::Pending);
        }
        can_grow
    }

    pub(crate) fn seal(&mut self) -> bool {
        if self.is_open && !self.is_sealed {
            self.is_sealed = true;
            self.evaluate(self.has(Member::Failed));
        }
        self.is_sealed && !self.is_cancelled()
    }

    pub(crate) fn cancel(&mut self) -> bool {
        let was_open = self.is_open;
        if was_open {
            self.end(Reason::Cancelled);
        }
        was_open
    }

    /// Reopens one member, or all that did not succeed.
    pub(crate) fn reopen(&mut self, only: Option<&str>) -> bool {
        if self.is_open || self.is_cancelled() {
            return false;
        }
        for (name, member) in &mut self.members {
            if only.is_none_or(|only| only == name)
                && !matches!(member, Member::Pending | Member::Succeeded)
            {
                *member = Member::Pending;
                self.is_open = true;
            }
        }
        self.has_deadline &= !(self.is_open && self.is_overdue);
        self.is_open
    }

    /// After a reopening, a batch's members whose messages are gone get those messages' outcomes.
    pub(crate) fn resolve_ended(&mut self, ended: &BTreeMap<String, bool>) {
        for (name, ok) in ended {
            self.resolve(name, if *ok { Member::Succeeded } else { Member::Failed });
        }
        if !self.has(Member::Pending) {
            self.evaluate(false);
        }
    }

    pub(crate) fn run_deadline(&mut self) {
        if self.is_open && self.has_deadline && self.is_overdue {
            self.end(Reason::Deadline);
        }
    }

    pub(crate) fn names(&self, states: &[Member]) -> Vec<String> {
        let members = self.members.iter().filter(|(_, member)| states.contains(member));
        members.map(|(name, _)| name.clone()).collect()
    }

    fn has(&self, state: Member) -> bool {
        self.members.values().any(|member| *member == state)
    }

    fn is_cancelled(&self) -> bool {
        self.endings.last() == Some(&Reason::Cancelled)
    }

    fn resolve(&mut self, name: &str, outcome: Member) -> bool {
        let is_first = self.is_open && self.members[name] == Member::Pending;
        if is_first {
            self.members.insert(name.to_owned(), outcome);
        }
        is_first
    }

    fn evaluate(&mut self, has_failed: bool) {
        let is_met = self.policy.quotas().all(|(group, quota)| {
            let members = || self.members.iter().filter(|(name, _)| name.starts_with(group));
            let counted = members().filter(|(_, member)| match quota.counting {
                Counting::Resolved => **member != Member::Pending,
                Counting::Successful => **member == Member::Succeeded,
            });
            match quota.wanted {
                Wanted::All => counted.count() == members().count(),
                Wanted::AtLeast(wanted) => counted.count() as u64 >= wanted,
            }
        });
        match (self.has(Member::Pending), is_met) {
            _ if !self.is_sealed => {}
            _ if has_failed && self.policy.first_failure_ends() => self.end(Reason::FirstFailure),
            (false, true) => self.end(Reason::All),
            (false, false) => self.end(Reason::Unmet),
            (true, true) => self.end(Reason::Policy),
            (true, false) => {}
        }
    }

    fn end(&mut self, mut reason: Reason) {
        let is_doomed =
            self.is_sealed && self.policy.first_failure_ends() && self.has(Member::Failed);
        if is_doomed && reason != Reason::Cancelled {
            reason = Reason::FirstFailure;
        }
        if matches!(reason, Reason::FirstFailure | Reason::Deadline) {
            let pending = self.members.values_mut().filter(|member| **member == Member::Pending);
            pending.for_each(|member| *member = Member::Missing);
        }
        self.is_open = false;
        self.endings.push(reason);
    }
}
