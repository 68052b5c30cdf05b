//! Barriers with backends killed at random, and known-wrong algorithms that the suite must catch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::time::Duration;

use sendoff_core::barrier::{BarrierAdmin, BarrierTransaction, Outcome};
use tokio_postgres::Client;

use crate::postgres::barrier_harness::{
    Audit, Race, Step, batch, plan, rounds, setup, try_connect,
};
use crate::postgres::fixture::connect;

/// Replaces `barrier_settle` in the test's database.
async fn broken(client: &Client, body: &str) {
    client
        .batch_execute(&format!(
            "CREATE OR REPLACE FUNCTION sendoff.barrier_settle( \
                 p_no bigint, p_groups text[], p_short bigint[]) RETURNS text \
                 LANGUAGE plpgsql VOLATILE AS $$ BEGIN {body} END $$"
        ))
        .await
        .unwrap();
}

/// Returns rounds in which two members are acknowledged concurrently.
fn two() -> Race {
    Race::new(
        rounds(150),
        2,
        |id| plan(id).members(["member-0", "member-1"]).build().unwrap(),
        |_, session| {
            vec![vec![
                Step::ok(format!("member-{session}")),
                Step::Pause(Duration::from_micros(500)),
            ]]
        },
    )
}

/// A bug shows only if the two transactions overlap, which is rare on a busy machine.
async fn race_until_a_completion_is_lost(url: &str, client: &Client) {
    for _ in 0..100 {
        if two().run_on(url).await.lost > 0 {
            return;
        }
        client.batch_execute("TRUNCATE sendoff.barrier, sendoff.outbox").await.unwrap();
    }
    panic!("the races did not catch the bug");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn catches_a_pending_check_that_does_not_wait() {
    let (_store, url, client) = setup().await;
    // Every member is watched, and each acknowledgement checks for pending ones without waiting.
    client
        .batch_execute(
            "CREATE OR REPLACE FUNCTION sendoff.barrier_watches( \
                 p_quota jsonb, p_pending bigint, p_ok bigint, p_failed bigint) RETURNS bigint \
                 LANGUAGE sql IMMUTABLE AS 'SELECT $2'",
        )
        .await
        .unwrap();
    broken(
        &client,
        "IF NOT EXISTS (SELECT FROM sendoff.barrier_member m \
                         WHERE m.barrier = p_no AND m.resolved_at IS NULL) THEN \
             PERFORM sendoff.barrier_finish(p_no, 'complete', 'all'); RETURN 'complete'; \
         END IF; RETURN 'open';",
    )
    .await;
    race_until_a_completion_is_lost(&url, &client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn catches_a_handover_only_to_unlocked_members() {
    let (_store, url, client) = setup().await;
    broken(
        &client,
        "UPDATE sendoff.barrier SET version = version + 1 WHERE no = p_no; \
         FOR i IN 1..cardinality(p_groups) LOOP \
             p_short[i] := p_short[i] \
                 - sendoff.barrier_hand_on(p_no, p_groups[i], p_short[i], false); \
         END LOOP; \
         IF 0 = ALL (p_short) THEN RETURN 'open'; END IF; \
         RETURN sendoff.barrier_evaluate(p_no, false);",
    )
    .await;
    race_until_a_completion_is_lost(&url, &client).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_backends_lose_and_duplicate_nothing() {
    const SESSIONS: usize = 4;
    let (store, url, client) = setup().await;
    let rounds = rounds(120);
    for round in 0..rounds {
        let members: Vec<String> = (0..SESSIONS).map(|n| format!("member-{n}")).collect();
        let asked = plan(&format!("round-{round}")).members(members).build().unwrap();
        store.create_barrier(&asked).await.unwrap().unwrap();
    }
    let pids: Arc<Vec<AtomicI32>> = Arc::new((0..SESSIONS).map(|_| AtomicI32::new(0)).collect());
    let over = Arc::new(AtomicBool::new(false));
    let (kills, killed) = tokio::sync::watch::channel(0);
    let killer = tokio::spawn({
        let (pids, over, client) = (Arc::clone(&pids), Arc::clone(&over), connect(&url).await);
        async move {
            while !over.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_micros(fastrand::u64(0..20_000))).await;
                let pid = pids[fastrand::usize(0..SESSIONS)].load(Ordering::Relaxed);
                if client.execute("SELECT pg_terminate_backend($1)", &[&pid]).await.is_ok() {
                    kills.send_modify(|count| *count += usize::from(pid != 0));
                }
            }
        }
    });
    let sessions: Vec<_> = (0..SESSIONS)
        .map(|session| {
            let (pids, url, mut killed) = (Arc::clone(&pids), url.clone(), killed.clone());
            tokio::spawn(async move {
                let mut held: Option<Client> = None;
                for round in 0..rounds {
                    // The sessions must not finish before the kills have begun.
                    killed.wait_for(|count| *count >= round.min(6)).await.map(drop).unwrap();
                    let acks = [(format!("member-{session}"), Outcome::ok())];
                    let batch = batch(&format!("round-{round}"), &acks);
                    // Retry until the commit is confirmed.
                    loop {
                        let Some(client) = held.as_mut().filter(|client| !client.is_closed())
                        else {
                            held = try_connect(&url).await.map(|(client, pid)| {
                                pids[session].store(pid, Ordering::Relaxed);
                                client
                            });
                            continue;
                        };
                        if acknowledged(client, &batch).await.is_ok() {
                            break;
                        }
                    }
                }
            })
        })
        .collect();
    for session in sessions {
        session.await.unwrap();
    }
    over.store(true, Ordering::Relaxed);
    killer.await.unwrap();
    let killed = *killed.borrow();
    assert_eq!(Audit::of(&client).await, Audit::clean(rounds));
    assert!(killed > 5, "only {killed} were killed");
}

async fn acknowledged(
    client: &mut Client,
    batch: &sendoff_core::barrier::AckBatch,
) -> Result<(), tokio_postgres::Error> {
    let mut transaction = client.transaction().await?;
    transaction.ack_members(batch).await?.unwrap();
    tokio::time::sleep(Duration::from_micros(fastrand::u64(0..500))).await;
    transaction.commit().await
}
