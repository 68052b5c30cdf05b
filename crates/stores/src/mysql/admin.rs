//! The admin API of the outbox.

use async_trait::async_trait;
use sendoff_core::store::{
    ActionResult, Activity, Holder, LiveRelay, MessageAction, MessageCounts, MessageDetails,
    MessageFilter, MessagePage, MessageRef, MessageStatus, OutboxAdmin, QuarantineGroup,
    QuarantinedMessage, RepairResult, Schema, Stats, Which,
};
use sendoff_core::{ErrorKind, Message, Result};

use super::connection::{last, retry_conflicts};
use super::executor::Row;
use super::quarantine::{self, Action};
use super::store::MySqlStore;
use super::{backlog, browse, schema, send, sql, trigger};
use crate::sql::browse as listing;

#[async_trait]
impl OutboxAdmin for MySqlStore {
    async fn migrate(&self) -> Result<Schema> {
        schema::migrate(self).await
    }

    async fn schema(&self) -> Result<Schema> {
        schema::read(&mut self.admin.get("reading the schema").await?).await
    }

    async fn send_all(&self, messages: &[Message]) -> Result<()> {
        let send = || async {
            let mut connection = self.admin.get("sending messages").await?;
            connection.begin().await?;
            send::append(&mut connection, messages).await?;
            connection.commit().await
        };
        retry_conflicts(send).await.map_err(|error| match error.kind() {
            ErrorKind::Duplicate => error.detail("this id and source were sent before"),
            _ => error,
        })
    }

    async fn stats(&self) -> Result<Stats> {
        backlog::stats(&mut self.admin.get("counting messages").await?, u32::MAX).await
    }

    async fn stats_up_to(&self, count_max: u32) -> Result<Stats> {
        let read = |limit| async move {
            backlog::stats(&mut self.admin.get("counting messages").await?, limit).await
        };
        listing::stats_up_to(self, count_max, read).await
    }

    async fn find(&self, id: &str, source: Option<&str>) -> Result<Vec<MessageStatus>> {
        let mut connection = self.admin.get("finding a message").await?;
        let keys = trigger::keys(&mut connection).await?;
        Ok(connection
            .rows(sql::admin::find(keys, id, source))
            .await?
            .iter()
            .map(browse::status)
            .collect())
    }

    async fn quarantined(&self, after_seq: i64, rows_max: u32) -> Result<Vec<QuarantinedMessage>> {
        let mut connection = self.admin.get("reading the quarantine").await?;
        browse::quarantined(&mut connection, after_seq, rows_max, u32::MAX).await
    }

    async fn holders(&self, rows_max: u32) -> Result<Vec<Holder>> {
        let mut connection = self.admin.get("listing blocking messages").await?;
        browse::holders(&mut connection, rows_max, u32::MAX).await
    }

    async fn try_act(
        &self,
        action: MessageAction,
        messages: &[MessageRef],
    ) -> Result<ActionResult> {
        retry_conflicts(|| super::action::try_act(self, action, messages)).await
    }

    async fn requeue(&self, which: &Which) -> Result<RepairResult> {
        quarantine::apply(self, which, Action::Requeue).await
    }

    async fn requeue_listed(&self, messages: &[MessageRef]) -> Result<()> {
        quarantine::requeue_listed(self, messages).await
    }

    async fn discard(&self, which: &Which) -> Result<RepairResult> {
        quarantine::apply(self, which, Action::Discard).await
    }

    async fn browse(&self, filter: &MessageFilter) -> Result<MessagePage> {
        listing::page(self, filter).await
    }

    async fn count_messages(&self, filter: &MessageFilter) -> Result<MessageCounts> {
        listing::counts(self, filter).await
    }

    async fn details(&self, seq: i64) -> Result<Option<MessageDetails>> {
        listing::details(self, seq).await
    }

    async fn quarantine_groups(&self, count_max: u32) -> Result<Vec<QuarantineGroup>> {
        let mut connection = self.admin.get("counting the quarantine").await?;
        let rows = connection.rows(sql::admin::quarantine_groups(count_max)).await?;
        let group = |row: &Row| {
            QuarantineGroup::new(row.text(0), row.number(1), row.number(2), row.integer(3))
        };
        Ok(rows.iter().map(group).collect())
    }

    async fn activity(&self) -> Result<Activity> {
        let mut connection = self.admin.get("listing relays").await?;
        let queries = vec![sql::health::PUBLISHED.to_owned(), sql::admin::relays()];
        let [published, relays] = last(connection.each(queries).await?);
        let relay = |row: &Row| {
            let mut relay = LiveRelay::new(row.text(0), row.number(1));
            relay.started_at = row.maybe_time(2);
            (relay.version, relay.target) = (row.maybe_text(3), row.maybe_text(4));
            relay
        };
        Ok(Activity::new(published.row().number(0), relays.rows.iter().map(relay).collect()))
    }
}
