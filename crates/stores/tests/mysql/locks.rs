//! Senders and the relay do not wait for each other, and late commits are not passed over.

#![allow(clippy::unwrap_used, reason = "a failed set-up fails the test")]

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use sendoff_conformance::OutboxSubject;
use sendoff_conformance::cases::scaled;
use sendoff_core::ErrorKind;
use sendoff_core::outbox::Transaction;
use sendoff_core::store::{
    ClaimRequest, FetchRequest, Outcome, PublishResult, QuarantineReason, RelayId, StallCause,
    Which,
};

use super::database::Database;
use super::relay::{LONG, PUBLISHED, TestRelay, ids, keyed, messages, retry};

#[tokio::test]
async fn an_open_claim_leaves_no_gap_lock_for_senders() {
    let database = Database::migrated().await.unwrap();
    let store = database.open().await.unwrap();
    store.admin().send_all(&[keyed("1", "k"), keyed("2", "k"), keyed("3", "k")]).await.unwrap();
    database.delete("2").await.unwrap();
    let request = ClaimRequest {
        relay: RelayId::new(),
        target: None,
        target_name: "default".to_owned(),
        after: 0,
        rows_max: 100,
        bytes_max: 1 << 20,
        lasts: LONG,
    };
    let claims = store.row_locks().unwrap();
    let claim = claims.claim(&request).await.unwrap().unwrap();
    let mut sender = database.transaction().await;
    sender.query_drop("SET innodb_lock_wait_timeout = 1").await.unwrap();
    sender.append(&[keyed("4", "k")]).await.unwrap();
    sender.commit().await.unwrap();
    assert_eq!(claim.rows().len(), 2);
}

