//! The inbox suite, the ways in which InnoDB could break the inbox, and consumers' steps.

#![allow(clippy::unwrap_used, reason = "a failed set-up fails the test")]

use std::sync::Arc;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use sendoff_core::consumer::{Handled, HandlerError, Step, StepError};
use sendoff_core::inbox::{ConsumerName, InboxAdmin};
use sendoff_core::{ErrorKind, Message};
use sendoff_stores::mysql::{steps_by_mysql_async, steps_by_sqlx};

use super::caller::{Application, DRIVERS, Driver, WithMySqlAsync};

sendoff_conformance::inbox_suite!(WithMySqlAsync);

#[tokio::test]
async fn a_checkpoint_is_kept_until_it_expires() -> sendoff_core::Result<()> {
    sendoff_conformance::inbox::checkpoint::a_checkpoint_is_kept_until_it_expires::<WithMySqlAsync>(
    )
    .await
}

#[tokio::test]
async fn a_held_entry_waits_for_the_first_of_its_line() -> sendoff_core::Result<()> {
    sendoff_conformance::inbox::lines::a_held_entry_waits_for_the_first_of_its_line::<WithMySqlAsync>(
    )
    .await
}

/// The cases that depend on the caller's driver.
mod with_sqlx {
    use sendoff_conformance::inbox::{admit, concurrency};

    use crate::mysql::caller::WithSqlx;

    sendoff_conformance::held! { WithSqlx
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
        assert!(HELD.iter().all(|case| super::LISTED.contains(case)));
    }
}

#[tokio::test]
async fn collations_and_truncation_merge_no_ids() {
    for driver in DRIVERS {
        let application = Application::with_session("SET NAMES latin1, sql_mode = ''").await;
        let mut caller = application.begin(driver).await;
        let longest = "x".repeat(1_024);
        for name in ["a", "A", "a ", "á", "😀", "😁", &longest] {
            for first in [true, false] {
                assert_eq!(caller.record("shop", name).await.unwrap(), first, "{name:?}");
                assert_eq!(caller.record(name, "1").await.unwrap(), first, "{name:?}");
            }
        }
        let longer = longest + "y";
        for (source, id) in [("shop", longer.as_str()), (longer.as_str(), "1")] {
            assert_eq!(caller.record(source, id).await.unwrap_err().kind(), ErrorKind::TooLarge);
        }
        caller.commit().await.unwrap();
        assert_eq!(application.count("sendoff_inbox").await, 14);
    }
}

#[tokio::test]
async fn a_duplicate_is_seen_despite_an_old_snapshot_and_locks_no_gap() {
    for driver in DRIVERS {
        let application = Application::with_session("SET innodb_lock_wait_timeout = 1").await;
        let mut late = application.begin_reading(driver).await;
        let mut first = application.begin(driver).await;
        assert!(first.record("shop", "5").await.unwrap());
        first.commit().await.unwrap();
        assert!(!late.record("shop", "5").await.unwrap());

        let mut other = application.begin(driver).await;
        for id in ["4", "6"] {
            assert!(other.record("shop", id).await.unwrap());
        }
        // A lock timeout must not be mistaken for a duplicate.
        assert_eq!(late.record("shop", "6").await.unwrap_err().kind(), ErrorKind::Locked);
        assert!(late.record("shop", "7").await.unwrap());
        late.commit().await.unwrap();
        other.commit().await.unwrap();
        assert_eq!(application.count("sendoff_inbox").await, 4);
    }
}

#[tokio::test]
async fn the_sweep_does_not_wait_for_open_transactions() {
    let application = Application::new().await;
    let mut caller = application.begin(Driver::Sqlx).await;
    for id in ["1", "2"] {
        caller.record("shop", id).await.unwrap();
    }
    caller.commit().await.unwrap();
    application.age(Duration::from_secs(8 * 86_400)).await;
    let mut open = application.begin(Driver::Sqlx).await;
    assert!(!open.record("shop", "1").await.unwrap());
    assert!(open.record("shop", "3").await.unwrap());
    assert_eq!(application.store.sweep_inbox(100).await.unwrap(), 1);
    open.commit().await.unwrap();
    assert_eq!(application.store.sweep_inbox(100).await.unwrap(), 1);
}

