//! Deliveries stay due when the database's clock is set back, however many there are.

use std::time::Duration;

use sendoff_core::store::delivery::WorkerReport;

use super::database::Server;
use super::lines::Lines;

async fn check(server: &Server) {
    const HOUR_US: i64 = 3_600_000_000;
    let mut lines = Lines::new(&server.migrated_database().await).await;
    let deliveries = lines.deliveries.clone();
    let beat = async || {
        deliveries
            .heartbeat("worker", Duration::from_secs(10), &WorkerReport::default())
            .await
            .unwrap()
    };
    beat().await;

    for count in [500, 501] {
        lines.append(0..count).await;
        lines
            .session
            .run(&format!("UPDATE sendoff_outbox_worker SET seen_at = seen_at + {HOUR_US}"))
            .await;
        lines.session.run(&format!("UPDATE sendoff_outbox_delivery SET run_at = run_at + {HOUR_US}, ready_at = ready_at + {HOUR_US}")).await;
        assert!(lines.claim().await.is_empty());

        beat().await;
        let rows = lines.claim().await;
        assert_eq!(rows.len(), count);
        lines.complete(&rows).await;
    }
}

#[tokio::test]
async fn all_deliveries_are_rewound_on_postgres() {
    check(&Server::postgres(&[])).await;
}

#[tokio::test]
async fn all_deliveries_are_rewound_on_mysql() {
    check(&Server::mysql(&[])).await;
}

#[tokio::test]
async fn all_deliveries_are_rewound_on_sqlite() {
    check(&Server::Sqlite(tempfile::tempdir().unwrap())).await;
}