#[tokio::test]
async fn a_blocked_settlement_leaves_no_gap_lock_for_senders() {
    let database = Database::migrated().await.unwrap();
    let relay = TestRelay::start(&database).await;
    relay.send(&[keyed("1", "k")]).await;
    let published = relay.verdict(&relay.row("1").await, PUBLISHED);
    // At REPEATABLE READ, deleting a row that is already gone would lock the end of the table.
    let gone = PublishResult { seq: 1_000, ..published.clone() };
    database
        .run("INSERT INTO sendoff_tally (slot, published) SELECT lane, 0 FROM sendoff_lane")
        .await
        .unwrap();
    let mut obstacle = database.transaction().await;
    obstacle.query_drop("SELECT * FROM sendoff_tally FOR UPDATE").await.unwrap();
    let (outbox, id) = (relay.store.outbox(), relay.id.clone());
    let settling = tokio::spawn(async move { outbox.settle(&id, &[published, gone]).await });
    let waiting = "SELECT 1 FROM information_schema.processlist
        WHERE db = DATABASE() AND info LIKE 'INSERT INTO sendoff_tally%'";
    while database.query::<i64>(waiting).await.is_empty() {
        assert!(!settling.is_finished());
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let mut sender = database.transaction().await;
    sender.query_drop("SET innodb_lock_wait_timeout = 1").await.unwrap();
    sender.append(&[keyed("2", "k")]).await.unwrap();
    sender.commit().await.unwrap();
    obstacle.rollback().await.unwrap();
    assert_eq!(settling.await.unwrap().unwrap().published, 1);
}

#[tokio::test]
async fn no_write_of_the_relay_waits_for_an_uncommitted_send() {
    let database = Database::migrated().await.unwrap();
    let mut relay = TestRelay::start(&database).await;
    let mut sender = database.transaction().await;
    for id in ["1", "2", "3", "4"] {
        relay.send(&[keyed(id, "k")]).await;
        sender.append(&[keyed(&format!("{id} open"), "k")]).await.unwrap();
    }
    let (admin, first) = (relay.store.admin(), relay.row("1").await);
    relay.settle(&first, retry()).await;
    let (reason, error) = (QuarantineReason::Permanent, String::new());
    relay.settle(&first, Outcome::Quarantined { reason, error, holds: true }).await;
    assert_eq!(admin.discard(&Which::All).await.unwrap().released, 3);
    relay.renew().await.unwrap();
    let settled = relay.settle(&relay.row("2").await, Outcome::Published { releases: true }).await;
    assert_eq!(settled.released, 2);
    let rest: Vec<_> =
        relay.fetch().await.rows.iter().map(|r| relay.verdict(r, PUBLISHED)).collect();
    assert_eq!(relay.store.outbox().settle(&relay.id, &rest).await.unwrap().published, 2);
    // A rejected duplicate keeps its key locked, and the sweep skips it.
    database
        .run(
            "UPDATE sendoff_message_key SET sent_at = 1 WHERE id = '1' AND source = 'shop';
        UPDATE sendoff_message_key SET sent_at = 1 WHERE id = '2' AND source = 'shop'",
        )
        .await
        .unwrap();
    sender.append(&[keyed("1", "k")]).await.unwrap_err();
    assert_eq!(relay.store.outbox().sweep(100).await.unwrap(), 1);
    sender.commit().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_senders_meet_no_deadlock_and_keep_their_order() {
    let database = Arc::new(Database::migrated().await.unwrap());
    let relay = TestRelay::start(&database).await;
    let (senders, rounds) = (32, scaled(10, 100));
    let mut tasks = tokio::task::JoinSet::new();
    for sender in 0..senders {
        let database = Arc::clone(&database);
        tasks.spawn(async move {
            for n in 0..rounds {
                let mut transaction = database.transaction().await;
                let message = keyed(&format!("{n:04}-{sender}"), &sender.to_string());
                transaction.append(&[message]).await.unwrap();
                transaction.commit().await.unwrap();
            }
        });
    }
    let mut published: HashMap<String, Vec<String>> = HashMap::new();
    loop {
        while let Some(result) = tasks.try_join_next() {
            result.unwrap();
        }
        let rows = relay.fetch().await.rows;
        if rows.is_empty() && tasks.is_empty() {
            break;
        }
        for message in messages(&rows) {
            let of_key = published.entry(message.key().unwrap().to_owned()).or_default();
            of_key.push(message.id().to_owned());
        }
        let results: Vec<_> = rows.iter().map(|row| relay.verdict(row, PUBLISHED)).collect();
        relay.store.outbox().settle(&relay.id, &results).await.unwrap();
    }
    assert_eq!(published.len(), senders);
    assert!(published.values().all(|ids| ids.len() == rounds && ids.is_sorted()), "{published:?}");
}

#[tokio::test]
async fn the_horizon_waits_for_a_seq_that_commits_out_of_order() {
    let database = Database::migrated().await.unwrap();
    let relay = TestRelay::start(&database).await;
    relay.send(&[keyed("old", "other")]).await;
    relay.settle(&relay.row("old").await, PUBLISHED).await;
    let mut slow = database.transaction().await;
    slow.append(&[keyed("slow", "k")]).await.unwrap();
    // From 0 the lanes are read one by one, and from 1 as a range. The lane is empty at first.
    for key in ["other", "k"] {
        relay.send(&[keyed(&format!("{key} 1"), key), keyed(&format!("{key} 2"), key)]).await;
        for (after, lane_rows_max) in [(0, 100), (0, 1), (1, 100)] {
            let request = FetchRequest { lane_rows_max, ..relay.request(after) };
            let horizon = relay.store.outbox().look(&request).await.unwrap().horizon.unwrap();
            assert_eq!(horizon.oldest, 2, "{key} from {after}: {horizon:?}");
        }
    }
    let ranges: Vec<_> = relay.request(0).lanes.into_iter().map(|from| (from, 6)).collect();
    let senders = relay.store.outbox().open_senders(&ranges).await.unwrap().unwrap();
    assert_eq!(senders.iter().map(|one| (one.id, one.after)).collect::<Vec<_>>(), [(2, 1)]);
    assert_eq!(relay.store.outbox().still_open(&[1, 2, 3]).await.unwrap(), [2]);
    slow.commit().await.unwrap();
    assert!(relay.store.outbox().still_open(&[2]).await.unwrap().is_empty());
    for after in [0, 1] {
        let fetched = relay.store.outbox().look(&relay.request(after)).await.unwrap();
        let of_key = fetched.rows.iter().filter(|row| row.key.as_deref() == Some("k"));
        assert_eq!(ids(of_key), ["slow", "k 1", "k 2"]);
        assert!(fetched.horizon.is_some_and(|horizon| horizon.oldest == horizon.next));
    }
}

#[tokio::test]
async fn a_scan_that_one_lane_fills_does_not_hide_the_others() {
    let database = Database::migrated().await.unwrap();
    let relay = TestRelay::start(&database).await;
    relay.send(&(0..200).map(|n| keyed(&n.to_string(), "hot")).collect::<Vec<_>>()).await;
    database.run("ALTER TABLE sendoff_outbox AUTO_INCREMENT = 1000000").await.unwrap();
    relay.send(&[keyed("far", "cold")]).await;
    let (rows_max, lane_rows_max, known) = (30, 2, vec![2, 4]);
    let request = FetchRequest { rows_max, lane_rows_max, known, ..relay.request(1) };
    let fetched = relay.store.outbox().look(&request).await.unwrap();
    let mut found = ids(&fetched.rows);
    found.sort();
    assert_eq!((found, fetched.whole.len()), (vec!["2".into(), "4".into(), "far".into()], 63));

    // With room for the hot lane the scan suffices, and no lane counts as read to its end.
    let fetched =
        relay.store.outbox().look(&FetchRequest { lane_rows_max: 30, ..request }).await.unwrap();
    assert_eq!((fetched.rows.len(), fetched.truncated, fetched.whole.len()), (30, true, 0));
    assert!(fetched.horizon.is_some_and(|horizon| horizon.oldest == horizon.next));
}

#[tokio::test]
async fn an_idle_check_notices_work_and_a_reset_sequence() {
    let database = Database::migrated().await.unwrap();
    let relay = TestRelay::start(&database).await;
    let outbox = relay.store.outbox();
    let is_idle =
        async |after, within| outbox.is_idle(&relay.request(after).lanes, within).await.unwrap();
    assert!(is_idle(0, LONG).await);
    relay.send(&[keyed("1", "k")]).await;
    assert!(!is_idle(0, Duration::ZERO).await);
    relay.settle(&relay.row("1").await, retry()).await;
    assert!(is_idle(1, Duration::ZERO).await && !is_idle(1, LONG * 2).await);
    database.run("TRUNCATE sendoff_outbox").await.unwrap();
    assert!(!is_idle(1, Duration::ZERO).await);
}

#[tokio::test]
async fn a_reissued_seq_is_not_deleted_for_another_message() {
    let database = Database::migrated().await.unwrap();
    let relay = TestRelay::start(&database).await;
    relay.send(&[keyed("lost", "k")]).await;
    let lost = relay.row("lost").await;
    database.run("TRUNCATE sendoff_outbox").await.unwrap();
    relay.send(&[keyed("new", "k")]).await;
    assert_eq!(relay.settle(&lost, PUBLISHED).await.published, 0);
    assert_eq!(relay.row("new").await.seq, lost.seq);
}

#[tokio::test]
async fn many_held_rows_are_released_in_batches_and_in_order() {
    let database = Database::migrated().await.unwrap();
    let relay = TestRelay::start(&database).await;
    let sent: Vec<_> = (0..16_500).map(|n| keyed(&format!("{n:05}"), "k")).collect();
    relay.send(&sent[..1]).await;
    let first = relay.row("00000").await;
    relay.settle(&first, retry()).await;
    relay.send(&sent[1..]).await;
    database.run("UPDATE sendoff_outbox SET held = TRUE WHERE seq > 1").await.unwrap();
    let releases = || Outcome::Published { releases: true };
    assert_eq!(relay.settle(&first, releases()).await.released, 16_384);
    relay.send(&[keyed("later", "k")]).await;
    let rows = relay.fetch().await.rows;
    assert!(messages(&rows) == sent[1..=16_384], "the later message is blocked");
    let blockers: Vec<_> = rows.iter().filter(|row| row.blocker).collect();
    assert_eq!(ids(blockers.iter().copied()), ["16384"]);
    assert_eq!(relay.settle(blockers[0], releases()).await.released, 115);
}

#[tokio::test]
async fn locked_rows_and_tables_are_reported() {
    let database = Database::migrated().await.unwrap();
    let relay = TestRelay::start(&database).await;
    let outbox = relay.store.outbox();
    relay.send(&[keyed("1", "k")]).await;
    database.run("UPDATE sendoff_outbox SET created_at = created_at - 60000000").await.unwrap();
    assert_eq!(outbox.check_progress().await.unwrap().hint, None);
    let results = [relay.verdict(&relay.row("1").await, PUBLISHED)];

    let mut locker = database.transaction().await;
    locker.query_drop("SELECT * FROM sendoff_outbox FOR UPDATE").await.unwrap();
    for wait in [10, 500] {
        let result = outbox.try_settle(&relay.id, &results, Duration::from_millis(wait)).await;
        assert_eq!(result.unwrap_err().kind(), ErrorKind::Locked);
    }
    assert_eq!(outbox.check_progress().await.unwrap().hint.unwrap().cause, StallCause::Locked);

    locker.query_drop("LOCK TABLES sendoff_outbox WRITE").await.unwrap();
    let fault = outbox.check_progress().await.unwrap().fault.unwrap();
    assert_eq!((fault.cause, fault.blocks_reads), (StallCause::Locked, true));
    locker.query_drop("UNLOCK TABLES").await.unwrap();
    assert_eq!(outbox.settle(&relay.id, &results).await.unwrap().published, 1);
}

#[tokio::test]
async fn a_quiet_lane_that_a_scan_found_does_not_wait_for_the_backlog() {
    for (gap, is_fetched) in [(4_000, false), (6_000, true)] {
        let database = Database::migrated().await.unwrap();
        let relay = TestRelay::start(&database).await;
        relay.send(&Vec::from_iter((0..200).map(|id| keyed(&id.to_string(), "busy")))).await;
        database.run(&format!("ALTER TABLE sendoff_outbox AUTO_INCREMENT = {gap}")).await.unwrap();
        relay.send(&[keyed("quiet", "quiet")]).await;
        let request = FetchRequest { rows_max: 30, lane_rows_max: 20, ..relay.request(1) };
        let scan = FetchRequest { background: true, lane_rows_max: 1, ..request.clone() };
        assert_eq!(relay.store.outbox().look(&scan).await.unwrap().rows.len(), 2);
        let fetched = relay.store.outbox().look(&request).await.unwrap();
        assert_eq!(fetched.rows.iter().any(|row| row.seq >= gap), is_fetched);
    }
}
