//! The barrier suite on SQLite, in both rusqlite and sqlx transactions.

#![cfg(feature = "sqlx-0_9-sqlite")]
#![expect(clippy::unwrap_used, reason = "an error that a test does not expect is its failure")]

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_conformance::barrier::{End, OpenTransaction, Store, Subject, WrittenKeys};
use sendoff_core::barrier::{
    AckBatch, AckedBatch, Answer, BarrierId, BarrierResult, Barriers, Change, Changed,
    Continuation, Created, Failed, Outcomes, Page, Plan, Status,
};
use sendoff_core::{Error, Message, Result};
use sendoff_stores::sqlite::{SqliteOptions, SqliteStore};
use tempfile::TempDir;

use crate::on_thread::{OnThread, connect, mapped};

/// A database file in a temporary folder.
struct File {
    _folder: TempDir,
    path: PathBuf,
}

/// Simulates elapsed time by moving stored timestamps back.
const AGE: &str = "
    UPDATE sendoff_barrier SET created_at = created_at - @by, deadline_at = deadline_at - @by,
        completed_at = completed_at - @by, expires_at = expires_at - @by;
    UPDATE sendoff_barrier_member SET resolved_at = resolved_at - @by;
    UPDATE sendoff_barrier_group SET last_ack_at = last_ack_at - @by;
    UPDATE sendoff_barrier_evidence SET at = at - @by;
    UPDATE sendoff_outbox SET due_at = due_at - @by WHERE due_at IS NOT NULL;";

impl File {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("shop.db");
        Self { _folder: folder, path }
    }

    fn open(&self) -> Result<Arc<dyn Store>> {
        let options = SqliteOptions { create: true, ..SqliteOptions::default() };
        let store = SqliteStore::open(&self.path, options)?;
        Ok(Arc::new(store.with_key_source(Arc::new(WrittenKeys))))
    }

    fn age(&self, by: Duration) -> Result<()> {
        let sql = AGE.replace("@by", &by.as_micros().to_string());
        connect(&self.path)?.execute_batch(&sql).map_err(mapped)
    }

    fn lost(&self, acks: &[(&str, bool)]) -> Result<String> {
        let connection = connect(&self.path)?;
        let made = "DROP TABLE IF EXISTS lost; CREATE TABLE lost (member TEXT, ok INTEGER)";
        connection.execute_batch(made).map_err(mapped)?;
        for ack in acks {
            connection.execute("INSERT INTO lost VALUES (?1, ?2)", *ack).map_err(mapped)?;
        }
        Ok("SELECT member, ok FROM lost".to_owned())
    }
}

fn into_error<E>(failed: Failed<E>, mapped: impl Fn(E) -> Error) -> Error {
    match failed {
        Failed::Driver(error) => mapped(error),
        Failed::Refused(refusal) => Error::invalid("hydrating", refusal.to_string()),
    }
}

macro_rules! subject {
    ($name:ident, $begin:expr) => {
        struct $name(File);

        #[async_trait]
        impl Subject for $name {
            async fn empty() -> Result<Self> {
                Ok(Self(File::new()))
            }

            async fn open(&self) -> Result<Arc<dyn Store>> {
                self.0.open()
            }

            async fn begin(&self) -> Result<Box<dyn OpenTransaction>> {
                Ok(Box::new($begin(&self.0.path).await?))
            }

            async fn age(&self, by: Duration) -> Result<()> {
                self.0.age(by)
            }

            async fn lost(&self, acks: &[(&str, bool)]) -> Result<Option<String>> {
                self.0.lost(acks).map(Some)
            }
        }
    };
}

mod in_rusqlite {
    use sendoff_core::barrier::BlockingBarrierTransaction;
    use sendoff_core::outbox::BlockingTransaction;

    use super::*;

    async fn begin(path: &Path) -> Result<OnThread> {
        OnThread::begin(path)
    }

    #[async_trait]
    impl OpenTransaction for OnThread {
        async fn create(&mut self, plan: &Plan) -> Result<Answer<Created>> {
            let plan = plan.clone();
            self.step(move |transaction| transaction.create_barrier(&plan)).await
        }

        async fn ack(&mut self, batch: &AckBatch) -> Result<Answer<AckedBatch>> {
            let batch = batch.clone();
            self.step(move |transaction| transaction.ack_members(&batch)).await
        }

        async fn change(&mut self, id: &BarrierId, change: &Change) -> Result<Answer<Changed>> {
            let (id, change) = (id.clone(), change.clone());
            self.step(move |transaction| transaction.change_barrier(&id, &change)).await
        }

        async fn status(&mut self, id: &BarrierId) -> Result<Option<Status>> {
            let id = id.clone();
            self.step(move |transaction| transaction.barrier_status(&id)).await
        }

        async fn hydrate(&mut self, continuation: &Continuation) -> Result<Option<BarrierResult>> {
            let continuation = continuation.clone();
            let hydrated = self.step(move |transaction| {
                let barriers = Barriers::of_tenant(continuation.tenant.as_str());
                Ok(barriers.hydrate_blocking(transaction, &continuation))
            });
            hydrated.await?.map_err(|failed| into_error(failed, mapped))
        }

