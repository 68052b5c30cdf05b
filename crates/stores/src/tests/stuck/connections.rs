//! One worker's connections are cut or frozen, while a healthy worker runs beside it.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use sendoff_conformance::cases::scaled;
use sendoff_core::backend::Store;

use super::ledger::{LIMIT, Ledger, RETRIED_KEY, Verdict, worker};
use super::proxy::{Point, Proxy, Sent, Trigger};
use crate::tests::database::{Database, Server};
use crate::tests::running::{LEASE, Running, within};

const KEYS: [&str; 8] = ["a", "a", "b", "b", "c", "d", RETRIED_KEY, RETRIED_KEY];

/// Each frozen handler keeps one key. If the healthy worker took those keys over, all its handlers would
/// wait for the frozen transactions.
const HANDLERS: usize = 2;
/// Long enough for a worker's first sweep, which is the last of its statements to run.
const SEARCH_TIME: Duration = Duration::from_secs(8);
const CASES_MAX: usize = 2_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Fault {
    Cut,
    Freeze,
}

/// Saves each case the wait for the worker's own first sweep.
async fn sweep_soon(store: Store) -> sendoff_core::Result<u64> {
    tokio::time::sleep(LEASE).await;
    // A store sweeps deliveries only once it has seen a subscriber.
    store.deliveries()?.subscribers().await?;
    store.outbox().sweep(5_000).await
}

/// Sends messages until the trigger fires, and then checks the guarantees. Returns `None` if the
/// trigger does not fire within `wait`.
async fn run_case(
    database: &Database,
    fault: Fault,
    trigger: Trigger,
    wait: Duration,
) -> Option<Verdict> {
    let mut ledger = Ledger::new(database).await;
    let proxy = Proxy::start(database, trigger).await;
    ledger.send(&KEYS).await;
    let faulty = worker(&proxy.database, HANDLERS).build().unwrap();
    let faulty = Running::without_registering(faulty);
    let start_healthy =
        || Running::without_registering(worker(database, HANDLERS).build().unwrap());
    // The faulty worker handles the first messages alone, so that it runs every usual statement.
    let mut healthy = None;
    let sweep = tokio::spawn(sweep_soon(proxy.database.store()));
    within(wait, async || {
        if ledger.waiting_keys().await.is_empty() {
            healthy.get_or_insert_with(start_healthy);
            ledger.send(&KEYS).await;
        }
        proxy.frozen_at().is_some()
    })
    .await;
    let healthy = healthy.unwrap_or_else(start_healthy);

    let point = proxy.frozen_at();
    let stays_frozen = fault == Fault::Freeze && point.is_some();
    if !stays_frozen {
        proxy.cut();
    }
    ledger.send(&KEYS).await;
    let mut verdict = Ok(());
    if stays_frozen {
        verdict = ledger.check_other_keys_go_on(HANDLERS).await;
        proxy.cut();
    }
    let verdict = ledger.check_all_applied_once_in_order().await.and(verdict);
    sweep.abort();
    tokio::join!(faulty.stop(), healthy.stop());
    match verdict {
        Ok(()) => point.map(|_| Ok(())),
        Err(error) => Some(Err(format!("{fault:?} at {point:?}: {error}"))),
    }
}

/// Each case stops at the first point that no other case has tried, until there is none.
async fn check_every_point(server: &Server) -> Vec<Verdict> {
    let tried = Arc::new(Mutex::new(HashSet::new()));
    // A freeze takes several times as long as a cut.
    let faults = [Fault::Cut; 4].into_iter().chain([Fault::Freeze; 12]);
    let search = async |fault| {
        let database = server.migrated_database().await;
        loop {
            assert!(tried.lock().unwrap().len() < CASES_MAX, "a fingerprint contains a value");
            let tried = Arc::clone(&tried);
            let is_new = move |point: &Point| tried.lock().unwrap().insert((fault, point.clone()));
            match Box::pin(run_case(&database, fault, Box::new(is_new), SEARCH_TIME)).await {
                Some(verdict) => verdict.inspect_err(|error| println!("{error}"))?,
                None => return Ok(()),
            }
        }
    };
    let verdicts = join_all(faults.map(&search)).await;
    println!("ran {} cases", tried.lock().unwrap().len());
    verdicts
}

fn has_words(statement: &str, words: &[&str]) -> bool {
    words.iter().all(|word| statement.contains(word))
}

/// On PostgreSQL the statement has run by then, and no timeout of the server applies.
fn is_inside((request, sent): &Point, words: &[&str]) -> bool {
    request.has_reply() && *sent == Sent::AllButOneByte && has_words(&request.statement, words)
}

fn inside_a_delivery_write(point: &Point) -> bool {
    is_inside(point, &["DELETE", "outbox_delivery"])
}

fn inside_a_lease_call(point: &Point) -> bool {
    is_inside(point, &["UPDATE", "lane", "epoch", "INSERT", "relay"])
}

/// PostgreSQL's check can share a message with its `COMMIT`. Then the reply is lost instead.
fn after_a_claim_check((request, sent): &Point) -> bool {
    has_words(&request.follows, &["outbox_delivery", "claim", "SHARE"])
        || (request.statement.contains("check_claim") && *sent == Sent::All)
}

async fn check(server: &Server) {
    let freeze_at = async |name: &str, trigger: fn(&Point) -> bool| {
        let database = server.migrated_database().await;
        let verdict = Box::pin(run_case(&database, Fault::Freeze, Box::new(trigger), LIMIT)).await;
        verdict.unwrap_or_else(|| Err(format!("the worker sent nothing that looks like {name}")))
    };
    let mut verdicts = join_all([
        freeze_at("a delivery write", inside_a_delivery_write),
        freeze_at("a lease call", inside_a_lease_call),
        freeze_at("a claim check", after_a_claim_check),
    ])
    .await;
    if scaled(false, true) {
        verdicts.extend(check_every_point(server).await);
    }
    let failures = Vec::from_iter(verdicts.into_iter().filter_map(Result::err));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_worker_delays_only_its_own_keys_on_postgres() {
    check(&Server::postgres(&[("max_connections", "600")])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_worker_delays_only_its_own_keys_on_mysql() {
    check(&Server::mysql(&[])).await;
}