/// A step whose handler runs the statements in a message's body.
fn step(application: &Application, driver: Driver) -> Arc<dyn Step> {
    let sql = |message: &Message| String::from_utf8(message.body().to_vec());
    match driver {
        Driver::MySqlAsync => {
            steps_by_mysql_async(application.mysql_async.clone(), move |transaction, message| {
                Box::pin(async move {
                    Ok::<_, HandlerError>(transaction.query_drop(sql(message)?).await?)
                })
            })
        }
        Driver::Sqlx => steps_by_sqlx(application.sqlx.clone(), move |transaction, message| {
            Box::pin(async move {
                sqlx::Executor::execute(&mut **transaction, sqlx::AssertSqlSafe(sql(message)?))
                    .await?;
                Ok(())
            })
        }),
    }
}

#[tokio::test]
async fn a_step_applies_a_message_once_and_commits_no_failed_attempt() {
    const INSERT: &str = "INSERT INTO invoices VALUES (1)";
    for driver in DRIVERS {
        let application = Application::new().await;
        application.execute("CREATE TABLE invoices (n INT PRIMARY KEY)").await;
        let (step, consumer) = (step(&application, driver), ConsumerName::new("billing").unwrap());
        let handle = async |then: &str| {
            let message = Message::builder("shop", "t").id("1").body(format!("{INSERT}; {then}"));
            step.handle(&consumer, &message.build().unwrap()).await
        };
        // A duplicate key leaves the transaction open, with the first row in it.
        assert!(matches!(handle(INSERT).await, Err(StepError::Handler(_))));
        let deadlock = handle("SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213").await;
        assert!(
            matches!(deadlock, Err(StepError::Store(error)) if error.kind() == ErrorKind::Conflict)
        );
        assert!(matches!(handle("DO 0").await, Ok(Handled::First)));
        assert!(matches!(handle("DO 0").await, Ok(Handled::Repeat)));
        assert_eq!(application.count("invoices").await, 1);
    }
}

/// A step whose handler loses a deadlock, runs the statements in a message's body, and passes the deadlock on.
fn deadlocking_step(application: &Application, driver: Driver) -> Arc<dyn Step> {
    const DEADLOCK: &str = "ROLLBACK; SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = 1213";
    let sql = |message: &Message| String::from_utf8(message.body().to_vec()).unwrap();

    match driver {
        Driver::MySqlAsync => {
            steps_by_mysql_async(application.mysql_async.clone(), move |transaction, message| {
                Box::pin(async move {
                    let deadlock = transaction.query_drop(DEADLOCK).await;
                    if !message.body().is_empty() {
                        drop(transaction.query_drop(sql(message)).await);
                    }
                    Ok::<_, HandlerError>(deadlock?)
                })
            })
        }
        Driver::Sqlx => steps_by_sqlx(application.sqlx.clone(), move |transaction, message| {
            Box::pin(async move {
                let deadlock = sqlx::Executor::execute(&mut **transaction, DEADLOCK).await;
                if !message.body().is_empty() {
                    let then = sqlx::AssertSqlSafe(sql(message));
                    drop(sqlx::Executor::execute(&mut **transaction, then).await);
                }
                deadlock?;
                Ok(())
            })
        }),
    }
}

#[tokio::test]
async fn a_deadlock_that_is_passed_on_is_retried_only_if_no_write_followed_it() {
    for driver in DRIVERS {
        let application = Application::new().await;
        application.execute("CREATE TABLE invoices (n INT)").await;
        let step = deadlocking_step(&application, driver);
        let consumer = ConsumerName::new("billing").unwrap();
        let handle = async |then: &'static str| {
            let message = Message::builder("shop", "t").id("1").body(then);
            step.handle(&consumer, &message.build().unwrap()).await
        };

        let stopped = handle("").await;
        assert!(matches!(stopped, Err(StepError::Store(_))), "{stopped:?}");

        for _ in 0..2 {
            let went_on = handle("INSERT INTO invoices VALUES (1)").await;
            assert!(matches!(went_on, Err(StepError::Handler(error)) if error.is_permanent()));
        }
        assert_eq!(application.count("invoices").await, 1);
    }
}

#[tokio::test]
async fn a_later_error_does_not_hide_a_write_after_a_deadlock() {
    for driver in DRIVERS {
        let application = Application::new().await;
        application.execute("CREATE TABLE invoices (n INT PRIMARY KEY)").await;
        let step = deadlocking_step(&application, driver);
        let consumer = ConsumerName::new("billing").unwrap();

        let twice = "INSERT INTO invoices VALUES (1); INSERT INTO invoices VALUES (1)";
        let message = Message::builder("shop", "t").id("1").body(twice).build().unwrap();
        let went_on = step.handle(&consumer, &message).await;

        assert!(matches!(went_on, Err(StepError::Handler(error)) if error.is_permanent()));
        assert_eq!(application.count("invoices").await, 1);
    }
}
