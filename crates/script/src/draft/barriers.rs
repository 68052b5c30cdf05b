//! Barrier operations in a draft.
//!
//! The results that a script gets are predicted from the snapshot. The commit runs the operations
//! on the real barrier and compares. If a result differs, the script is rerun with the actual one,
//! so the prediction need not cover every barrier rule: a wrong one only costs a rerun.
//!
//! An acknowledgement is nearly always its member's first and not its barrier's last. The first
//! run assumes this and reads nothing, because counting the pending members takes linear time.

use sendoff_core::barrier::{
    Ack, AckBatch, Acked, Answer, BarrierId, BarrierState, Change, Changed, Created, Late,
    MemberName, MemberOutcome, Outcome, Page, Plan, Refusal, RefusalCode, Status, Which, Winner,
};
use sendoff_core::step::{Assumed, BarrierAnswer, BarrierOperation, BarrierSnapshot};
use sendoff_core::time::Timestamp;

use super::Draft;
use super::view::{CHANNEL, Member, Resolved, View, apply, initial_status};
use crate::failure::HostError;

/// A page of members with their outcomes, and the cursor of the next page.
pub(crate) type Members = (Vec<(MemberName, Option<Winner>)>, Option<MemberName>);

impl Draft {
    fn view(&mut self, id: &BarrierId) -> Result<&mut View, HostError> {
        if !self.views.contains_key(id.id()) {
            let stored = self.reader.status(&self.guard, id)?;
            let mut view = View { status: stored.clone(), stored, ..View::default() };
            for (name, resolved) in self.unseen.remove(id.id()).unwrap_or_default() {
                view.resolve(name, resolved);
            }
            self.views.insert(id.id().to_owned(), view);
        }
        Ok(self.views.entry(id.id().to_owned()).or_default())
    }

    /// Returns a barrier's status, including the script's uncommitted changes.
    pub(crate) fn status(&mut self, id: &BarrierId) -> Result<Option<Status>, HostError> {
        let view = self.view(id)?;
        let status = view.status.clone();
        let first = !std::mem::replace(&mut view.was_read, true);
        let snapshot = view.stored.as_ref().map(BarrierSnapshot::of);
        if first {
            self.assumed.push(Assumed::Barrier { id: id.clone(), standing: snapshot });
        }
        Ok(status)
    }

    /// Returns the next operation's actual result from an earlier commit attempt, if any.
    fn known_answer(&self) -> Option<&BarrierAnswer> {
        self.known_answers.get(self.acts.len())
    }

    /// Whether the store could commit this call with one more barrier operation.
    pub(crate) fn has_room_for_operation(&self) -> bool {
        self.reader.barrier_operations_max().is_none_or(|limit| self.acts.len() < limit)
    }

    /// Creates a barrier.
    pub(crate) fn create(&mut self, plan: Plan) -> Result<Answer<Created>, HostError> {
        let now = self.clock.now();
        let id = plan.id().clone();
        let known = match self.known_answer() {
            // A generated id differs in each run.
            Some(BarrierAnswer::Created(answer)) => {
                Some(answer.clone().map(|created| Created { id: id.id().to_owned(), ..created }))
            }
            _ => None,
        };
        let bytes = plan.members().iter().map(|member| member.name.as_bytes().len() + 64).sum();
        self.guard.count_output(bytes)?;
        let view = self.view(&id)?;
        let existing = view.status.as_ref().filter(|s| s.state != BarrierState::Expired);
        let predicted = known.unwrap_or_else(|| {
            Ok(Created {
                id: id.id().to_owned(),
                existing: existing.is_some(),
                differs: false,
                complete: existing
                    .map_or(plan.members().is_empty() && plan.is_sealed(), |s| s.complete),
            })
        });
        if let Ok(Created { existing: false, complete, .. }) = &predicted {
            let pending =
                |member: &sendoff_core::barrier::Member| (member.name.clone(), Member::Pending);
            view.members = plan.members().iter().map(pending).collect();
            view.status = Some(initial_status(&plan, now, *complete));
            view.is_new = true;
        }
        self.acts.push(BarrierOperation::Create { plan: Box::new(plan), told: predicted.clone() });
        Ok(predicted)
    }

