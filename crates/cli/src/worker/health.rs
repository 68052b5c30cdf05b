//! Tells the application whether its worker is alive and ready.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::relay::Readiness;

use super::Application;
use super::protocol::Outgoing;

const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The start and a quick reconnection must not fail the application's health check.
const FAILED_CHECKS_MAX: u32 = 12;

const HEARTBEAT_EVERY: Duration = Duration::from_secs(2);
/// By then, other workers have long taken over the claims, so nothing is gained by waiting.
const SILENT_LEASES_MAX: u32 = 3;
/// A short lease must not get a relay killed on a busy machine.
const SILENCE_ALWAYS_ALLOWED: Duration = Duration::from_secs(10);

/// Lets the application tell a frozen relay from an idle one.
pub(crate) async fn send_heartbeats(application: Arc<Application>, lease: Duration) {
    let silence_max = lease.saturating_mul(SILENT_LEASES_MAX).max(SILENCE_ALWAYS_ALLOWED);
    let silence_max_ms = u64::try_from(silence_max.as_millis()).unwrap_or(u64::MAX);

    loop {
        application.output.offer(&Outgoing::Heartbeat { silence_max_ms });
        tokio::time::sleep(HEARTBEAT_EVERY).await;
    }
}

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
