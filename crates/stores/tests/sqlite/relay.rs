//! The relay's store calls, in cases specific to the SQLite implementation.

use std::time::Duration;

use sendoff_core::Outbox;
use sendoff_core::store::{
    Ask, Content, FetchRequest, LaneLease, LeaseRequest, OutboxAdmin, OutboxStore, Outcome, Place,
    QuarantineReason, RelayId, Which,
};
use sendoff_core::time::Timestamp;
use sendoff_stores::sqlite::SqliteOptions;

use super::fixture::{
    Fixture, TIMEOUT, content, everything, ids, keyed, message, release, request, result,
};

fn retry(after: Duration) -> Outcome {
    Outcome::Retry { after, error: "no".to_owned(), attempts: 1, holds: true }
}

fn quarantine() -> Outcome {
    Outcome::Quarantined {
        reason: QuarantineReason::Permanent,
        error: "never".to_owned(),
        holds: true,
    }
}

#[tokio::test]
async fn one_lane_has_one_owner_and_every_change_of_owner_is_an_epoch() {
    let fixture = Fixture::open().await;
    let (one, other) = (RelayId::new(), RelayId::new());
    let grant = fixture.lease(&one, TIMEOUT).await;
    assert_eq!((grant.share, grant.lanes_total, grant.relays), (1, 1, 1));
    assert_eq!(grant.lanes[0].epoch, 1);
    assert_eq!(fixture.lease(&one, TIMEOUT).await.lanes[0].epoch, 1);
    assert!(fixture.lease(&other, TIMEOUT).await.lanes.is_empty());
    let back = LaneLease { floor: 77, ..grant.lanes[0] };
    let left = fixture.store.lease(&release(&one, back)).await.unwrap();
    assert!(left.lanes.is_empty());
    assert_eq!(left.relays, 1);
    let grant = fixture.lease(&other, TIMEOUT).await;
    assert_eq!((grant.lanes[0].epoch, grant.lanes[0].floor), (2, 77));
}

#[tokio::test]
async fn an_expired_lease_is_renewed_under_its_epoch_unless_another_relay_took_it() {
    let fixture = Fixture::open().await;
    let (one, other) = (RelayId::new(), RelayId::new());
    let short = Duration::from_millis(1);
    let lane = fixture.lease(&one, short).await.lanes[0];
    std::thread::sleep(Duration::from_millis(5));
    let keep = LeaseRequest { keep: vec![lane], ..request(&one, short, Ask::Share) };
    assert_eq!(fixture.store.lease(&keep).await.unwrap().lanes[0].epoch, 1);
    std::thread::sleep(Duration::from_millis(5));
    assert_eq!(fixture.lease(&other, TIMEOUT).await.lanes[0].epoch, 2);
    assert!(fixture.store.lease(&keep).await.unwrap().lanes.is_empty());
}

#[tokio::test]
async fn a_fetch_respects_the_byte_limit_but_always_returns_the_first_row() {
    let fixture = Fixture::open().await;
    let outbox = Outbox::new("shop");
    let sized = |id: &str, bytes: usize| {
        let message = outbox.message("t").id(id).body(vec![7; bytes]);
        message.build().unwrap()
    };
    fixture
        .send(&[sized("large", 3 << 20), sized("a", 10_000), sized("b", 100), sized("c", 10_000)])
        .await;
    let request = |after: i64, bytes_max: usize| {
        let mut request = everything();
        request.lanes[0].after = after;
        FetchRequest { bytes_max, ..request }
    };
    let first = fixture.store.look(&request(0, 1_000)).await.unwrap();
    assert_eq!(ids(&first.rows), ["large"]);
    assert!(first.truncated);
    let next = fixture.store.look(&request(first.rows[0].seq, 11_000)).await.unwrap();
    assert_eq!(ids(&next.rows), ["a", "b"]);
    assert!(next.truncated);
    let last = fixture.store.look(&request(next.rows[1].seq, 11_000)).await.unwrap();
    assert_eq!(ids(&last.rows), ["c"]);
    assert!(!last.truncated);
}

#[tokio::test]
async fn followers_are_held_at_once_and_later_ones_are_found_blocked() {
    let fixture = Fixture::open().await;
    let relay = RelayId::new();
    let epoch = fixture.take(&relay).await;
    fixture.send(&[keyed("a", "k"), keyed("b", "k"), keyed("x", "other")]).await;
    let rows = fixture.rows().await;
    fixture.settle(&relay, epoch, &rows[0], retry(Duration::ZERO)).await;
    fixture.send(&[keyed("c", "k")]).await;

    let rows = fixture.rows().await;
    let seen: Vec<(bool, bool, bool)> = rows
        .iter()
        .map(|row| (matches!(row.content, Content::Blocked), row.blocker, row.waiting))
        .collect();
    // x, then c blocked by the failed a, then a, whose retry is due.
    assert_eq!(seen, [(false, false, false), (true, false, false), (false, true, true)]);
    assert_eq!((content(&rows[2]).id(), rows[2].attempts), ("a", 1));

    fixture.settle(&relay, epoch, &rows[1], Outcome::Held).await;
    assert_eq!(ids(&fixture.rows().await), ["x", "a"]);
    let found = &fixture.store.find("c", None).await.unwrap()[0];
    assert_eq!(found.place, Place::Held);
    assert_eq!(found.held_behind.as_deref(), Some("a"));
    let published = Outcome::Published { releases: true };
    let settled = fixture.settle(&relay, epoch, &rows[2], published).await;
    assert_eq!((settled.published, settled.released), (1, 2));
    assert_eq!(ids(&fixture.rows().await), ["b", "x", "c"]);
}

