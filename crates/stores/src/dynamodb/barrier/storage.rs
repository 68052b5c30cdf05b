//! Implements the storage traits of the barrier algorithm. Writes are buffered in the ledger.
//!
//! The algorithm ([`plain`](sendoff_core::barrier::plain)) assumes a single writer. It is correct
//! here because the transaction is conditional on what was read, and the algorithm reruns if a
//! condition fails. For a barrier that requires all members, it learns only whether any is pending.

use std::collections::HashSet;

use sendoff_core::barrier::plain::{
    BarrierCounts, EXCLUDED, Found, GroupCounts, Header as Plain, Headers, Members, Resolution,
};
use sendoff_core::barrier::{
    BarrierId, BarrierState, InternalTask, Json, Member, MemberName, Outcome,
};
use sendoff_core::message;
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, Message, Result};

use super::deadline::deadline_row;
use super::header::Header;
use super::ledger::{CountsNeeded, Draft, Ledger, length, of_first_group};
use super::member::{Kind, MemberRecord, MemberState, Resolved, name_of};

/// Above this many names, the whole member list is read instead of looking up each.
const ONE_BY_ONE: usize = 100;

impl Headers for Ledger<'_> {
    type Error = Error;

    async fn now(&mut self) -> Result<Timestamp> {
        Ok(self.now)
    }

    async fn header(&mut self, id: &BarrierId) -> Result<Option<Plain>> {
        let Some(index) = self.draft(id).await? else { return Ok(None) };
        let no = i64::try_from(index).unwrap_or(i64::MAX);
        Ok(self.drafts.get(index).map(|draft| Plain { no, ..draft.current.plain.clone() }))
    }

    async fn insert(&mut self, header: &Plain, state: Option<&Json>) -> Result<i64> {
        let index = self.drafts.len();
        self.drafts.push(Draft::new(None, Header::new(header.clone(), state.cloned())));
        self.ids.insert(header.id.clone(), Some(index));
        Ok(i64::try_from(index).unwrap_or(i64::MAX))
    }

    async fn update(&mut self, header: &Plain) -> Result<()> {
        let draft = self.at(header.no)?;
        if !draft.current.is_open() && header.state == BarrierState::Open {
            (draft.current.sent_at, draft.current.claimed_until) = (None, None);
        }
        draft.current.plain = header.clone();
        draft.is_changed = true;
        Ok(())
    }

    async fn state_value(&mut self, no: i64) -> Result<Option<Json>> {
        Ok(self.at(no)?.current.state_value.clone())
    }

    /// Stores only delayed tasks, as deadlines. An ended barrier's messages are sent after the
    /// transaction (`dispatch`).
    async fn send(&mut self, message: &Message) -> Result<()> {
        if let (InternalTask::TOPIC, Some(due_at)) = (message.topic(), message.due_at()) {
            let id = InternalTask::parse(message.body())?.id()?;
            if let Some(Some(index)) = self.ids.get(&id).copied() {
                let draft = &mut self.drafts[index];
                draft.deadline =
                    Some(deadline_row(message, due_at, draft.current.plain.expires_at)?);
            }
        }
        Ok(())
    }

    /// A barrier's rows expire with it, even if its continuation is still queued.
    async fn stands(&mut self, _source: &str, _id: &str) -> Result<bool> {
        Ok(false)
    }

    fn unexpected(error: Error) -> Error {
        error
    }
}

