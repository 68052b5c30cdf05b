//! Scheduled calls on a running host.

use sendoff_core::store::OutboxAdmin;
use sendoff_script::host::HostSettings;

use crate::script::fixture::Fixture;
use crate::script::harness::{Dirs, Running, send, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scheduled_script_without_on_schedule_is_quarantined() {
    let (dirs, scratch) = (Dirs::new(), Fixture::new().await);
    let resident = dirs.resident("acme", "function on_queue() end");
    let host = Running::begin(&scratch.store, vec![resident], &HostSettings::default());
    send(&*scratch.store, "acme.$schedule.default", ["tick".to_owned()]).await;
    let quarantined = async || scratch.store.quarantined(0, 1).await.unwrap().pop();
    until("it is quarantined", async || quarantined().await.is_some()).await;
    let call = format!("{:?}", quarantined().await.unwrap().error);
    assert!(call.contains("has no function on_schedule"), "{call}");
    host.end().await;
}
