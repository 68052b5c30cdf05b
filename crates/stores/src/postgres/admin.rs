//! The outbox admin API: inspects, requeues and discards messages.

use async_trait::async_trait;
use sendoff_core::store::{
    ActionResult, Activity, Holder, LiveRelay, MessageAction, MessageCounts, MessageDetails,
    MessageFilter, MessagePage, MessageRef, MessageStatus, OutboxAdmin, Place, QuarantineGroup,
    QuarantinedMessage, RepairResult, Schema, Stats, Which,
};
use sendoff_core::{Message, Result};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::insert::{Destination, insert_all, insert_one};
use super::pool::Checkout;
use super::statement::{Prepared, Whole};
use super::store::PostgresStore;
use super::wire::{fields, time};
use super::{schema, sql};
use crate::sql::{admin as decode, browse};

#[async_trait]
impl OutboxAdmin for PostgresStore {
    async fn migrate(&self) -> Result<Schema> {
        schema::migrate(&self.admin, self.connector.address()).await
    }

    async fn schema(&self) -> Result<Schema> {
        let read = schema::schema(&self.admin);
        self.admin.bounded("reading the schema version", read).await
    }

    async fn send_all(&self, messages: &[Message]) -> Result<()> {
        const OPERATION: &str = "sending messages";
        let sent = async {
            let mut checkout = self.admin.checkout(OPERATION).await?;
            let notify = sql::notify(checkout.schema());
            match messages {
                [message] => send_one(&mut checkout, message).await?,
                _ => send_all(&mut checkout, messages)
                    .await
                    .map_err(|error| checkout.failed(error))?,
            }
            self.connector.warn_of_weak_commits();
            // Notify after the commit, as the waker does. A lost wake-up does not fail the send.
            if !self.connector.options().listen {
                checkout.keep();
            } else if let Err(error) = checkout.client().batch_execute(&notify).await {
                tracing::debug!(%error, "failed to send a wake-up; relying on polling");
            } else {
                checkout.keep();
            }
            Ok(())
        };
        self.admin.bounded(OPERATION, sent).await
    }

    async fn stats(&self) -> Result<Stats> {
        let rows = self.read("counting messages", sql::STATS, &[]).await?;
        Ok(rows.first().map(stats).unwrap_or_default())
    }

    async fn stats_up_to(&self, count_max: u32) -> Result<Stats> {
        let read = |limit| async move {
            let limit = i64::from(limit);
            let rows =
                self.read_by_index("counting messages", sql::STATS_CAPPED, &[&limit]).await?;
            Ok(rows.first().map(stats).unwrap_or_default())
        };
        browse::stats_up_to(self, count_max, read).await
    }

    async fn find(&self, id: &str, source: Option<&str>) -> Result<Vec<MessageStatus>> {
        let rows = self.read_by_index("finding a message", sql::FIND, &[&id, &source]).await?;
        Ok(rows.iter().map(message_status).collect())
    }

    async fn quarantined(&self, after_seq: i64, rows_max: u32) -> Result<Vec<QuarantinedMessage>> {
        let params: [&(dyn ToSql + Sync); 2] = [&after_seq, &i64::from(rows_max)];
        let rows = self.read_by_index("reading the quarantine", sql::QUARANTINED, &params).await?;
        rows.iter().map(fields).map(decode::quarantined).collect()
    }

    async fn browse(&self, filter: &MessageFilter) -> Result<MessagePage> {
        browse::page(self, filter).await
    }

    async fn count_messages(&self, filter: &MessageFilter) -> Result<MessageCounts> {
        browse::counts(self, filter).await
    }

    async fn details(&self, seq: i64) -> Result<Option<MessageDetails>> {
        browse::details(self, seq).await
    }

    async fn quarantine_groups(&self, count_max: u32) -> Result<Vec<QuarantineGroup>> {
        let limit = i64::from(count_max);
        let rows = self
            .read_by_index("counting the quarantine", sql::QUARANTINE_GROUPS, &[&limit])
            .await?;
        rows.iter().map(fields).map(decode::quarantine_group).collect()
    }

