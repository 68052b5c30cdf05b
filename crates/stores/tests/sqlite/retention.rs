//! Expiry of retained messages in bounded batches, and an old relay on a newer schema.

use std::time::Duration;

use sendoff_core::store::{
    OutboxStore, Outcome, RelayId, RetainedQuery, Retention, RetentionAdmin,
};

use super::fixture::{Fixture, ids, message, result};

const HOUR: Duration = Duration::from_secs(3_600);

async fn retained_count(fixture: &Fixture) -> usize {
    let query = RetainedQuery { rows_max: 10_000, ..RetainedQuery::default() };
    fixture.store.kept(&query).await.unwrap().len()
}

#[tokio::test]
async fn retained_messages_expire_in_bounded_batches_even_with_retention_off() {
    let fixture = Fixture::open().await;
    fixture.store.set_retention(Retention::KeepFor(HOUR)).await.unwrap();
    let relay = RelayId::new();
    let epoch = fixture.take(&relay).await;
    let sent: Vec<_> = (0..100).map(|n| message(&format!("{n:03}"))).collect();
    fixture.send(&sent).await;
    let published = |row| result(epoch, row, Outcome::Published { releases: false });
    let results: Vec<_> = fixture.rows().await.iter().map(published).collect();
    fixture.store.settle(&relay, &results).await.unwrap();
    assert_eq!(fixture.store.sweep(1_000).await.unwrap(), 0);
    assert_eq!(retained_count(&fixture).await, 100);
    fixture.store.set_retention(Retention::DeleteBehind).await.unwrap();
    fixture
        .connection()
        .execute(
            "UPDATE sendoff_kept SET published_at = published_at - 3601000000 WHERE n <= 70",
            [],
        )
        .unwrap();
    assert_eq!(retained_count(&fixture).await, 30, "expired messages are not offered");
    assert_eq!(fixture.store.newest_kept(None, 100).await.unwrap().len(), 30);
    for left in [70, 40, 30, 30] {
        assert!(fixture.store.sweep(30).await.unwrap() <= 30);
        let count = "SELECT count(*) FROM sendoff_kept";
        let stored: i64 = fixture.connection().query_row(count, [], |row| row.get(0)).unwrap();
        assert_eq!(stored, left);
    }
}

/// Runs the statements of schema version 2 that version 3 could have broken.
#[tokio::test]
async fn a_relay_of_version_2_works_on_a_schema_of_version_4() {
    let fixture = Fixture::open().await;
    fixture.send(&[message("1"), message("2")]).await;
    let old = fixture.connection();
    old.execute(
        "INSERT INTO sendoff_relay (id, lease_until, started_at, host, boot_id, pid, pid_started)
         VALUES ('old', 9000000000000000, 0, NULL, NULL, 1, 1)
         ON CONFLICT (id) DO UPDATE SET lease_until = excluded.lease_until",
        [],
    )
    .unwrap();
    old.execute(
        "UPDATE sendoff_lane SET owner = 'old', epoch = epoch + 1, lease_until = 9000000000000000
          WHERE lane = 0",
        [],
    )
    .unwrap();
    old.execute("DELETE FROM sendoff_outbox WHERE seq = 1", []).unwrap();
    old.execute("UPDATE sendoff_total SET published = published + 1 WHERE one = 1", []).unwrap();
    let version: i64 = old
        .query_row("SELECT coalesce(max(version), 0) FROM sendoff_schema_version", [], |row| {
            row.get(0)
        })
        .unwrap();
    assert_eq!(version, 13);
    let relay = RelayId::new();
    assert!(fixture.lease(&relay, HOUR).await.lanes.is_empty(), "the old one has the lane");
    assert_eq!(ids(&fixture.rows().await), ["2"]);
    old.execute("UPDATE sendoff_lane SET owner = NULL WHERE lane = 0", []).unwrap();
    old.execute("DELETE FROM sendoff_relay WHERE id = 'old'", []).unwrap();
    assert_eq!(fixture.lease(&relay, HOUR).await.lanes.len(), 1);
}
