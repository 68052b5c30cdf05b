//! Work on deliveries that is too large for one transaction.

#![cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
#![expect(clippy::unwrap_used, reason = "an unexpected error fails the test")]

use std::time::Duration;

use sendoff_conformance::cases::scaled;
use sendoff_core::Message;
use sendoff_core::backend::Store;
use sendoff_core::barrier::{BATCH_HEADER, BarrierId, Plan};
use sendoff_core::store::delivery::{
    BatchAction, BatchCommand, BatchMember, Change, DeliveryFilter, DeliveryRow, Exchange,
    Membership, Original, Release, Subscribers, Update, Want,
};
use sendoff_core::time::Timestamp;

use crate::deliveries::{MySql, Postgres, Sqlite};
use crate::environment::Direct;
use crate::replacements::on_each_database;
use crate::schedules::{Database, migrated};

fn subscribers(count: usize) -> Subscribers {
    let mut all = Subscribers::default();
    (0..count).for_each(|number| all.add(&format!("s{number:03}"), "invoice"));
    all
}

async fn send(store: &Store, id: &str, body_bytes: usize) -> Original {
    let message = Message::builder("shop", "invoice").id(id).key(id).header(BATCH_HEADER, "import");
    insert(store, message.body(vec![7; body_bytes]).build().unwrap()).await
}

async fn insert(store: &Store, message: Message) -> Original {
    let id = message.id().to_owned();
    store.admin().send_all(&[message]).await.unwrap();

    Original::new(store.admin().find(&id, None).await.unwrap()[0].seq.unwrap(), None)
}

async fn rows(store: &Store) -> Vec<DeliveryRow> {
    store.deliveries().unwrap().list(&DeliveryFilter::first(1_000)).await.unwrap()
}

async fn complete(store: &Store, rows: &[DeliveryRow]) {
    let updates = Vec::from_iter(rows.iter().map(|row| Update::new(row, Change::Complete)));
    assert!(!store.deliveries().unwrap().update(&updates).await.unwrap().contains(&false));
}

async fn an_interrupted_copy_goes_on_where_it_stopped<S: Database>() {
    let (database, store) = migrated::<S>().await;
    let deliveries = store.deliveries().unwrap();
    let plan = Plan::builder(BarrierId::new("import").unwrap()).members(["large"]).build().unwrap();
    store.barriers().unwrap().create_barrier(&plan).await.unwrap().unwrap();

    // Two copies fit in a transaction. The index refuses the third, until the obstacle is gone.
    let obstacle = Subscribers::one("s002", vec!["invoice".parse().unwrap()]);
    deliveries.fan_out(&obstacle, &[send(&store, "obstacle", 0).await]).await.unwrap();
    database.run("CREATE UNIQUE INDEX one_each ON sendoff_outbox_delivery (subscriber)").await;

    let large = [send(&store, "large", 3 << 20).await];
    deliveries.fan_out(&subscribers(4), &large).await.unwrap_err();

    let mut first = rows(&store).await;
    assert!(first.iter().map(|row| &row.subscriber).eq(["s002", "s000", "s001"]));
    first[0].member = None;
    complete(&store, &first).await;

    let is_reported = || async {
        deliveries.backlog(Duration::ZERO).await.unwrap().contains_key(BatchAction::Report.topic())
    };
    assert!(!is_reported().await);

    let another_relay = database.open().unwrap().deliveries().unwrap();
    another_relay.fan_out(&subscribers(4), &large).await.unwrap();
    let rest = rows(&store).await;
    assert!(rest.iter().map(|row| &row.subscriber).eq(["s002", "s003"]));
    complete(&store, &rest).await;
    assert!(is_reported().await);

    deliveries.fan_out(&subscribers(5), &large).await.unwrap();
    assert!(rows(&store).await.is_empty());
}

