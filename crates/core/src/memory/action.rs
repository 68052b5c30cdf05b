//! Operators' actions on the memory store's rows, and what they ask of relays.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::row::{Quarantine, Stored};
use super::shared::later;
use super::state::State;
use crate::message::RESERVED_PREFIX;
use crate::store::{
    ActionPlan, ActionRequest, ActionResult, ActionRow, MessageAction, MessageRef, Place,
    QUARANTINED_BY_OPERATOR,
};
use crate::time::Timestamp;

impl State {
    pub(super) fn act(
        &mut self,
        action: MessageAction,
        messages: &[MessageRef],
        now: Timestamp,
    ) -> ActionResult {
        for lane in self.lanes.iter_mut().filter(|lane| lane.owner.is_some() && lane.until <= now) {
            (lane.owner, lane.epoch) = (None, lane.epoch + 1);
        }
        let rows = messages.iter().filter_map(|message| self.rows.get(&message.seq));
        let rows: Vec<ActionRow> = rows.map(|row| self.action_row(row, now)).collect();
        let plan = ActionPlan::new(action, messages, &rows);
        self.write_requests(&plan, now);
        let removed = plan.removed().into_iter();
        let keys: BTreeSet<String> =
            removed.filter_map(|seq| self.rows.get(&seq)?.plain.key.clone()).collect();
        for seq in &plan.requeue {
            self.requeue(*seq, now);
        }
        for seq in &plan.hasten {
            self.change(*seq, |row| {
                (row.retry_at, row.parked) = (row.retry_at.and(Some(now)), None);
                row.plain.due_at = row.plain.due_at.map(|due_at| due_at.min(now));
            });
        }
        for seq in &plan.quarantine {
            self.change(*seq, |row| {
                row.quarantine = Some(Quarantine { at: now, reason: QUARANTINED_BY_OPERATOR });
                (row.retry_at, row.parked, row.held, row.holds) = (None, None, false, false);
            });
        }
        for seq in &plan.delete {
            self.remove(*seq);
        }
        let mut released = 0;
        for key in keys {
            released += self.stuck(&key).count() as u64;
            self.promote(&key, now);
        }
        ActionResult::new(plan.outcomes, released)
    }

    /// With a retry time the row blocks its key's later rows, and a fetch finds it regardless of the
    /// low watermark. A row that is not due yet is delayed again instead.
    pub(super) fn requeue(&mut self, seq: i64, now: Timestamp) {
        self.change(seq, |row| {
            let by_operator =
                row.quarantine.take().is_some_and(|q| q.reason == QUARANTINED_BY_OPERATOR);
            row.holds |= by_operator;
            row.attempts = 0;
            row.retry_at = (!by_operator || row.plain.due_at <= Some(now)).then_some(now);
        });
    }

    fn action_row(&self, row: &Stored, now: Timestamp) -> ActionRow {
        let place = match row.place(now) {
            Place::Postponed if self.is_paused(row) => Place::Paused,
            Place::Retrying if row.retry_at <= Some(now) => Place::Ready,
            place => place,
        };
        let message = MessageRef::new(row.seq, &row.plain.source, &row.plain.id);
        let claim = self.locked.get(&row.seq).and_then(|claim| self.claims.get(claim));
        ActionRow {
            is_internal: row.plain.topic.starts_with(RESERVED_PREFIX),
            is_leased: self.lanes[usize::from(row.lane.0)].owner.is_some() && row.parked.is_none(),
            is_locked: claim.is_some_and(|until| *until > now)
                || self.cancelling.contains_key(&row.seq),
            ..ActionRow::new(message, place)
        }
    }

    fn write_requests(&mut self, plan: &ActionPlan, now: Timestamp) {
        self.requests.retain(|_, request| request.expires_at > now);
        let mark: Arc<str> = format!("action:{}", now.as_microsecond()).into();
        for (seqs, mark, lasts) in [
            (&plan.handovers, Some(mark), ActionRequest::HANDOVER_FOR),
            (&plan.notices, None, ActionRequest::NOTICE_FOR),
        ] {
            for row in seqs.iter().filter_map(|seq| self.rows.get(seq)) {
                let earlier = self.requests.remove(&row.seq).and_then(|request| request.mark);
                let mark = mark.clone().map(|mark| earlier.unwrap_or(mark));
                let key = row.key().map(Arc::from);
                let request = ActionRequest::new(row.seq, row.lane, key, later(now, lasts));
                self.requests.insert(row.seq, ActionRequest { mark, ..request });
            }
        }
    }

    pub(super) fn action_requests(&self, now: Timestamp) -> Vec<ActionRequest> {
        let current = |request: &ActionRequest| {
            if request.mark.is_none() {
                return Some(request.clone());
            }
            let row = self.rows.get(&request.seq).filter(|row| row.quarantine.is_none())?;
            Some(ActionRequest { is_pending: row.parked.is_none(), ..request.clone() })
        };
        let live = self.requests.values().filter(|request| request.expires_at > now);
        let mut requests: Vec<ActionRequest> = live.filter_map(current).collect();
        requests.sort_by_key(|request| std::cmp::Reverse(request.expires_at));
        requests.truncate(ActionRequest::READ_MAX as usize);
        requests
    }
}
