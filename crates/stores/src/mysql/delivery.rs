//! Runs the shared statements on deliveries, each call in one round trip.

use std::sync::Arc;

use async_trait::async_trait;
use sendoff_core::Result;

use super::fields::fields;
use super::pool::Pool;
use super::sql;
use crate::sql::delivery::{Database, Purpose, READING, Statement, WRITING};
use crate::sql::value::Fields;

#[derive(Debug)]
pub(super) struct Pools {
    pub(super) work: Arc<Pool>,
    pub(super) inspect: Arc<Pool>,
}

fn texts(statements: Vec<Statement>) -> Vec<String> {
    statements.into_iter().map(|statement| statement.text).collect()
}

#[async_trait]
impl Database for Pools {
    async fn read(&self, purpose: Purpose, queries: Vec<Statement>) -> Result<Vec<Vec<Fields>>> {
        let pool = if purpose == Purpose::Inspect { &self.inspect } else { &self.work };
        let sets = pool.get(READING).await?.each(texts(queries)).await?;
        Ok(sets.into_iter().map(|set| set.rows.into_iter().map(fields).collect()).collect())
    }

    async fn write(&self, _: Purpose, statements: Vec<Statement>) -> Result<Vec<u64>> {
        let statements = format!("{}; {}", sql::LOCK_DELIVERIES, texts(statements).join("; "));
        let sets = self.work.get(WRITING).await?.transaction(&statements).await?;
        Ok(sets.iter().skip(1).map(|set| set.affected).collect())
    }
}