#[tokio::test]
async fn a_follower_far_behind_is_found_blocked() {
    let fixture = Fixture::open().await;
    let relay = RelayId::new();
    let epoch = fixture.take(&relay).await;
    let mut messages = vec![keyed("failing", "k"), keyed("near", "k")];
    messages.extend((0..33_000).map(|n| message(&n.to_string())));
    messages.push(keyed("far", "k"));
    fixture.send(&messages).await;
    let rows = fixture.rows().await;
    fixture.settle(&relay, epoch, &rows[0], retry(TIMEOUT)).await;
    let mut request = everything();
    request.lanes[0].after = rows[0].seq + 32_990;
    let rows = fixture.store.look(&request).await.unwrap().rows;
    let far = rows.last().unwrap();
    assert!(matches!(far.content, Content::Blocked));
    assert_eq!(fixture.store.stats().await.unwrap().held, 1, "the near one is held");
    fixture.settle(&relay, epoch, far, Outcome::Held).await;
    assert_eq!(fixture.store.stats().await.unwrap().held, 2);
}

#[tokio::test]
async fn a_key_that_is_not_text_can_be_held_and_released() {
    let fixture = Fixture::open().await;
    let relay = RelayId::new();
    let epoch = fixture.take(&relay).await;
    let service = fixture.connection();
    for id in ["a", "b"] {
        service
            .execute(
                "INSERT INTO sendoff_outbox (id, source, topic, key)
                 VALUES (?1, 's', 't', CAST(x'ff' AS TEXT))",
                [id],
            )
            .unwrap();
    }
    let rows = fixture.rows().await;
    fixture.settle(&relay, epoch, &rows[0], quarantine()).await;
    let rows = fixture.rows().await;
    assert!(matches!(rows[0].content, Content::Blocked));
    fixture.settle(&relay, epoch, &rows[0], Outcome::Held).await;
    assert!(fixture.rows().await.is_empty());
    assert_eq!(fixture.store.quarantined(0, 9).await.unwrap()[0].holds, 1);
    // A lease call checks held keys, and must not fail on this one.
    fixture.take(&relay).await;
    let changed = fixture.store.discard(&Which::All).await.unwrap();
    assert_eq!((changed.messages, changed.released), (1, 1));
    assert_eq!(fixture.rows().await.len(), 1);
}

#[tokio::test]
async fn rows_whose_blocker_was_deleted_by_hand_are_released_one_by_one_after_the_next_lease() {
    let fixture = Fixture::open().await;
    let relay = RelayId::new();
    let epoch = fixture.take(&relay).await;
    let (a, b, c) = (keyed("a", "k"), keyed("b", "k"), keyed("c", "k"));
    fixture.send(&[a, b, c, keyed("d", "l"), keyed("e", "l")]).await;
    let rows = fixture.rows().await;
    fixture.settle(&relay, epoch, &rows[0], quarantine()).await;
    fixture.settle(&relay, epoch, &rows[3], quarantine()).await;
    assert_eq!(fixture.store.stats().await.unwrap().held, 3);
    fixture.connection().execute("DELETE FROM sendoff_outbox WHERE id = 'a'", []).unwrap();
    assert!(fixture.rows().await.is_empty());
    fixture.take(&relay).await;
    let rows = fixture.rows().await;
    assert_eq!(ids(&rows), ["b"], "c waits for it, and e still for d");
    assert!(rows[0].blocker);
    let published = Outcome::Published { releases: true };
    assert_eq!(fixture.settle(&relay, epoch, &rows[0], published).await.released, 1);
    assert_eq!(ids(&fixture.rows().await), ["c"]);
}

#[tokio::test]
async fn requeueing_keeps_the_order_of_a_key_and_discarding_releases_it() {
    let fixture = Fixture::open().await;
    let relay = RelayId::new();
    let epoch = fixture.take(&relay).await;
    fixture.send(&[keyed("a", "k"), keyed("b", "k")]).await;
    let rows = fixture.rows().await;
    fixture.settle(&relay, epoch, &rows[0], quarantine()).await;
    fixture.settle(&relay, epoch, &rows[1], Outcome::Held).await;
    let changed = fixture.store.requeue(&Which::All).await.unwrap();
    assert_eq!((changed.messages, changed.released), (1, 0));
    let rows = fixture.rows().await;
    assert_eq!(ids(&rows), ["a"], "b waits for it still");
    assert_eq!((rows[0].attempts, rows[0].blocker), (0, true));
    fixture.settle(&relay, epoch, &rows[0], quarantine()).await;
    let changed = fixture.store.discard(&Which::All).await.unwrap();
    assert_eq!((changed.messages, changed.released), (1, 1));
    assert_eq!(ids(&fixture.rows().await), ["b"]);
    assert_eq!(fixture.store.find("a", None).await.unwrap()[0].place, Place::Gone);
}