    /// Returns a member's state, including the script's uncommitted changes.
    pub(crate) fn member(
        &mut self,
        id: &BarrierId,
        name: &MemberName,
    ) -> Result<Member, HostError> {
        let view = self.view(id)?;
        if let Some(member) = view.members.get(name) {
            return Ok(member.clone());
        }
        if view.is_new || view.stored.is_none() {
            return Ok(Member::Unknown);
        }
        let ended = view.stored.as_ref().is_some_and(|stored| stored.state != BarrierState::Open);
        let page = Page::only(id.clone(), name.clone());
        let found = self.reader.outcomes(&self.guard, page)?;
        let found = found.and_then(|page| page.members.into_iter().next());
        let member = match found {
            None => Member::Unknown,
            Some(MemberOutcome { outcome: Some(outcome), at, channel, .. }) => {
                let at = at.unwrap_or(Timestamp::UNIX_EPOCH);
                Member::Resolved(Winner::of(&outcome, at, channel))
            }
            Some(_) if ended => Member::Missing,
            Some(_) => Member::Pending,
        };
        self.view(id)?.members.insert(name.clone(), member.clone());
        Ok(member)
    }

    /// Acknowledges a member.
    pub(crate) fn ack(
        &mut self,
        id: &BarrierId,
        name: MemberName,
        outcome: Outcome,
    ) -> Result<Answer<Acked>, HostError> {
        self.guard.count_output(outcome.encode()?.len())?;
        let predicted = match self.known_answer() {
            Some(BarrierAnswer::Acked(answer)) => answer.clone(),
            _ if self.can_skip_read(id, &name) => Ok(Acked {
                duplicate: false,
                complete: false,
                remaining: None,
                winner: None,
                conflict: false,
            }),
            _ => self.predict_ack(id, &name, &outcome)?,
        };
        if let Ok(Acked { duplicate: false, complete, .. }) = &predicted {
            let at = self.clock.now();
            let winner = Winner::of(&outcome, at, CHANNEL);
            let resolved = Resolved { winner, at, complete: *complete };
            match self.views.get_mut(id.id()) {
                Some(view) => view.resolve(name.clone(), resolved),
                None => {
                    let unseen = self.unseen.entry(id.id().to_owned()).or_default();
                    unseen.insert(name.clone(), resolved);
                }
            }
        }
        let batch = AckBatch::new(id.clone(), vec![Ack { member: name, outcome }]).by(CHANNEL);
        self.acts.push(BarrierOperation::Ack { batch, told: predicted.clone() });
        Ok(predicted)
    }

    /// Whether to predict an acknowledgement without reading the barrier. After a misprediction,
    /// the rerun always reads it.
    fn can_skip_read(&self, id: &BarrierId, name: &MemberName) -> bool {
        self.known_answers.is_empty()
            && !self.views.contains_key(id.id())
            && self.unseen.get(id.id()).is_none_or(|acked| !acked.contains_key(name))
    }

    fn predict_ack(
        &mut self,
        id: &BarrierId,
        name: &MemberName,
        outcome: &Outcome,
    ) -> Result<Answer<Acked>, HostError> {
        let Some(status) = self.view(id)?.status.clone() else {
            return Ok(Err(Refusal::not_found(id)));
        };
        if status.state == BarrierState::Expired {
            return Ok(Err(Refusal::new(RefusalCode::Expired, "barrier expired")));
        }
        if status.state == BarrierState::Cancelled {
            let what = format!("the barrier {id} was cancelled");
            return Ok(Err(Refusal::new(RefusalCode::Cancelled, what)));
        }
        Ok(match self.member(id, name)? {
            Member::Unknown => Err(Refusal::new(
                RefusalCode::UnknownMember,
                format!("the barrier {id} has no member {name:?}"),
            )),
            Member::Resolved(winner) => {
                let conflict = winner.outcome().differs(outcome);
                Ok(Acked {
                    duplicate: true,
                    complete: status.complete,
                    remaining: Some(status.pending),
                    winner: Some(winner),
                    conflict,
                })
            }
            Member::Missing => Err(Late { closed_at: status.completed_at }.refusal()),
            Member::Pending if status.state != BarrierState::Open => {
                Err(Late { closed_at: status.completed_at }.refusal())
            }
            Member::Pending => Ok(Acked {
                duplicate: false,
                complete: status.sealed && status.pending <= 1,
                remaining: Some(status.pending.saturating_sub(1)),
                winner: None,
                conflict: false,
            }),
        })
    }

