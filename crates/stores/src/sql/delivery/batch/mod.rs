//! The [`BatchStore`] of all three databases.

mod additions;
mod barriers;
mod children;
#[cfg(any(feature = "mysql", feature = "sqlite"))]
mod late;
mod messages;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::store::delivery::{
    BatchBarrier, BatchCommand, BatchMember, BatchStore, Membership, PendingMembers, Unhandled,
};
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, ErrorKind, Result};

use super::read::{duration, integer, text};
use super::statement::Param;
use super::{Deliveries, Purpose};

#[async_trait]
impl BatchStore for Deliveries {
    async fn barriers(
        &self,
        tenant: &str,
        ids: &BTreeSet<&str>,
    ) -> Result<BTreeMap<String, BatchBarrier>> {
        let mut all = BTreeMap::new();
        for ids in Vec::from_iter(ids.iter().copied()).chunks(BatchCommand::MEMBERS_MAX) {
            let rows = self.query(Purpose::Work, |sql| barriers::by_id(sql, tenant, ids)).await?;
            all.extend(rows.into_iter().map(barriers::to_barrier));
        }
        Ok(all)
    }

    async fn memberships(&self, members: &[&BatchMember]) -> Result<Vec<Membership>> {
        let mut all = self.listed(members).await?;
        let unknown = members.iter().zip(&all).filter(|(_, found)| found.is_none());
        let batches = BTreeSet::from_iter(unknown.map(|(member, _)| member.batch.as_str()));

        let additions = self.additions(batches).await?;
        if !additions.is_empty() {
            // A command may have been applied between the two reads.
            all = self.listed(members).await?;
        }

        let otherwise = |member: &BatchMember| match additions.get(member.batch.as_str()) {
            Some(waiting) if waiting.may_include(&member.id) => Membership::Undecided,
            _ => Membership::Unlisted,
        };
        Ok(members
            .iter()
            .zip(all)
            .map(|(one, found)| found.unwrap_or_else(|| otherwise(one)))
            .collect())
    }

    async fn nests_near(&self, delivery: i64) -> Result<Vec<BatchCommand>> {
        self.query(Purpose::Work, |sql| messages::nests_near(sql, &messages::seq_of(sql, delivery)))
            .await
            .map(messages::to_nests)
    }

    async fn nests_near_message(&self, seq: i64) -> Result<Vec<BatchCommand>> {
        self.query(Purpose::Work, |sql| messages::nests_near(sql, &sql.integer(seq)))
            .await
            .map(messages::to_nests)
    }

    async fn expires_in(&self, id: &str) -> Result<Option<Duration>> {
        let mut rows = self
            .query(Purpose::Work, |sql| barriers::expiry(sql, id))
            .await
            .or_else(none_if_denied)?;
        Ok(rows.first_mut().and_then(duration))
    }

    async fn pending_members(&self, batch: &str) -> Result<PendingMembers> {
        self.query(Purpose::Inspect, |sql| messages::pending(sql, batch))
            .await
            .map(messages::to_pending)
    }

    async fn unhandled(&self, within: Duration) -> Result<(Timestamp, Vec<Unhandled>)> {
        self.query(Purpose::Inspect, |sql| messages::unhandled(sql, within))
            .await
            .map(messages::to_unhandled)
    }

    async fn give_ups(&self, ids: &[String]) -> Result<Vec<(Duration, bool)>> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let mut rows = self.query(Purpose::Work, |sql| messages::give_ups(sql, ids)).await?;
        Ok(rows
            .iter_mut()
            .map(|row| (duration(row).unwrap_or_default(), text(row) != "waiting"))
            .collect())
    }

    async fn shared_deliveries(&self, seqs: &[i64]) -> Result<BTreeSet<i64>> {
        let mut rows = self.query(Purpose::Inspect, |sql| messages::shared(sql, seqs)).await?;
        Ok(rows.iter_mut().filter_map(integer).collect())
    }

    async fn succeed(&self, members: &[BatchMember]) -> Result<()> {
        self.report_undelivered(members.iter().map(|member| (member, None)).collect()).await
    }

    async fn expiring(&self, within: Duration) -> Result<Vec<(String, bool)>> {
        let mut rows = self
            .query(Purpose::Work, |sql| barriers::expiring(sql, within))
            .await
            .or_else(none_if_denied)?;
        Ok(rows.iter_mut().map(|row| (text(row), text(row) == "open")).collect())
    }

    async fn batches_with_messages(&self) -> Result<Vec<String>> {
        let mut rows = self.query(Purpose::Inspect, messages::batches).await?;
        Ok(rows.iter_mut().map(text).filter(|id| !id.is_empty()).collect())
    }

    async fn renew(&self, ids: &BTreeSet<&str>) -> Result<()> {
        let renew = self.dialect.statement(|sql| barriers::renew(sql, ids));
        self.write(Purpose::Chore, vec![renew]).await.map(drop)
    }

    async fn continuing_parents(&self, within: Duration) -> Result<Vec<String>> {
        let rows = self.query(Purpose::Work, |sql| children::continuing_parents(sql, within)).await;
        Ok(rows.or_else(none_if_denied)?.iter_mut().map(text).collect())
    }

    async fn keep_children(&self, within: Duration) -> Result<bool> {
        let rows = self.query(Purpose::Work, |sql| children::outlived(sql, within)).await;
        let mut rows = rows.or_else(none_if_denied)?;
        if rows.is_empty() {
            return Ok(false);
        }

        let numbers = Param::integers(rows.iter_mut().map(integer));
        let keep = self.dialect.statement(|sql| children::expire_with_parent(sql, numbers));
        self.write(Purpose::Chore, vec![keep]).await.map(|_| true)
    }
}

impl Deliveries {
    /// `None` for each message whose id is not on its barrier's list.
    async fn listed(&self, members: &[&BatchMember]) -> Result<Vec<Option<Membership>>> {
        let mut all = Vec::new();
        for members in members.chunks(BatchCommand::MEMBERS_MAX) {
            let mut rows =
                self.query(Purpose::Work, |sql| barriers::have_succeeded(sql, members)).await?;
            // A message with the id of a member that has succeeded is another message.
            let membership = |has_succeeded| {
                if has_succeeded == 1 { Membership::Unlisted } else { Membership::Listed }
            };
            all.extend(rows.iter_mut().map(|row| integer(row).map(membership)));
        }
        Ok(all)
    }
}

/// A relay with grants by hand may only be able to call the barrier functions. It cannot renew batches, but
/// must still run tasks and sweeps.
fn none_if_denied<T>(error: Error) -> Result<Vec<T>> {
    if error.kind() == ErrorKind::Denied { Ok(Vec::new()) } else { Err(error) }
}