async fn many_subscribers_get_a_large_body_a_few_at_a_time<S: Database>() {
    let (_database, store) = migrated::<S>().await;
    let deliveries = store.deliveries().unwrap();

    // MariaDB's default packet has 16 MiB, and must hold the statement too.
    let body_bytes = scaled(4 << 20, (16 << 20) - (64 << 10));
    let all = subscribers(scaled(5, 50));
    deliveries.fan_out(&all, &[send(&store, "large", body_bytes).await]).await.unwrap();

    let mut exchange = Exchange::default();
    exchange.bytes_max = 1 << 20;
    for queue in all.topics.into_keys() {
        exchange.wants.push(Want::Ready { queue, from: Timestamp::UNIX_EPOCH, rows_max: 10 });
    }

    let mut left = exchange.wants.len();
    while left > 0 {
        exchange.claim += 1;
        let claimed = deliveries.exchange(&exchange).await.unwrap().rows;
        assert_eq!(claimed.len(), scaled(4, 2).min(left));
        assert!(claimed.iter().all(|row| row.body.len() == body_bytes));

        left -= claimed.len();
        complete(&store, &claimed).await;
    }
    assert!(rows(&store).await.is_empty());
}

/// In hexadecimal, the errors are larger than MariaDB's default packet.
async fn many_long_failures_are_all_stored<S: Database>() {
    let (_database, store) = migrated::<S>().await;
    let deliveries = store.deliveries().unwrap();
    deliveries.fan_out(&subscribers(300), &[send(&store, "small", 0).await]).await.unwrap();

    let failure = |row: &DeliveryRow| {
        let mut release = Release::default();
        release.attempts = Some(1);
        release.error_detail = Some(row.subscriber.repeat(7_500));
        Update::new(row, release.into())
    };
    let mut updates = Vec::from_iter(rows(&store).await.iter().map(failure));

    let lost = [0, 150, 299];
    lost.iter().for_each(|index| updates[*index].claim = Some(1));
    let expected = Vec::from_iter((0..300).map(|index| !lost.contains(&index)));

    assert_eq!(deliveries.update(&updates).await.unwrap(), expected);
    assert!(rows(&store).await.iter().map(|row| row.attempts == 1).eq(expected));
}

async fn a_line_stays_claimed_until_all_of_its_changes_are_stored<S: Database>() {
    let (database, store) = migrated::<S>().await;
    let deliveries = store.deliveries().unwrap();
    for id in ["head", "outdated", "newest"] {
        let message = Message::builder("shop", "invoice").id(id).key("price").build().unwrap();
        deliveries.fan_out(&subscribers(1), &[insert(&store, message).await]).await.unwrap();
    }

    let mut claim = Exchange::default();
    claim.claim = 1;
    claim.wants.push(Want::Ready {
        queue: "s000".into(),
        from: Timestamp::UNIX_EPOCH,
        rows_max: 1,
    });
    deliveries.exchange(&claim).await.unwrap();

    // Each update is heavy enough for a transaction of its own, and the index refuses the second.
    let mut results = Exchange::default();
    for row in &rows(&store).await[..2] {
        let mut update = Update::new(row, Change::Supersede);
        update.size = 64 << 20;
        results.updates.push(update);
    }
    database.run("CREATE UNIQUE INDEX one_each ON sendoff_outbox_outcome (subscriber)").await;
    deliveries.exchange(&results).await.unwrap_err();

    let left = rows(&store).await;
    let claims = Vec::from_iter(left.iter().map(|row| (row.names.id.as_str(), row.claim)));
    assert_eq!(claims, [("head", Some(1)), ("newest", None)]);
}

async fn a_long_list_of_additions_is_not_read<S: Database>() {
    let (_database, store) = migrated::<S>().await;
    let deliveries = store.deliveries().unwrap();
    let forwarded = BatchMember::of("shop", "forwarded", br#"{"sendoff-batch":"import"}"#).unwrap();
    let addition = BatchCommand::new(BatchAction::Add, "import", vec!["added".to_owned()], None);

    for (count, expected) in [(512, Membership::Unlisted), (1, Membership::Undecided)] {
        let commands = Vec::from_iter((0..count).map(|_| addition.message().unwrap()));
        store.admin().send_all(&commands).await.unwrap();
        assert_eq!(
            deliveries.batches().unwrap().memberships(&[&forwarded]).await.unwrap(),
            [expected]
        );
    }
}

on_each_database!(
    an_interrupted_copy_goes_on_where_it_stopped,
    many_subscribers_get_a_large_body_a_few_at_a_time,
    many_long_failures_are_all_stored,
    a_line_stays_claimed_until_all_of_its_changes_are_stored,
    a_long_list_of_additions_is_not_read
);
