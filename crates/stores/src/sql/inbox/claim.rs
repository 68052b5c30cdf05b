//! Claims. A claim without `expires_at` marks work as done.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::inbox::{Claim, ConsumerName, check_claim};

use super::admin::micros;
use super::{InboxSql, InboxTables, Statement};
use crate::sql::value::Value;

const HELD: &str = "consumer = ? AND id = ? AND token = ? AND expires_at IS NOT NULL";
const DONE: &str = "consumer = ? AND id = ? AND expires_at IS NULL";

fn key(consumer: &ConsumerName, id: &str) -> [Value; 2] {
    [Value::text(consumer.as_str()), Value::text(id)]
}

fn token(claim: &Claim) -> Value {
    Value::Text(claim.token().to_string())
}

pub(crate) async fn claim<T: InboxTables>(
    tables: &T,
    claim: Claim,
    ttl: Duration,
) -> Result<Option<Claim>> {
    check_claim(&claim.id, ttl)?;
    let InboxSql { now, insert_ignore, .. } = T::SQL;
    let [consumer, id] = key(&claim.consumer, &claim.id);
    let values = [token(&claim), micros(ttl), consumer, id];
    // A claim also ends if the clock is set back by more than its duration.
    let steal = format!(
        "UPDATE sendoff_inbox_claim SET token = ?, at = {now}, expires_at = {now} + ?
          WHERE consumer = ? AND id = ? AND (expires_at <= {now} OR at - (expires_at - at) > {now})"
    );
    let insert = format!(
        "{insert_ignore} INTO sendoff_inbox_claim (token, at, expires_at, consumer, id)
         VALUES (?, {now}, {now} + ?, ?, ?)"
    );
    let writes = vec![Statement::new(steal, values.clone()), Statement::new(insert, values)];
    Ok((tables.write_inbox("claiming", writes).await? > 0).then_some(claim))
}

pub(crate) async fn extend<T: InboxTables>(
    tables: &T,
    claim: &Claim,
    ttl: Duration,
) -> Result<bool> {
    check_claim(&claim.id, ttl)?;
    let now = T::SQL.now;
    let sql =
        format!("UPDATE sendoff_inbox_claim SET at = {now}, expires_at = {now} + ? WHERE {HELD}");
    let [consumer, id] = key(&claim.consumer, &claim.id);
    let extend = Statement::new(sql, [micros(ttl), consumer, id, token(claim)]);
    Ok(tables.write_inbox("extending a claim", vec![extend]).await? == 1)
}

pub(crate) async fn release(tables: &impl InboxTables, claim: &Claim) -> Result<bool> {
    let sql = format!("DELETE FROM sendoff_inbox_claim WHERE {HELD}");
    let [consumer, id] = key(&claim.consumer, &claim.id);
    let release = Statement::new(sql, [consumer, id, token(claim)]);
    Ok(tables.write_inbox("releasing a claim", vec![release]).await? == 1)
}

pub(crate) async fn remember<T: InboxTables>(
    tables: &T,
    consumer: &ConsumerName,
    id: &str,
) -> Result<()> {
    check_claim(id, Duration::from_secs(1))?;
    let now = T::SQL.now;
    let sql = format!(
        "REPLACE INTO sendoff_inbox_claim (consumer, id, token, at) VALUES (?, ?, '', {now})"
    );
    let remember = Statement::new(sql, key(consumer, id));
    tables.write_inbox("marking a message as handled", vec![remember]).await.map(drop)
}

pub(crate) async fn seen(
    tables: &impl InboxTables,
    consumer: &ConsumerName,
    id: &str,
) -> Result<bool> {
    let sql = format!("SELECT 1 FROM sendoff_inbox_claim WHERE {DONE}");
    let query = Statement::new(sql, key(consumer, id));
    Ok(!tables.read_inbox("checking whether a message was handled", query).await?.is_empty())
}

pub(crate) async fn forget(
    tables: &impl InboxTables,
    consumer: &ConsumerName,
    id: &str,
) -> Result<()> {
    let sql = format!("DELETE FROM sendoff_inbox_claim WHERE {DONE}");
    let forget = Statement::new(sql, key(consumer, id));
    tables.write_inbox("clearing a message's handled mark", vec![forget]).await.map(drop)
}

pub(crate) async fn save_checkpoint<T: InboxTables>(
    tables: &T,
    consumer: &ConsumerName,
    id: &str,
    value: &str,
    ttl: Duration,
) -> Result<()> {
    let now = T::SQL.now;
    let sql = format!(
        "REPLACE INTO sendoff_inbox_claim (consumer, id, token, at, expires_at)
         VALUES (?, ?, ?, {now}, {now} + ?)"
    );

    let [consumer, id] = key(consumer, id);
    let save = Statement::new(sql, [consumer, id, Value::text(value), micros(ttl)]);
    tables.write_inbox("saving a checkpoint", vec![save]).await.map(drop)
}

pub(crate) async fn load_checkpoint<T: InboxTables>(
    tables: &T,
    consumer: &ConsumerName,
    id: &str,
) -> Result<Option<String>> {
    let now = T::SQL.now;
    let sql = format!(
        "SELECT token FROM sendoff_inbox_claim WHERE consumer = ? AND id = ? AND expires_at > {now}"
    );

    let query = Statement::new(sql, key(consumer, id));
    let row = tables.read_inbox("loading a checkpoint", query).await?.pop();
    row.map(|mut row| row.text()).transpose()
}

/// Implements `ClaimAdmin` for a store that implements [`InboxTables`].
macro_rules! impl_claim_admin {
    ($store:ty) => {
        const _: () = {
            use std::time::Duration;

            use sendoff_core::Result;
            use sendoff_core::inbox::{Claim, ClaimAdmin, ConsumerName};
            use $crate::sql::inbox::claim;

            #[async_trait::async_trait]
            impl ClaimAdmin for $store {
                async fn claim(
                    &self,
                    consumer: &ConsumerName,
                    id: &str,
                    ttl: Duration,
                ) -> Result<Option<Claim>> {
                    claim::claim(self, Claim::draw(consumer, id), ttl).await
                }

                async fn extend(&self, claim: &Claim, ttl: Duration) -> Result<bool> {
                    claim::extend(self, claim, ttl).await
                }

                async fn release(&self, claim: &Claim) -> Result<bool> {
                    claim::release(self, claim).await
                }

                async fn remember(&self, consumer: &ConsumerName, id: &str) -> Result<()> {
                    claim::remember(self, consumer, id).await
                }

                async fn seen(&self, consumer: &ConsumerName, id: &str) -> Result<bool> {
                    claim::seen(self, consumer, id).await
                }

                async fn forget(&self, consumer: &ConsumerName, id: &str) -> Result<()> {
                    claim::forget(self, consumer, id).await
                }

                async fn save_checkpoint(
                    &self,
                    consumer: &ConsumerName,
                    id: &str,
                    value: &str,
                    ttl: Duration,
                ) -> Result<()> {
                    claim::save_checkpoint(self, consumer, id, value, ttl).await
                }

                async fn load_checkpoint(
                    &self,
                    consumer: &ConsumerName,
                    id: &str,
                ) -> Result<Option<String>> {
                    claim::load_checkpoint(self, consumer, id).await
                }
            }
        };
    };
}
pub(crate) use impl_claim_admin;
