//! The barrier suite, and the ways in which InnoDB could break barriers.

#![allow(clippy::unwrap_used, reason = "a failed set-up fails the test")]

use std::time::Duration;

use sendoff_conformance::barrier::OpenTransaction;
use sendoff_conformance::servers::MySql;
use sendoff_core::barrier::{
    Ack, AckBatch, BarrierAdmin, BarrierId, Change, Continuation, Json, MemberName, Outcome, Page,
    Plan, PlanBuilder, Probe, RefusalCode, Which, continuation_id,
};
use sendoff_core::store::OutboxStore;
use sendoff_core::{ErrorKind, Message};

use super::caller::{Application, Caller, DRIVERS, Driver, WithMySqlAsync};

sendoff_conformance::barrier_suite!(WithMySqlAsync);

/// The cases that open a transaction. The others never reach the caller's driver.
mod with_sqlx {
    use sendoff_conformance::barrier::{change, policy, read, transaction};

    use crate::mysql::caller::WithSqlx;

    sendoff_conformance::held! { WithSqlx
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
        read { a_continuation_is_hydrated_only_when_it_is_true }
    }

    #[test]
    fn the_cases_belong_to_the_suite() {
        assert!(HELD.iter().all(|case| super::LISTED.contains(case)));
    }
}

const SHORT_LOCK_WAIT: &str = "SET SESSION innodb_lock_wait_timeout = 1";

pub(super) fn id(id: &str) -> BarrierId {
    BarrierId::new(id).unwrap()
}

pub(super) fn plan<N: AsRef<[u8]>>(of: &str, members: impl IntoIterator<Item = N>) -> PlanBuilder {
    Plan::builder(id(of)).members(members).continue_with("done")
}

pub(super) fn batch(of: &str, member: impl AsRef<[u8]>, outcome: Outcome) -> AckBatch {
    AckBatch::new(id(of), vec![Ack { member: MemberName::new(member).unwrap(), outcome }])
}

pub(super) async fn create(application: &Application, plan: PlanBuilder) {
    application.store.create_barrier(&plan.build().unwrap()).await.unwrap().unwrap();
}

/// Acknowledges a member, and returns whether the barrier is complete.
async fn ack(caller: &mut Caller, of: &str, member: &str) -> sendoff_core::Result<bool> {
    Ok(caller.ack(&batch(of, member, Outcome::ok())).await?.unwrap().complete)
}

async fn names(caller: &mut Caller, of: &str, which: Which) -> Vec<Vec<u8>> {
    let page = Page { id: id(of), which, after: None, limit: 100, only: None };
    let members = caller.outcomes(&page).await.unwrap().unwrap().members;
    members.iter().map(|one| one.member.as_bytes().to_vec()).collect()
}

async fn pending(application: &Application, of: &str) -> u64 {
    application.store.barrier_status(&id(of)).await.unwrap().unwrap().pending
}

/// A message with the id of the continuation that a barrier will send.
async fn impostor(application: &Application, of: &str) -> Message {
    let status = application.store.barrier_status(&id(of)).await.unwrap().unwrap();
    let id = continuation_id(&id(of), &status.incarnation, 1, "all");
    Message::builder(Continuation::SOURCE, "other").id(id).build().unwrap()
}

#[tokio::test]
async fn the_last_two_acknowledgements_see_each_other_despite_old_snapshots() {
    for driver in DRIVERS {
        let application = Application::new().await;
        create(&application, plan("b", ["x", "y"])).await;
        let mut first = application.begin_reading(driver).await;
        let mut second = application.begin_reading(driver).await;
        assert!(!ack(&mut first, "b", "x").await.unwrap());
        first.commit().await.unwrap();

        assert_eq!(second.status(&id("b")).await.unwrap().unwrap().pending, 2, "an old snapshot");
        let repeated = second.ack(&batch("b", "x", Outcome::failed())).await.unwrap().unwrap();
        assert_eq!(repeated.resolved(), 0);
        assert!(ack(&mut second, "b", "y").await.unwrap());
        assert_eq!(names(&mut second, "b", Which::Resolved).await, [b"x", b"y"]);
        assert!(names(&mut second, "b", Which::Pending).await.is_empty());
        second.commit().await.unwrap();
        assert_eq!(application.count("sendoff_outbox").await, 1);
    }
}

#[tokio::test]
async fn a_barrier_created_after_the_snapshot_is_found() {
    for driver in DRIVERS {
        let application = Application::new().await;
        let mut caller = application.begin_reading(driver).await;
        let state = Json::parse("[7]").unwrap();
        create(&application, plan("b", ["x", "y"]).state(state.clone())).await;
        let again = caller.create(&plan("b", ["x", "y"]).build().unwrap()).await.unwrap().unwrap();
        assert!(again.existing);
        assert!(!ack(&mut caller, "b", "x").await.unwrap());
        let status = caller.status(&id("b")).await.unwrap().unwrap();
        assert_eq!((status.pending, status.state_value), (1, Some(state)));
        assert_eq!(names(&mut caller, "b", Which::Pending).await, [b"y"]);
    }
}