        async fn outcomes(&mut self, page: &Page) -> Result<Option<Outcomes>> {
            let page = page.clone();
            self.step(move |transaction| transaction.barrier_outcomes(&page)).await
        }

        async fn send(&mut self, message: &Message) -> Result<()> {
            let message = message.clone();
            self.step(move |transaction| transaction.append(&[message])).await
        }

        async fn savepoint(&mut self, name: &str) -> Result<()> {
            self.run(format!("SAVEPOINT {name}")).await
        }

        async fn rollback_to(&mut self, name: &str) -> Result<()> {
            self.run(format!("ROLLBACK TO {name}")).await
        }

        async fn end(self: Box<Self>, end: End) -> Result<()> {
            match end {
                End::Commit => self.commit().await,
                End::Rollback => self.rollback().await,
            }
        }
    }

    subject!(Rusqlite, begin);
    sendoff_conformance::barrier_suite!(Rusqlite);

    pub(super) const CASES: &[&str] = LISTED;
}

mod in_sqlx {
    use sendoff_core::ErrorKind;
    use sendoff_core::barrier::BarrierTransaction;
    use sendoff_core::outbox::Transaction;
    use sqlx::sqlite::{SqliteConnectOptions, SqlitePoolOptions};
    use sqlx::{Sqlite, SqlitePool};

    use super::*;

    struct Open {
        transaction: sqlx::Transaction<'static, Sqlite>,
        _pool: SqlitePool,
    }

    fn mapped(error: sqlx::Error) -> Error {
        Error::new(ErrorKind::Unexpected, "using the database as a service does").caused_by(error)
    }

    async fn begin(path: &Path) -> Result<Open> {
        let options = SqliteConnectOptions::new().filename(path);
        let options = options.busy_timeout(Duration::from_secs(10));
        let pool = SqlitePoolOptions::new().max_connections(1).connect_with(options);
        let pool = pool.await.map_err(mapped)?;
        Ok(Open { transaction: pool.begin().await.map_err(mapped)?, _pool: pool })
    }

    #[async_trait]
    impl OpenTransaction for Open {
        async fn create(&mut self, plan: &Plan) -> Result<Answer<Created>> {
            self.transaction.create_barrier(plan).await.map_err(mapped)
        }

        async fn ack(&mut self, batch: &AckBatch) -> Result<Answer<AckedBatch>> {
            self.transaction.ack_members(batch).await.map_err(mapped)
        }

        async fn change(&mut self, id: &BarrierId, change: &Change) -> Result<Answer<Changed>> {
            self.transaction.change_barrier(id, change).await.map_err(mapped)
        }

        async fn status(&mut self, id: &BarrierId) -> Result<Option<Status>> {
            self.transaction.barrier_status(id).await.map_err(mapped)
        }

        async fn hydrate(&mut self, continuation: &Continuation) -> Result<Option<BarrierResult>> {
            let barriers = Barriers::of_tenant(continuation.tenant.as_str());
            let hydrated = barriers.hydrate(&mut self.transaction, continuation).await;
            hydrated.map_err(|failed| into_error(failed, mapped))
        }

        async fn outcomes(&mut self, page: &Page) -> Result<Option<Outcomes>> {
            self.transaction.barrier_outcomes(page).await.map_err(mapped)
        }

        async fn send(&mut self, message: &Message) -> Result<()> {
            self.transaction.append(std::slice::from_ref(message)).await.map_err(mapped)
        }

        async fn savepoint(&mut self, name: &str) -> Result<()> {
            let sql = sqlx::AssertSqlSafe(format!("SAVEPOINT {name}"));
            sqlx::query(sql).execute(&mut *self.transaction).await.map(drop).map_err(mapped)
        }

        async fn rollback_to(&mut self, name: &str) -> Result<()> {
            let sql = sqlx::AssertSqlSafe(format!("ROLLBACK TO {name}"));
            sqlx::query(sql).execute(&mut *self.transaction).await.map(drop).map_err(mapped)
        }

        async fn end(self: Box<Self>, end: End) -> Result<()> {
            let ended = match end {
                End::Commit => Transaction::commit(self.transaction).await,
                End::Rollback => self.transaction.rollback().await,
            };
            ended.map_err(mapped)
        }
    }

    subject!(Sqlx, begin);

    /// The cases that open a transaction. The others never reach the caller's driver.
    mod cases {
        use sendoff_conformance::barrier::{change, policy, read, transaction};

        use super::Sqlx;

        sendoff_conformance::held! { Sqlx
            transaction {
                one_commit_has_it_all
                what_rolled_back_was_not_acknowledged
                a_creation_that_rolled_back_never_was
                a_savepoint_takes_its_acknowledgements_back
                a_barrier_can_begin_and_end_in_one_transaction
                one_transaction_can_complete_several_barriers
                a_refusal_leaves_the_transaction_usable
                a_transaction_reads_what_it_wrote
            }
            policy { the_first_failure_of_a_transaction_ends_it }
            change { growth_is_part_of_its_transaction }
            read {
                a_continuation_is_hydrated_only_when_it_is_true
                a_member_is_read_by_its_name
            }
        }

        #[test]
        fn the_cases_belong_to_the_suite() {
            assert!(HELD.iter().all(|case| super::super::in_rusqlite::CASES.contains(case)));
        }
    }
}
