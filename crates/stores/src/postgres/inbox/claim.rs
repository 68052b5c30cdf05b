//! Inbox claims. Each operation is a single statement.

use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::inbox::{Claim, ClaimAdmin, ConsumerName, check_claim};
use tokio_postgres::types::ToSql;

use crate::postgres::sql;
use crate::postgres::store::PostgresStore;
use crate::sql::time::micros;

#[async_trait]
impl ClaimAdmin for PostgresStore {
    async fn claim(
        &self,
        consumer: &ConsumerName,
        id: &str,
        ttl: Duration,
    ) -> Result<Option<Claim>> {
        check_claim(id, ttl)?;
        let claim = Claim::draw(consumer, id);
        let params: [&(dyn ToSql + Sync); 4] =
            [&consumer.as_str(), &id, &claim.token().to_string(), &micros(ttl)];
        let had = self.changed("claiming", sql::INBOX_CLAIM, &params).await? == 1;
        Ok(had.then_some(claim))
    }

    async fn extend(&self, claim: &Claim, ttl: Duration) -> Result<bool> {
        check_claim(&claim.id, ttl)?;
        let params: [&(dyn ToSql + Sync); 4] =
            [&claim.consumer.as_str(), &claim.id, &claim.token().to_string(), &micros(ttl)];
        Ok(self.changed("extending a claim", sql::INBOX_CLAIM_EXTEND, &params).await? == 1)
    }

    async fn release(&self, claim: &Claim) -> Result<bool> {
        let params: [&(dyn ToSql + Sync); 3] =
            [&claim.consumer.as_str(), &claim.id, &claim.token().to_string()];
        Ok(self.changed("releasing a claim", sql::INBOX_CLAIM_RELEASE, &params).await? == 1)
    }

    async fn remember(&self, consumer: &ConsumerName, id: &str) -> Result<()> {
        check_claim(id, Duration::from_secs(1))?;
        let params: [&(dyn ToSql + Sync); 2] = [&consumer.as_str(), &id];
        self.changed("marking a message as handled", sql::INBOX_CLAIM_REMEMBER, &params)
            .await
            .map(drop)
    }

    async fn seen(&self, consumer: &ConsumerName, id: &str) -> Result<bool> {
        let params: [&(dyn ToSql + Sync); 2] = [&consumer.as_str(), &id];
        let rows = self
            .read("checking whether a message was handled", sql::INBOX_CLAIM_SEEN, &params)
            .await?;
        Ok(rows.first().is_some_and(|row| row.get(0)))
    }

    async fn forget(&self, consumer: &ConsumerName, id: &str) -> Result<()> {
        let params: [&(dyn ToSql + Sync); 2] = [&consumer.as_str(), &id];
        self.changed("clearing a message's handled mark", sql::INBOX_CLAIM_FORGET, &params)
            .await
            .map(drop)
    }

    async fn save_checkpoint(
        &self,
        consumer: &ConsumerName,
        id: &str,
        value: &str,
        ttl: Duration,
    ) -> Result<()> {
        let params: [&(dyn ToSql + Sync); 4] = [&consumer.as_str(), &id, &value, &micros(ttl)];
        self.changed("saving a checkpoint", sql::SAVE_CHECKPOINT, &params).await.map(drop)
    }

    async fn load_checkpoint(&self, consumer: &ConsumerName, id: &str) -> Result<Option<String>> {
        let params: [&(dyn ToSql + Sync); 2] = [&consumer.as_str(), &id];
        let rows = self.read("loading a checkpoint", sql::LOAD_CHECKPOINT, &params).await?;
        Ok(rows.first().map(|row| row.get(0)))
    }
}