#[tokio::test]
async fn case_padding_accents_and_character_sets_merge_no_names() {
    let members: [&[u8]; 8] =
        [b"A", b"a", b"a\0", b"a ", "á".as_bytes(), "😀".as_bytes(), b"\xfe", b"\xff"];
    for (driver, charset) in DRIVERS.into_iter().flat_map(|d| [(d, "utf8mb4"), (d, "latin1")]) {
        let setup = format!("SET NAMES {charset}, sql_mode = ''");
        let application = Application::with_session(&setup).await;
        let mut caller = application.begin(driver).await;
        for of in ["b", "B", "b ", "ß"] {
            let created = caller.create(&plan(of, members).build().unwrap()).await.unwrap();
            assert!(!created.unwrap().existing, "{of:?}");
            for (done, member) in (1..).zip(members) {
                let acked = caller.ack(&batch(of, member, Outcome::ok())).await.unwrap().unwrap();
                assert_eq!((acked.resolved(), acked.complete), (1, done == members.len()));
            }
            assert_eq!(names(&mut caller, of, Which::Resolved).await, members);
        }
        caller.commit().await.unwrap();
        assert_eq!(pending(&application, "ß").await, 0);
    }
}

#[tokio::test]
async fn an_open_transaction_locks_no_gap_that_senders_or_other_barriers_need() {
    for driver in DRIVERS {
        let application = Application::with_session(SHORT_LOCK_WAIT).await;
        create(&application, plan("earlier", ["x"]).unsealed()).await;
        create(&application, plan("m", ["x", "y"])).await;
        let mut open = application.begin_reading(driver).await;
        for unknown in ["a", "z"] {
            assert_eq!(
                open.ack(&batch("m", unknown, Outcome::ok())).await.unwrap().unwrap().resolved(),
                0
            );
        }
        assert!(open.ack(&batch("p", "x", Outcome::ok())).await.unwrap().is_err());
        open.ack(&batch("m", "x", Outcome::failed())).await.unwrap().unwrap();
        assert!(ack(&mut open, "m", "y").await.unwrap());
        assert_eq!(open.status(&id("m")).await.unwrap().unwrap().dispatched, Some(false));
        assert_eq!(names(&mut open, "m", Which::Failed).await, [b"x"]);
        open.change(&id("m"), &Change::Reopen(Vec::new())).await.unwrap().unwrap();
        let unknown = Change::Exclude(MemberName::new("z").unwrap());
        assert!(open.change(&id("m"), &unknown).await.unwrap().is_err());

        let mut other = application.begin_reading(driver).await;
        for of in ["l", "o", "q"] {
            other.create(&plan(of, ["x"]).build().unwrap()).await.unwrap().unwrap();
            assert!(ack(&mut other, of, "x").await.unwrap());
        }
        other.change(&id("earlier"), &Change::grow("", ["z"]).unwrap()).await.unwrap().unwrap();
        other.send(&Message::builder("shop", "t").build().unwrap()).await.unwrap();
        open.create(&plan("r", ["x"]).build().unwrap()).await.unwrap().unwrap();
        other.commit().await.unwrap();
        open.commit().await.unwrap();
        assert_eq!(application.count("sendoff_barrier_lock WHERE barrier IS NULL").await, 0);
    }
}

#[tokio::test]
async fn a_deadlock_is_a_conflict_and_the_transaction_can_run_again() {
    for driver in DRIVERS {
        let application = Application::new().await;
        let mut callers = Vec::new();
        for (of, member) in [("b", "x"), ("c", "y")] {
            create(&application, plan(of, ["x", "y"])).await;
            let mut caller = application.begin(driver).await;
            ack(&mut caller, of, member).await.unwrap();
            callers.push(caller);
        }
        let cross = async |mut caller: Caller, of: &str, member: &'static str| match ack(
            &mut caller,
            of,
            member,
        )
        .await
        {
            Ok(_) => caller.commit().await.map(|()| None).unwrap(),
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::Conflict, "{error}");
                caller.rollback().await.map(|()| Some(member)).unwrap()
            }
        };
        let (first, second) = (callers.remove(0), callers.remove(0));
        let (first, second) = tokio::join!(cross(first, "c", "x"), cross(second, "b", "y"));
        let victim = first.xor(second).unwrap();
        let mut again = application.begin(driver).await;
        assert!(ack(&mut again, "b", victim).await.unwrap());
        assert!(ack(&mut again, "c", victim).await.unwrap());
        again.commit().await.unwrap();
        assert_eq!(application.count("sendoff_outbox").await, 2);
    }
}

#[tokio::test]
async fn a_failed_call_leaves_nothing_for_the_caller_to_commit() {
    for driver in DRIVERS {
        let application = Application::with_session(SHORT_LOCK_WAIT).await;
        create(&application, plan("b", ["x"])).await;
        // The continuation is written last: first it times out, then it is a duplicate.
        let mut holder = application.begin(driver).await;
        holder.send(&impostor(&application, "b").await).await.unwrap();
        let mut caller = application.begin(driver).await;
        assert!(caller.record("shop", "1").await.unwrap());
        assert_eq!(ack(&mut caller, "b", "x").await.unwrap_err().kind(), ErrorKind::Locked);
        holder.commit().await.unwrap();
        assert_eq!(ack(&mut caller, "b", "x").await.unwrap_err().kind(), ErrorKind::Duplicate);
        caller.commit().await.unwrap();
        assert_eq!(pending(&application, "b").await, 1);
        assert_eq!(application.count("sendoff_barrier_member WHERE outcome IS NOT NULL").await, 0);
        assert_eq!(application.count("sendoff_inbox").await, 1, "the caller's own work");
    }
}

