//! Commits a step: validates and writes in one transaction, in two round trips if nothing was read.
//!
//! Statements are pipelined, because a round trip takes longer than most of them. `COMMIT` is sent
//! only after all have succeeded.

use std::collections::BTreeMap;

use futures_util::future::{join, join3};
use sendoff_core::Result;
use sendoff_core::step::{
    Assumed, BarrierAnswer, BarrierSnapshot, Conflict, Handled, ItemWrite, Step, StepEnd,
};
use tokio_postgres::Client;
use tokio_postgres::types::{ToSql, Type};

use super::{Driver, item, items};
use crate::postgres::barrier::step as barrier;
use crate::postgres::pool::Pool;
use crate::postgres::schema_name::SchemaName;
use crate::postgres::statement::Prepared;
use crate::postgres::{insert, sql};
use crate::sql::time::micros;

pub(super) const OPERATION: &str = "committing a step";

pub(super) async fn commit(pool: &Pool, step: &Step) -> Result<StepEnd> {
    let mut checkout = pool.checkout(OPERATION).await?;
    let admit = match &step.handled {
        Some(handled) => Some((checkout.statement(sql::ADMIT).await?, handled)),
        None => None,
    };
    let put = match step.items.as_slice() {
        [] => None,
        _ => Some(checkout.statement(sql::ITEMS_PUT).await?),
    };
    let (client, schema) = (checkout.client(), checkout.schema());
    let commit = Commit { client, schema, step, admit, put };
    let done = async {
        let ended = commit.apply(&checkout.begin_sending()).await?;
        let end = if ended == StepEnd::Committed { sql::COMMIT } else { sql::ROLLBACK };
        client.batch_execute(end).await.map(|()| ended)
    };
    match done.await {
        Ok(ended) => {
            checkout.keep();
            Ok(ended)
        }
        Err(error) => Err(checkout.failed(error)),
    }
}

/// A step being written in the client's transaction. Each future sends its first statement when
/// first polled, so the statements run in the order in which the futures are joined.
struct Commit<'a> {
    client: &'a Client,
    schema: &'a SchemaName,
    step: &'a Step,
    admit: Option<(Prepared, &'a Handled)>,
    put: Option<Prepared>,
}

impl Commit<'_> {
    async fn apply(&self, begin: &str) -> Driver<StepEnd> {
        let (first, ended) = join(self.open(begin), self.work()).await;
        // A duplicate message takes precedence over any other result.
        if first? { ended } else { Ok(StepEnd::Repeated) }
    }

    /// Begins the transaction. Returns whether the inbox admitted the message.
    async fn open(&self, begin: &str) -> Driver<bool> {
        let (begun, admitted, locked) =
            join3(self.client.batch_execute(begin), self.admit(), self.lock_items()).await;
        begun?;
        let admitted = admitted?;
        locked?;
        Ok(admitted)
    }

    async fn admit(&self) -> Driver<bool> {
        let Some((admit, Handled { consumer, source, id })) = &self.admit else { return Ok(true) };
        Ok(admit.execute(self.client, &[consumer, source, id]).await? == 1)
    }

    async fn lock_items(&self) -> Driver<()> {
        let reads_items = |assumed: &Assumed| !matches!(assumed, Assumed::Barrier { .. });
        if !self.step.items.is_empty() || self.step.assumed.iter().any(reads_items) {
            let lock = sql::item_lock(self.schema);
            self.client.query_typed(&lock, &[(&self.step.tenant, Type::TEXT)]).await?;
        }
        Ok(())
    }

    /// Validates the handler's reads, then applies its writes. Barriers go first, because an
    /// unexpected barrier result ends the step. Empty parts cost no round trip.
    async fn work(&self) -> Driver<StepEnd> {
        let Self { client, schema, step, .. } = self;
        for assumed in &step.assumed {
            if let Some(detail) = find_change(client, schema, &step.tenant, assumed).await? {
                return Ok(conflict(detail, Vec::new()));
            }
        }
        let mut answers = Vec::with_capacity(step.acts.len());
        for operation in &step.acts {
            let answer = barrier::apply(client, schema, operation).await?;
            let differs = answer.differs(operation);
            answers.push(answer);
            if differs {
                return Ok(conflict(format!("the barrier {}", operation.id()), answers));
            }
        }
        let sent = insert::insert_all(client, insert::Destination::Outbox(schema), &step.messages);
        let (written, sent) = join(self.write(), sent).await;
        written?;
        sent?;
        Ok(StepEnd::Committed)
    }

    /// Writes items. The last write to a key wins.
    async fn write(&self) -> Driver<()> {
        let Some(put) = &self.put else { return Ok(()) };
        let writes: BTreeMap<&[u8], &ItemWrite> =
            self.step.items.iter().map(|write| (write.key(), write)).collect();
        let (mut keys, mut values, mut versions, mut ttls) = (vec![], vec![], vec![], vec![]);
        let mut gone: Vec<&[u8]> = Vec::new();
        for (key, write) in writes {
            match write {
                ItemWrite::Put { item, lives: ttl } => {
                    keys.push(key);
                    values.push(item.value.as_str());
                    versions.push(item.version.as_str());
                    ttls.push(ttl.map(micros));
                }
                ItemWrite::Delete { .. } => gone.push(key),
            }
        }
        let tenant = &self.step.tenant;
        let puts = async {
            if keys.is_empty() {
                return Ok(0);
            }
            let params: [&(dyn ToSql + Sync); 5] = [tenant, &keys, &values, &versions, &ttls];
            put.execute(self.client, &params).await
        };
        let deletes = async {
            if gone.is_empty() {
                return Ok(0);
            }
            let delete = self.schema.sql(sql::ITEMS_DELETE);
            let params: [(&(dyn ToSql + Sync), Type); 2] =
                [(tenant, Type::TEXT), (&gone, Type::BYTEA_ARRAY)];
            self.client.execute_typed(&delete, &params).await
        };
        let (put, deleted) = join(puts, deletes).await;
        put?;
        deleted.map(drop)
    }
}

fn conflict(detail: impl Into<String>, answers: Vec<BarrierAnswer>) -> StepEnd {
    StepEnd::Conflict(Conflict { detail: detail.into(), answers })
}

/// Describes what has changed since the handler read it, if anything.
async fn find_change(
    client: &Client,
    schema: &SchemaName,
    tenant: &str,
    assumed: &Assumed,
) -> Driver<Option<String>> {
    Ok(match assumed {
        Assumed::Item { key, version } => {
            let found = item(client, schema, tenant, key).await?.map(|item| item.version);
            (found != *version).then(|| format!("the item {}", key.escape_ascii()))
        }
        Assumed::Items { query, found } => {
            let now = items(client, schema, tenant, query).await?;
            let now: Vec<_> = now.into_iter().map(|item| (item.key, item.version)).collect();
            (now != *found)
                .then(|| format!("the items that begin with {}", query.prefix.escape_ascii()))
        }
        Assumed::Barrier { id, standing: expected } => {
            let status = barrier::status(client, schema, id).await?;
            let found = status.as_ref().map(BarrierSnapshot::of);
            (found != *expected).then(|| format!("the barrier {id}"))
        }
    })
}