#[tokio::test]
async fn requeue_and_discard_cover_every_page() {
    let fixture = Fixture::open().await;
    let relay = RelayId::new();
    let epoch = fixture.take(&relay).await;
    let messages: Vec<_> = (0..2_500).map(|n| message(&n.to_string())).collect();
    fixture.send(&messages).await;
    let results: Vec<_> =
        fixture.rows().await.iter().map(|row| result(epoch, row, quarantine())).collect();
    fixture.store.settle(&relay, &results).await.unwrap();
    assert_eq!(fixture.store.stats().await.unwrap().quarantined, 2_500);
    let other = Which::Reason(QuarantineReason::TooLarge);
    assert_eq!(fixture.store.requeue(&other).await.unwrap().messages, 0);
    let this = Which::Reason(QuarantineReason::Permanent);
    assert_eq!(fixture.store.requeue(&this).await.unwrap().messages, 2_500);
    assert_eq!(fixture.rows().await.len(), 2_500);
}

#[tokio::test]
async fn waiting_rows_are_fetched_by_due_time_and_the_next_is_reported() {
    let fixture = Fixture::open().await;
    let outbox = Outbox::new("shop");
    let at = |id: &str, micros: i64| {
        let due = Timestamp::from_microsecond(micros).unwrap();
        outbox.message("t").id(id).due_at(due).build().unwrap()
    };
    let now: i64 = fixture
        .connection()
        .query_row("SELECT unixepoch('now') * 1000000", [], |row| row.get(0))
        .unwrap();
    fixture
        .send(&[
            at("late", now + 3_600_000_000),
            at("second", 1_001),
            at("first", 1_000),
            message("ready"),
        ])
        .await;
    let fetched = fixture.fetch().await;
    assert_eq!(ids(&fetched.rows), ["ready", "first", "second"]);
    let wait = fetched.next_due_in.unwrap();
    assert!(wait > Duration::from_secs(3_500) && wait <= Duration::from_secs(3_600));
    assert!(!fetched.truncated);

    let bounded = FetchRequest { rows_max: 1, ready: false, ..everything() };
    let fetched = fixture.store.look(&bounded).await.unwrap();
    assert_eq!(ids(&fetched.rows), ["first"]);
    assert_eq!(fetched.next_due_in, Some(Duration::ZERO));
    assert_eq!(fetched.horizon, None);
    let known = FetchRequest { known: vec![fetched.rows[0].seq], ..bounded };
    assert_eq!(ids(&fixture.store.look(&known).await.unwrap().rows), ["second"]);
}

#[tokio::test]
async fn a_sweep_deletes_expired_keys_and_skips_those_of_pending_messages() {
    let fixture =
        Fixture::with(SqliteOptions { horizon: Duration::ZERO, ..SqliteOptions::default() }).await;
    let relay = RelayId::new();
    let epoch = fixture.take(&relay).await;
    let messages: Vec<_> = (0..60).map(|n| message(&n.to_string())).collect();
    fixture.send(&messages).await;
    let rows = fixture.rows().await;
    // The first forty stay. A sweep of two rows scans at most eight.
    let results: Vec<_> = rows[40..]
        .iter()
        .map(|row| result(epoch, row, Outcome::Published { releases: false }))
        .collect();
    fixture.store.settle(&relay, &results).await.unwrap();
    std::thread::sleep(Duration::from_millis(2));
    let mut swept = 0;
    for _ in 0..20 {
        let now = fixture.store.sweep(2).await.unwrap();
        assert!(now <= 2);
        swept += now;
    }
    assert_eq!(swept, 20);
    assert_eq!(fixture.rows().await.len(), 40);
    // A remaining key still rejects a duplicate, and a swept one can be reused.
    assert!(fixture.store.send_all(&[message("0")]).await.is_err());
    fixture.send(&[message("59")]).await;
}

#[tokio::test]
async fn a_message_key_within_its_horizon_is_not_swept() {
    let fixture = Fixture::open().await;
    let relay = RelayId::new();
    let epoch = fixture.take(&relay).await;
    fixture.send(&[message("a")]).await;
    let published = Outcome::Published { releases: false };
    fixture.settle(&relay, epoch, &fixture.rows().await[0], published).await;
    assert_eq!(fixture.store.sweep(10).await.unwrap(), 0);
    fixture
        .connection()
        .execute("UPDATE sendoff_message_key SET sent_at = sent_at - 8 * 86400000000 - 1", [])
        .unwrap();
    assert_eq!(fixture.store.sweep(10).await.unwrap(), 1);
    assert!(fixture.store.find("a", None).await.unwrap().is_empty());
}