#[tokio::test]
async fn a_call_that_is_cancelled_in_sqlx_leaves_nothing_either() {
    let application = Application::new().await;
    create(&application, plan("b", ["x"])).await;
    let mut holder = application.begin(Driver::Sqlx).await;
    holder.send(&impostor(&application, "b").await).await.unwrap();
    let mut caller = application.begin(Driver::Sqlx).await;
    let sending = async {
        let sends = "information_schema.processlist
            WHERE db = DATABASE() AND info LIKE 'INSERT INTO sendoff\\_message\\_key%'";
        while application.count(sends).await == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        result = ack(&mut caller, "b", "x") => panic!("it should wait: {result:?}"),
        () = sending => {}
    }
    holder.rollback().await.unwrap();
    caller.commit().await.unwrap();
    assert_eq!(pending(&application, "b").await, 1);
    assert_eq!(application.count("sendoff_outbox").await, 0);
}

#[tokio::test]
async fn a_locked_barrier_can_be_read_and_refuses_changes_as_busy() {
    let application = Application::new().await;
    create(&application, plan("b", ["x", "y"])).await;
    let mut holder = application.begin(Driver::MySqlAsync).await;
    ack(&mut holder, "b", "x").await.unwrap();
    let refused = application.store.ack_members(&batch("b", "y", Outcome::ok())).await.unwrap();
    assert_eq!(refused.unwrap_err().code(), RefusalCode::Busy);
    assert_eq!(pending(&application, "b").await, 2);
    application.store.sweep(100).await.unwrap();
}

#[tokio::test]
async fn the_largest_names_and_outcomes_fit_a_small_max_allowed_packet() {
    let server = MySql::start_with(&["--max-allowed-packet=1M"]).unwrap();
    let application = Application::on(server.create_database("shop").unwrap(), "DO 0").await;
    let members: Vec<String> = (0..1_100).map(|n| format!("{n:01024}")).collect();
    let outcome = Outcome::ok().with_result(Json::parse(format!("\"{:08000}\"", 0)).unwrap());
    for driver in DRIVERS {
        let of = format!("{driver:?}");
        let acks = members.iter().flat_map(|member| batch(&of, member, outcome.clone()).acks);
        let mut caller = application.begin(driver).await;
        caller.create(&plan(&of, &members).build().unwrap()).await.unwrap().unwrap();
        let acked = caller.ack(&AckBatch::new(id(&of), acks.collect())).await.unwrap().unwrap();
        assert!(acked.complete);
        caller.commit().await.unwrap();
    }
}

#[tokio::test]
async fn the_sweep_completes_a_barrier_whose_members_were_deleted_and_leaves_no_rows_at_expiry() {
    let application = Application::new().await;
    create(&application, plan("b", ["x"])).await;
    create(&application, plan("c", ["y"])).await;
    application.store.ack_members(&batch("c", "z", Outcome::ok())).await.unwrap().unwrap();
    application.execute("DELETE FROM sendoff_barrier_member WHERE name = 'x'").await;
    application.store.sweep(100).await.unwrap();
    assert_eq!((pending(&application, "b").await, pending(&application, "c").await), (0, 1));
    assert_eq!(application.count("sendoff_outbox").await, 1);

    application.execute("DELETE FROM sendoff_outbox").await;
    application.age(Duration::from_secs(8 * 86_400)).await;
    application.store.sweep(100).await.unwrap();
    for table in ["", "_lock", "_state", "_member", "_evidence"] {
        assert_eq!(application.count(&format!("sendoff_barrier{table}")).await, 0, "{table}");
    }
}

#[tokio::test]
async fn a_probe_is_one_query_with_a_time_limit() {
    let application = Application::new().await;
    let probe = async |of: &str, query: &str| {
        create(&application, plan(of, ["1", "2"]).probe(Probe::Sql(query.to_owned()))).await;
        application.store.reconcile_barrier(&id(of)).await
    };
    let found = probe("types", "SELECT 1, 'no', NOW(), 2.5 UNION ALL SELECT 2, NULL, NULL, NULL;");
    assert!(found.await.unwrap().unwrap().complete);
    assert_eq!(application.count("sendoff_barrier_member WHERE state = -2").await, 1);
    assert_eq!(probe("into", "SELECT 1 INTO @x").await.unwrap_err().kind(), ErrorKind::Invalid);
    assert!(probe("two", "SELECT 1; SELECT 2").await.is_err());
    assert_eq!(probe("slow", "SELECT SLEEP(60)").await.unwrap_err().kind(), ErrorKind::Timeout);
}
