//! Barriers in the caller's transaction.
//!
//! A failed statement leaves a MySQL transaction open, so each change runs in a savepoint.

use sendoff_core::barrier::{
    AckBatch, AckedBatch, Answer, BarrierId, BarrierTransaction, Change, Changed, Created,
    Outcomes, Page, Plan, Status, plain,
};

use super::ledger::Ledger;
use crate::mysql::executor::{Executor, MySqlAsync};
use crate::mysql::sql::barrier as sql;

macro_rules! in_savepoint {
    ($transaction:ident, $change:path, $($argument:expr),*) => {{
        $transaction.command(sql::SAVEPOINT).await?;
        let result = $change(&mut Ledger::locking($transaction), $($argument),*).await;
        if result.is_ok() {
            $transaction.command(sql::RELEASE).await?;
        } else {
            // This fails only if the whole transaction is gone, as after a deadlock.
            let _ = $transaction.command(sql::ROLLBACK).await;
        }
        result
    }};
}

/// sqlx rolls a nested transaction back even if the caller drops the future.
#[cfg(feature = "sqlx-0_9-mysql")]
macro_rules! in_nested_transaction {
    ($transaction:ident, $change:path, $($argument:expr),*) => {{
        let mut nested = sqlx::Acquire::begin(&mut *$transaction).await?;
        let result = $change(&mut Ledger::locking(&mut nested), $($argument),*).await;
        if result.is_ok() {
            nested.commit().await?;
        } else {
            drop(nested);
            // Runs the queued rollback now. After a deadlock, it would fail the caller's next call.
            let _ = sqlx::Connection::ping(&mut **$transaction).await;
        }
        result
    }};
}

macro_rules! impl_barrier_transaction {
    ($driver:ty, $transaction:ty, $atomically:ident) => {
        impl BarrierTransaction<$driver> for $transaction {
            async fn create_barrier(
                &mut self,
                plan: &Plan,
            ) -> Result<Answer<Created>, Self::Error> {
                $atomically!(self, plain::create, plan)
            }

            async fn ack_members(
                &mut self,
                batch: &AckBatch,
            ) -> Result<Answer<AckedBatch>, Self::Error> {
                $atomically!(self, plain::ack, batch)
            }

            async fn change_barrier(
                &mut self,
                id: &BarrierId,
                change: &Change,
            ) -> Result<Answer<Changed>, Self::Error> {
                $atomically!(self, plain::change, id, change)
            }

            async fn barrier_status(
                &mut self,
                id: &BarrierId,
            ) -> Result<Option<Status>, Self::Error> {
                plain::status(&mut Ledger::reading(self), id).await
            }

            async fn barrier_outcomes(
                &mut self,
                page: &Page,
            ) -> Result<Option<Outcomes>, Self::Error> {
                Ledger::reading(self).outcomes(page).await
            }
        }
    };
}

impl_barrier_transaction!(MySqlAsync, mysql_async::Transaction<'_>, in_savepoint);
#[cfg(feature = "sqlx-0_9-mysql")]
impl_barrier_transaction!(
    crate::mysql::Sqlx09,
    sqlx::Transaction<'_, sqlx::MySql>,
    in_nested_transaction
);