    async fn activity(&self) -> Result<Activity> {
        let rows = self.read("listing relays", sql::ACTIVITY, &[]).await?;
        let relays = rows.iter().filter_map(|row| {
            let mut relay = LiveRelay::new(row.get::<_, Option<String>>(1)?, count(row, 2));
            relay.started_at = time(row, 3);
            (relay.version, relay.target) = (row.get(4), row.get(5));
            Some(relay)
        });
        Ok(Activity::new(rows.first().map_or(0, |row| count(row, 0)), relays.collect()))
    }

    async fn holders(&self, rows_max: u32) -> Result<Vec<Holder>> {
        let rows =
            self.read("listing blocking messages", sql::HOLDERS, &[&i64::from(rows_max)]).await?;
        decode::holders(self, rows.iter().map(fields).collect()).await
    }

    async fn try_act(
        &self,
        action: MessageAction,
        messages: &[MessageRef],
    ) -> Result<ActionResult> {
        Box::pin(super::action::try_act(&self.admin, action, messages)).await
    }

    async fn requeue(&self, which: &Which) -> Result<RepairResult> {
        let (id, source, reason) = chosen(which);
        let messages = self.run_requeue(sql::REQUEUE, &[&id, &source, &reason]).await?;
        Ok(RepairResult { messages, released: 0 })
    }

    async fn requeue_listed(&self, messages: &[MessageRef]) -> Result<()> {
        let seqs = Vec::from_iter(messages.iter().map(|message| message.seq));
        self.run_requeue(sql::REQUEUE_LISTED, &[&seqs]).await.map(drop)
    }

    async fn discard(&self, which: &Which) -> Result<RepairResult> {
        const OPERATION: &str = "discarding messages";
        let discarded = async {
            let mut checkout = self.admin.checkout(OPERATION).await?;
            let repaired = match discard(&mut checkout, which).await {
                Ok(repaired) => repaired,
                Err(error) => return Err(checkout.failed(error)),
            };
            checkout.keep();
            Ok(repaired)
        };
        self.admin.bounded(OPERATION, discarded).await
    }
}

impl PostgresStore {
    /// Returns the number of requeued messages.
    async fn run_requeue(&self, text: &'static str, params: &[&(dyn ToSql + Sync)]) -> Result<u64> {
        const OPERATION: &str = "requeueing messages";

        let requeued = async {
            let checkout = self.admin.checkout(OPERATION).await?;
            let statement = Prepared::Whole(Whole::new(checkout.schema().sql(text)));
            let requeued = checkout.autocommit(statement.execute(checkout.client(), params)).await;
            let messages = requeued.map_err(|error| checkout.failed(error))?;
            checkout.keep();
            Ok(messages)
        };
        self.admin.bounded(OPERATION, requeued).await
    }

