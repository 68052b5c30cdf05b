//! The diagnostic checks, and what the relay in this process adds to them.

use sendoff_core::store::doctor::Limits;
use sendoff_core::store::{Finding, StallCause};
use sendoff_core::time::{Clock, Timestamp};

use super::failure::Result;
use super::service::Service;
use crate::operations::doctor;

impl Service {
    /// When the checks ran, and their findings, worst first.
    pub(crate) async fn findings(&self) -> Result<(Timestamp, Vec<Finding>)> {
        let examine = async {
            let limits = Limits { lanes: !self.config.row_locks, ..Limits::default() };
            let mut findings = Vec::new();
            if let Ok(store) = self.store() {
                if store.doctor().is_err() {
                    store.check_schema().await?;
                }
                findings = doctor::examine(store, &limits).await;
            }
            for checks in &self.config.checks {
                findings.extend(checks.examine(&limits).await);
            }
            Ok((Clock::system().now(), findings))
        };
        let (at, mut findings) = self.findings.get(self.read(examine)).await?;
        // A target's own check may be cached, or may pass while the target refuses every publish.
        let targets = self.targets();
        let outages = targets.iter().filter_map(|one| Some((&one.name, one.error.as_ref()?)));
        let outages: Vec<_> = outages.map(|(name, error)| doctor::outage(name, error)).collect();
        let stall = Box::pin(self.diagnose())
            .await
            .filter(|stall| outages.is_empty() || stall.cause != StallCause::Target);
        findings.extend(outages);
        findings.extend(stall.as_ref().map(doctor::stalled));
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.grade));
        Ok((at, findings))
    }
}
