//! The inbox suite on SQLite, in both rusqlite and sqlx transactions.
#![cfg(feature = "sqlx-0_9-sqlite")]
#![expect(clippy::unwrap_used, reason = "an error that a test does not expect is its failure")]

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_conformance::inbox::{End, OpenTransaction, Store, Subject};
use sendoff_core::inbox::{ConsumerName, Inbox};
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
    UPDATE sendoff_inbox SET handled_at = handled_at - @by;
    UPDATE sendoff_inbox_claim SET at = at - @by, expires_at = expires_at - @by;";

impl File {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("shop.db");
        Self { _folder: folder, path }
    }

    fn open(&self) -> Result<Arc<dyn Store>> {
        let options = SqliteOptions { create: true, ..SqliteOptions::default() };
        Ok(Arc::new(SqliteStore::open(&self.path, options)?))
    }

    fn age(&self, by: Duration) -> Result<()> {
        let sql = AGE.replace("@by", &by.as_micros().to_string());
        connect(&self.path)?.execute_batch(&sql).map_err(mapped)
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
        }
    };
}

mod in_rusqlite {
    use sendoff_core::outbox::BlockingTransaction;

    use super::*;

    async fn begin(path: &Path) -> Result<OnThread> {
        OnThread::begin(path)
    }

    #[async_trait]
    impl OpenTransaction for OnThread {
        async fn admit(&mut self, consumer: &ConsumerName, message: &Message) -> Result<bool> {
            let (consumer, message) = (consumer.clone(), message.clone());
            self.step(move |transaction| Inbox::admit_blocking(transaction, &consumer, &message))
                .await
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
    sendoff_conformance::inbox_suite!(Rusqlite);

    #[tokio::test]
    async fn a_checkpoint_is_kept_until_it_expires() -> sendoff_core::Result<()> {
        sendoff_conformance::inbox::checkpoint::a_checkpoint_is_kept_until_it_expires::<Rusqlite>()
            .await
    }

    #[tokio::test]
    async fn a_held_entry_waits_for_the_first_of_its_line() -> sendoff_core::Result<()> {
        sendoff_conformance::inbox::lines::a_held_entry_waits_for_the_first_of_its_line::<Rusqlite>(
        )
        .await
    }

    pub(super) const CASES: &[&str] = LISTED;
}

mod in_sqlx {
    use sendoff_core::ErrorKind;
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
        async fn admit(&mut self, consumer: &ConsumerName, message: &Message) -> Result<bool> {
            Inbox::admit(&mut self.transaction, consumer, message).await.map_err(mapped)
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

    /// The cases that depend on the caller's driver.
    mod cases {
        use sendoff_conformance::inbox::{admit, concurrency};

        use super::Sqlx;

        sendoff_conformance::held! { Sqlx
            admit {
                the_first_admission_is_true_and_the_next_are_false
                an_admission_that_rolled_back_is_released
                a_second_admission_in_one_transaction_is_false
                a_savepoint_takes_its_admissions_back
                an_admission_and_a_send_are_one_commit
            }
            concurrency {
                a_second_admission_waits_and_is_false_after_a_commit
                a_second_admission_waits_and_is_true_after_a_rollback
                of_many_admissions_at_once_one_is_the_first
            }
        }

        #[test]
        fn the_cases_belong_to_the_suite() {
            assert!(HELD.iter().all(|case| super::super::in_rusqlite::CASES.contains(case)));
        }
    }
}