    pub(super) async fn read(
        &self,
        operation: &'static str,
        statement: &'static str,
        params: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>> {
        self.admin.read(operation, statement, params).await
    }

    /// Reads with a plan that does not depend on the table's statistics.
    pub(super) async fn read_by_index(
        &self,
        operation: &'static str,
        statement: &'static str,
        params: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>> {
        let read = async {
            let mut checkout = self.admin.checkout(operation).await?;
            checkout.command(&format!("{}; {}", checkout.begin(), sql::BY_INDEX)).await?;
            let rows = checkout.query_in_transaction(statement, params).await?;
            checkout.command(sql::COMMIT).await?;
            checkout.keep();
            Ok(rows)
        };
        self.admin.bounded(operation, read).await
    }
}

/// One round trip, because a worker's handlers wait for it.
async fn send_one(checkout: &mut Checkout<'_>, message: &Message) -> Result<()> {
    let prepared = match checkout.statement(sql::INSERT_SQL).await? {
        Prepared::Named(statement) => Some(statement),
        Prepared::Whole(_) => None,
    };
    let to = Destination::Outbox(checkout.schema());
    let insert = insert_one(checkout.client(), to, prepared.as_ref(), message);
    checkout.autocommit(insert).await.map_err(|error| checkout.failed(error))
}

async fn send_all(
    checkout: &mut Checkout<'_>,
    messages: &[Message],
) -> std::result::Result<(), tokio_postgres::Error> {
    let schema = checkout.schema().clone();
    let transaction = checkout.transaction().await?;
    insert_all(transaction.client(), Destination::Outbox(&schema), messages).await?;
    transaction.commit().await
}

async fn discard(
    checkout: &mut Checkout<'_>,
    which: &Which,
) -> std::result::Result<RepairResult, tokio_postgres::Error> {
    let (id, source, reason) = chosen(which);
    let [discard, count_stuck, promote] = [sql::DISCARD, sql::COUNT_STUCK, sql::PROMOTE]
        .map(|template| Whole::new(checkout.schema().sql(template)));
    let transaction = checkout.transaction().await?;
    let client = transaction.client();
    let rows = discard.query(client, &[&id, &source, &reason]).await?;
    let mut lanes: Vec<i16> = Vec::new();
    let mut keys: Vec<&str> = Vec::new();
    for row in &rows {
        if let Some(key) = row.get(1) {
            lanes.push(row.get(0));
            keys.push(key);
        }
    }
    let stuck = count_stuck.query(client, &[&lanes, &keys]).await?;
    let released: i64 = stuck.first().map_or(0, |row| row.get(0));
    promote.query(client, &[&lanes, &keys]).await?;
    transaction.commit().await?;
    Ok(RepairResult {
        messages: u64::try_from(rows.len()).unwrap_or(u64::MAX),
        released: u64::try_from(released).unwrap_or(0),
    })
}

fn chosen(which: &Which) -> (Option<&str>, Option<&str>, Option<&'static str>) {
    match which {
        Which::Id { id, source } => (Some(id), source.as_deref(), None),
        Which::Reason(reason) => (None, None, Some(reason.as_str())),
        Which::All => (None, None, None),
    }
}

pub(super) fn count(row: &Row, column: usize) -> u64 {
    u64::try_from(row.get::<_, i64>(column)).unwrap_or(0)
}

pub(super) fn stats(row: &Row) -> Stats {
    Stats {
        pending: count(row, 0),
        due: count(row, 1),
        retrying: count(row, 2),
        postponed: count(row, 3),
        held: count(row, 4),
        paused: count(row, 5),
        quarantined: count(row, 6),
        oldest_due_ms: row.get::<_, Option<i64>>(7).map(|age| u64::try_from(age).unwrap_or(0)),
        published: count(row, 8),
        lanes: count(row, 9),
        lanes_leased: count(row, 10),
        relays: count(row, 11),
    }
}

pub(super) fn message_status(row: &Row) -> MessageStatus {
    let place = row.get::<_, &str>(14).parse().unwrap_or(Place::Gone);
    MessageStatus {
        id: row.get(0),
        source: row.get(1),
        place,
        topic: row.get::<_, Option<String>>(4).unwrap_or_default(),
        key: row.get(5),
        seq: row.get(3),
        lane: row.get::<_, Option<i16>>(6).and_then(|lane| u16::try_from(lane).ok()),
        body_bytes: row.get::<_, Option<i64>>(7).and_then(|bytes| u64::try_from(bytes).ok()),
        sent_at: time(row, 8).or_else(|| time(row, 2)),
        due_at: time(row, 9),
        retry_at: time(row, 10),
        attempts: row
            .get::<_, Option<i32>>(11)
            .and_then(|attempts| u32::try_from(attempts).ok())
            .unwrap_or(0),
        last_error: row.get(12),
        owner: row.get(13),
        held_behind: row.get(15),
    }
}
