//! Tells the application when its worker stops being ready, and when it recovers.

use std::sync::Arc;
use std::time::Duration;

use sendoff::relay::Readiness;

use super::Application;
use super::protocol::Outgoing;

const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The start and a quick reconnection must not fail the application's health check.
const FAILED_CHECKS_MAX: u32 = 12;

pub(crate) async fn report_health(application: Arc<Application>, readiness: Readiness) {
    let (mut reported, mut failed_checks) = (true, 0_u32);
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        failed_checks = if readiness.is_ready() { 0 } else { failed_checks.saturating_add(1) };
        let ready = failed_checks < FAILED_CHECKS_MAX;
        if ready != reported && application.output.offer(&Outgoing::Health { ready }) {
            reported = ready;
        }
    }
}
