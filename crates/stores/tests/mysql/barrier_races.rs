//! Concurrent changes to one barrier, in both drivers and at every isolation level. Each round must
//! end with one continuation, or none if the barrier was cancelled.

#![allow(clippy::unwrap_used, reason = "a failed set-up fails the test")]

use futures_util::future::join_all;
use sendoff_conformance::barrier::OpenTransaction;
use sendoff_conformance::cases::rounds;
use sendoff_core::barrier::{
    BarrierAdmin, BarrierState, Change, Counting, Outcome, PlanBuilder, Policy, Reason,
};
use sendoff_core::{ErrorKind, Result};

use super::barrier::{batch, create, id, plan};
use super::caller::{Application, Caller, DRIVERS};

const SESSIONS: [&str; 4] = [
    "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED",
    "SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ",
    "SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE",
    // The default from MariaDB 11.6: locking a row that is newer than the snapshot is a conflict.
    "SET SESSION autocommit = 1 /*M!101108 , innodb_snapshot_isolation = ON */",
];

#[derive(Clone)]
enum Call {
    Create(usize),
    Ack(usize, bool),
    Change(Change),
}

fn members(of: &str, count: usize) -> PlanBuilder {
    plan(of, (0..count).map(|n| n.to_string()))
}

async fn apply(caller: &mut Caller, of: &str, calls: &[Call]) -> Result<()> {
    for call in calls {
        // A call that comes too late is refused, which the final checks account for.
        match call {
            Call::Create(count) => {
                drop(caller.create(&members(of, *count).build().unwrap()).await?)
            }
            Call::Ack(member, ok) => {
                let outcome = if *ok { Outcome::ok() } else { Outcome::failed() };
                drop(caller.ack(&batch(of, member.to_string(), outcome)).await?);
            }
            Call::Change(change) => drop(caller.change(&id(of), change).await?),
        }
    }
    Ok(())
}

/// Runs the calls until they commit, with random rollbacks on the way.
async fn commit(application: &Application, of: &str, calls: &[Call]) {
    for _ in 0..200 {
        let mut caller = application.begin_reading(DRIVERS[fastrand::usize(..2)]).await;
        match apply(&mut caller, of, calls).await {
            Ok(()) if fastrand::u8(..5) > 0 => return caller.commit().await.unwrap(),
            Ok(()) => {}
            Err(error) => assert_eq!(error.kind(), ErrorKind::Conflict, "{error}"),
        }
        caller.rollback().await.unwrap();
    }
    panic!("the transaction never committed");
}

async fn race(
    plan: impl Fn(&str) -> Option<PlanBuilder>,
    transactions: Vec<Vec<Call>>,
    reasons: &[Reason],
) {
    for session in SESSIONS {
        let application = Application::with_session(session).await;
        for round in 0..rounds(80) {
            let of = format!("round-{round}");
            if let Some(plan) = plan(&of) {
                create(&application, plan).await;
            }
            join_all(transactions.iter().map(|calls| commit(&application, &of, calls))).await;
            let status = application.store.barrier_status(&id(&of)).await.unwrap().unwrap();
            assert!(
                reasons.iter().any(|reason| status.reason == Some(*reason)),
                "{session}: {status:?}"
            );
            let sent = application.count(&format!("sendoff_outbox WHERE `key` = '{of}'")).await;
            assert_eq!(sent, u64::from(status.state != BarrierState::Cancelled), "{session}");
            let resolved = format!(
                "sendoff_barrier JOIN sendoff_barrier_member ON barrier = no
                  WHERE id = '{of}' AND outcome IS NOT NULL"
            );
            assert_eq!(application.count(&resolved).await, status.resolved, "{session}");
        }
    }
}

fn one_each(count: usize) -> Vec<Vec<Call>> {
    (0..count).map(|member| vec![Call::Ack(member, true)]).collect()
}

#[tokio::test]
async fn members_acknowledged_at_once() {
    for count in [2, 8] {
        race(|of| Some(members(of, count)), one_each(count), &[Reason::All]).await;
    }
}

#[tokio::test]
async fn duplicates_in_opposite_orders() {
    let both = |n: usize| vec![Call::Ack(n % 2, true), Call::Ack(1 - n % 2, false)];
    race(|of| Some(members(of, 2)), (0..4).map(both).collect(), &[Reason::All]).await;
}

#[tokio::test]
async fn every_transaction_creates_the_barrier_first() {
    let transactions = (0..4).map(|n| vec![Call::Create(4), Call::Ack(n, true)]).collect();
    race(|_| None, transactions, &[Reason::All]).await;
}

#[tokio::test]
async fn growth_and_a_seal_among_acknowledgements() {
    let mut transactions = one_each(3);
    let grow = Call::Change(Change::grow("", ["3"]).unwrap());
    transactions.push(vec![grow, Call::Ack(3, true), Call::Change(Change::Seal)]);
    race(|of| Some(members(of, 3).unsealed()), transactions, &[Reason::All]).await;
}

#[tokio::test]
async fn a_quorum_of_successes_with_failures_between() {
    let quorum = |of: &str| Some(members(of, 7).policy(Policy::at_least(3, Counting::Successful)));
    let transactions = (0..6).map(|n| vec![Call::Ack(n, n % 2 == 0)]).collect();
    race(quorum, transactions, &[Reason::Policy]).await;
}

#[tokio::test]
async fn a_cancellation_against_the_last_acknowledgement() {
    let mut transactions = one_each(2);
    transactions.push(vec![Call::Change(Change::Cancel)]);
    race(|of| Some(members(of, 2)), transactions, &[Reason::All, Reason::Cancelled]).await;
}
