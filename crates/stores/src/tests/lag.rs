//! A delivery that has failed and then asked for a later retry counts as lag only while it holds others up.

use std::time::Duration;

use sendoff_core::store::delivery::DeliveryState;

use super::database::Server;
use super::lines::Lines;

const DAY: Duration = Duration::from_secs(86_400);

async fn lag(lines: &Lines) -> Duration {
    let counts = lines.deliveries.count(100).await.unwrap();
    counts.iter().find(|count| count.state == DeliveryState::Retrying).unwrap().oldest.unwrap()
}

async fn check(server: &Server) {
    let database = server.migrated_database().await;
    let mut lines = Lines::new(&database).await;
    lines.append([0, 1]).await;

    let postpone = format!(
        r#"UPDATE sendoff_outbox_delivery
              SET state = 'retrying', attempts = 1, failures = '[{{"asked":true}}]', sent_at = sent_at - {}"#,
        DAY.as_micros()
    );
    lines.session.run(&postpone).await;
    assert!(lag(&lines).await < DAY);

    // The count starts from the held deliveries while they are fewer than the holders.
    for _ in 0..2 {
        lines.append([0]).await;
        assert!(lag(&lines).await >= DAY);
    }
}

#[tokio::test]
async fn a_holders_age_counts_on_postgres() {
    check(&Server::postgres(&[])).await;
}

#[tokio::test]
async fn a_holders_age_counts_on_mysql() {
    check(&Server::mysql(&[])).await;
}

#[tokio::test]
async fn a_holders_age_counts_on_sqlite() {
    check(&Server::Sqlite(tempfile::tempdir().unwrap())).await;
}