impl Members for Ledger<'_> {
    async fn tallies(&mut self, no: i64) -> Result<BarrierCounts> {
        let (store, counts_needed) = (self.store, self.counts_needed);
        let draft = self.at(no)?;
        if let Some(group_counts) = draft.current.group_counts.clone() {
            draft.remaining = Some(group_counts.whole().pending);
            return Ok(group_counts);
        }
        match (counts_needed, &draft.stored) {
            // A parent that a task acknowledges has members loaded, and needs only what is left.
            (CountsNeeded::Counts, Some(stored)) if draft.members.is_empty() => {
                let (whole, last_ack_at) = store.counts(stored).await?;
                Ok(BarrierCounts { last_ack_at, ..of_first_group(draft, whole) })
            }
            (CountsNeeded::AnyLeft, Some(_)) if !draft.has_resolved() => {
                let ok = draft.current.total;
                Ok(of_first_group(draft, GroupCounts { ok, ..GroupCounts::default() }))
            }
            _ => self.count_others(no).await,
        }
    }

    async fn add(&mut self, no: i64, members: &[Member]) -> Result<u64> {
        let names: Vec<MemberName> = members.iter().map(|member| member.name.clone()).collect();
        let listed = if names.len() > ONE_BY_ONE {
            self.listed(no).await?
        } else {
            self.look_up(no, &names).await?;
            let draft = self.at(no)?;
            let is_there = |name: &&MemberName| {
                draft.members.get(*name).is_some_and(|[_, current]| current.is_some())
            };
            names.iter().filter(is_there).cloned().collect()
        };
        let draft = self.at(no)?;
        let epoch = draft.current.plain.epoch;
        let new = members.iter().filter(|member| !listed.contains(&member.name));
        let mut added = 0;
        for Member { name, group } in new {
            draft.set(
                name,
                MemberRecord { group: group.clone(), state: MemberState::Pending(epoch) },
            );
            added += 1;
        }
        draft.current.total += added;
        draft.is_changed |= added > 0;
        Ok(added)
    }

    async fn find(&mut self, no: i64, names: &[MemberName]) -> Result<Vec<Option<Found>>> {
        self.look_up(no, names).await?;
        let draft = self.at(no)?;
        let found = |name| {
            let [_, current] = draft.members.get(name)?;
            current.as_ref().map(|known| match &known.state {
                MemberState::Pending(_) => Found { resolved: None, missing: false },
                MemberState::Missing => Found { resolved: None, missing: true },
                MemberState::Resolved(Resolved { outcome, at, channel }) => {
                    let resolved = Some((outcome.clone(), *at, channel.clone()));
                    Found { resolved, missing: false }
                }
            })
        };
        Ok(names.iter().map(found).collect())
    }

    async fn resolve(
        &mut self,
        no: i64,
        resolutions: &[Resolution<'_>],
        at: Timestamp,
        channel: &str,
    ) -> Result<Vec<bool>> {
        let names: Vec<MemberName> = resolutions.iter().map(|one| one.member.clone()).collect();
        self.look_up(no, &names).await?;
        let draft = self.at(no)?;
        let mut resolved = Vec::with_capacity(names.len());
        for Resolution { member, encoded, .. } in resolutions {
            let current = draft.members.get(*member).and_then(|[_, current]| current.clone());
            let pending = current.filter(MemberRecord::is_pending);
            resolved.push(pending.is_some());
            if let Some(known) = pending {
                let outcome = Outcome::decode(encoded);
                let resolved = Resolved { outcome, at, channel: channel.to_owned() };
                draft.set(member, MemberRecord { state: MemberState::Resolved(resolved), ..known });
            }
        }
        Ok(resolved)
    }

    /// The members are marked missing after the transaction (`staging`).
    async fn give_up(&mut self, no: i64) -> Result<u64> {
        let draft = self.at(no)?;
        (draft.gives_up, draft.current.has_missing) = (true, true);
        let mut count = 0;
        for group in draft
            .current
            .group_counts
            .iter_mut()
            .flat_map(|group_counts| group_counts.groups.values_mut())
        {
            count += group.pending;
            group.missing += std::mem::take(&mut group.pending);
        }
        Ok(count)
    }

    async fn reopen(&mut self, no: i64, names: Option<&[MemberName]>) -> Result<u64> {
        let store = self.store;
        if names.is_none() {
            let draft = self.at(no)?;
            if let Some(stored) = &draft.stored {
                for kind in [Kind::Failed, Kind::Missing] {
                    for (name, known) in store.all_of(stored, kind).await? {
                        let known = Some(known);
                        draft.members.entry(name).or_insert_with(|| [known.clone(), known]);
                    }
                }
            }
        }
        let draft = self.at(no)?;
        let chosen = names.map(|names| names.iter().collect::<HashSet<_>>());
        let mut again = Vec::new();
        for (name, [_, current]) in &draft.members {
            let is_chosen = chosen.as_ref().is_none_or(|chosen| chosen.contains(name));
            let known = current.as_ref().filter(|known| {
                is_chosen && (known.has_failed() || known.state == MemberState::Missing)
            });
            again.extend(known.map(|known| (name.clone(), known.group.clone())));
        }
        // The header still has the previous epoch.
        let epoch = draft.current.plain.epoch + 1;
        for (name, group) in &again {
            draft.set(
                name,
                MemberRecord { group: group.clone(), state: MemberState::Pending(epoch) },
            );
        }
        Ok(length(again.len()))
    }

    async fn any_pending(&mut self, no: i64) -> Result<bool> {
        Ok(self.tallies(no).await?.whole().pending > 0)
    }

    async fn any_failed(&mut self, no: i64) -> Result<bool> {
        let store = self.store;
        let draft = self.at(no)?;
        let mut stored = match &draft.stored {
            Some(stored) => store.all_of(stored, Kind::Failed).await?,
            None => Vec::new(),
        };
        stored.retain(|(name, _)| !draft.members.contains_key(name));
        let loaded = draft.members.values().flat_map(|[_, current]| current);
        Ok(stored.iter().map(|(_, known)| known).chain(loaded).any(|known| {
            matches!(&known.state, MemberState::Resolved(Resolved { outcome, channel, .. })
                if !outcome.is_ok() && channel != EXCLUDED)
        }))
    }

    async fn names(
        &mut self,
        no: i64,
        pending: bool,
        after: Option<&MemberName>,
        limit: u32,
    ) -> Result<Vec<MemberName>> {
        let (store, limit) = (self.store, usize::try_from(limit).unwrap_or(usize::MAX));
        let draft = self.at(no)?;
        let Some(stored) = &draft.stored else {
            let names = draft.members.keys().filter(|name| after.is_none_or(|after| *name > after));
            return Ok(names.take(limit).cloned().collect());
        };
        let mut names = Vec::new();
        for kind in [Kind::Pending, Kind::Resolved, Kind::Missing] {
            if kind == Kind::Pending || !pending {
                let rows = store.member_rows(stored, kind, after, limit).await?;
                names.extend(rows.iter().map(name_of).collect::<Result<Vec<_>>>()?);
            }
        }
        names.sort_unstable();
        names.dedup();
        names.truncate(limit);
        Ok(names)
    }

    async fn set_continuation_headers(
        &mut self,
        no: i64,
        headers: &message::Headers,
    ) -> Result<()> {
        self.at(no)?.current.continuation_headers = headers.clone();
        Ok(())
    }

    async fn continuation_headers(&mut self, no: i64) -> Result<message::Headers> {
        Ok(self.at(no)?.current.continuation_headers.clone())
    }

    async fn resolved_since(&mut self, no: i64, after: Timestamp) -> Result<u64> {
        let store = self.store;
        let Some(stored) = &self.at(no)?.stored else { return Ok(0) };
        let all = store.all_of(stored, Kind::Resolved).await?;
        let since = |known: &MemberRecord| matches!(&known.state, MemberState::Resolved(one) if one.at > after);
        Ok(length(all.iter().filter(|(_, known)| since(known)).count()))
    }
}