    /// Changes a barrier.
    pub(crate) fn change(
        &mut self,
        id: &BarrierId,
        change: Change,
    ) -> Result<Answer<Changed>, HostError> {
        let known = match self.known_answer() {
            Some(BarrierAnswer::Changed(answer)) => {
                Some(answer.clone().map(|changed| Changed { id: id.id().to_owned(), ..changed }))
            }
            _ => None,
        };
        let now = self.clock.now();
        let view = self.view(id)?;
        let predicted = known.unwrap_or_else(|| predict_change(id, view.status.as_ref(), &change));
        if let (Ok(changed), Some(status)) = (&predicted, &mut view.status) {
            apply(status, &mut view.members, &change, changed, now);
        }
        self.acts.push(BarrierOperation::Change {
            id: id.clone(),
            change,
            told: predicted.clone(),
        });
        Ok(predicted)
    }

    /// Returns a page of members, including uncommitted changes, and the next page's cursor.
    pub(crate) fn members(&mut self, page: Page) -> Result<Members, HostError> {
        let (which, after) = (page.which, page.after.clone());
        let is_new = self.view(&page.id)?.is_new;
        let id = page.id.clone();
        let stored = if is_new { None } else { self.reader.outcomes(&self.guard, page)? };
        let (stored, last) =
            stored.map_or((Vec::new(), None), |stored| (stored.members, stored.next_after));
        let view = self.view(&id)?;
        let mut members: Vec<(MemberName, Option<Winner>)> = stored
            .into_iter()
            .filter(|found| !view.members.contains_key(&found.member))
            .map(|found| {
                let at = found.at.unwrap_or(Timestamp::UNIX_EPOCH);
                let winner = found.outcome.map(|outcome| Winner::of(&outcome, at, found.channel));
                (found.member, winner)
            })
            .collect();
        for (name, member) in &view.members {
            let winner = match (which, member) {
                (Which::Resolved, Member::Resolved(winner)) => Some(winner.clone()),
                (Which::Failed, Member::Resolved(winner)) if !winner.ok => Some(winner.clone()),
                (Which::Pending, Member::Pending) | (Which::Missing, Member::Missing) => None,
                _ => continue,
            };
            let is_after = after.as_ref().is_none_or(|after| name > after);
            if is_after && last.as_ref().is_none_or(|last| name <= last) {
                members.push((name.clone(), winner));
            }
        }
        members.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        Ok((members, last))
    }
}

fn predict_change(id: &BarrierId, status: Option<&Status>, change: &Change) -> Answer<Changed> {
    let Some(status) = status else { return Err(Refusal::not_found(id)) };
    let (members, complete, epoch) = match change {
        Change::Grow(members) => (members.len() as u64, false, status.epoch),
        Change::Seal => (0, status.pending == 0, status.epoch),
        Change::Cancel => (0, false, status.epoch),
        Change::Reopen(members) => {
            let count = if members.is_empty() {
                status.failed + status.missing
            } else {
                members.len() as u64
            };
            (count, false, status.epoch + 1)
        }
        Change::Exclude(_) => (1, status.sealed && status.pending <= 1, status.epoch),
    };
    Ok(Changed { id: id.id().to_owned(), members, complete, epoch })
}
