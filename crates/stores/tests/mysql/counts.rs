//! Counts for the console and doctor stop at a bound; those for `status` are exact.

#![allow(clippy::unwrap_used, reason = "a failed set-up fails the test")]

use sendoff_conformance::OutboxSubject;
use sendoff_core::store::PauseScope;
use sendoff_core::store::doctor::Limits;

use super::database::{Database, open};

/// A database with 6,000 messages, on which `sql` has run.
async fn filled(sql: &str) -> Database {
    let database = Database::empty().await.unwrap();
    database.open().await.unwrap().admin().migrate().await.unwrap();
    let rows: Vec<_> = (0..6_000).map(|n| format!("({n}, 'shop', 't')")).collect();
    let insert =
        format!("INSERT INTO sendoff_outbox (id, source, topic) VALUES {}", rows.join(","));
    database.run(&format!("{insert}; {sql}")).await.unwrap();
    database
}

#[tokio::test]
async fn doctor_stops_counting_and_says_so() {
    let database =
        filled("UPDATE sendoff_outbox SET quarantined_at = 1, quarantine_reason = 'permanent'")
            .await;
    let store = open(&database.url).unwrap();
    let findings = store.doctor().unwrap().examine(&Limits::default()).await;
    let found = &findings.iter().find(|one| one.check == "quarantined").unwrap().found;
    assert!(found.starts_with("at least 5,000 "), "{found}");
    assert_eq!(store.admin().stats().await.unwrap().quarantined, 6_000);
}

#[tokio::test]
async fn a_pause_is_counted_up_to_the_bound() {
    let park = format!(
        "UPDATE sendoff_outbox SET retry_at = {};
         INSERT INTO sendoff_outbox_blocker SELECT seq, NULL, 'pause:target:main' FROM sendoff_outbox",
        i64::MAX
    );
    let database = filled(&park).await;
    let store = open(&database.url).unwrap();
    let pauses = store.pauses().unwrap();
    pauses.pause(&PauseScope::Target("main".to_owned()), "").await.unwrap();
    assert_eq!(pauses.pauses_up_to(100).await.unwrap()[0].parked, 100);
    assert_eq!(pauses.pauses().await.unwrap()[0].parked, 6_000);
}
