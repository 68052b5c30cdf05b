//! A `[tenant.NAME]` table of `host.toml`. Errors start with the key inside the table.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use sendoff_script::host::Resident;
use sendoff_script::{Limits, Tenant, check_allowed_host, check_name};
use serde::Deserialize;

use super::callbacks::Callbacks;
use super::listen::Tokens;
use super::resources::{BucketEntry, Resources, check_disjoint};
use super::schedule::ScheduleEntry;
use super::secrets::SecretSources;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TenantTable {
    scripts: PathBuf,
    #[serde(default)]
    pub(super) queue: bool,
    max_data_ops: Option<u32>,
    cpu_ms: Option<u64>,
    wall_ms: Option<u64>,
    memory_mb: Option<usize>,
    log_lines: Option<usize>,
    #[serde(default)]
    buckets: BTreeMap<String, BucketEntry>,
    #[serde(default)]
    http: Http,
    #[serde(default)]
    schedule: BTreeMap<String, ScheduleEntry>,
    #[serde(default)]
    pub(super) secrets: SecretSources,
    #[serde(default)]
    pub(super) callback_tokens: Tokens,
    #[serde(default)]
    pub(super) callbacks: Callbacks,
}

/// Where and how a tenant's scripts may send requests.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Http {
    #[serde(default)]
    allow: Vec<String>,
    #[serde(default)]
    private: bool,
    timeout_ms: Option<u64>,
}

impl Http {
    fn check(&self, tenant: &str) -> Result<(), String> {
        for (number, entry) in (1..).zip(&self.allow) {
            check_allowed_host(entry).map_err(|error| format!("allow, entry {number}: {error}"))?;
        }
        if !self.allow.is_empty() && !cfg!(feature = "webhook") {
            tracing::warn!("tenant.{tenant}.http.allow: requests need the feature webhook");
        }
        if self.timeout_ms.is_some_and(|timeout| !(1..=120_000).contains(&timeout)) {
            return Err("timeout_ms must be between 1 and 120000".to_owned());
        }
        Ok(())
    }
}

impl TenantTable {
    /// Checks the table without opening anything. Paths are relative to `folder`.
    pub(super) fn check(&self, name: &str, folder: &Path, listens: bool) -> Result<(), String> {
        self.callback_tokens.check("callback_tokens")?;
        if !listens && !self.callback_tokens.0.is_empty() {
            return Err("callback_tokens needs a section [http]".to_owned());
        }
        if !listens && !self.callbacks.is_empty() {
            return Err("callbacks needs a section [http]".to_owned());
        }
        self.http.check(name).map_err(|what| format!("http.{what}"))?;
        self.secrets.check()?;
        self.callbacks.check(&self.secrets)?;
        check_disjoint(folder, &self.buckets).map_err(|what| format!("buckets.{what}"))
    }

    /// Configures `tenant` and opens its buckets. Each secret has its name as its value.
    pub(super) async fn resident(
        &self,
        mut tenant: Tenant,
        folder: &Path,
        resources: &mut Resources,
    ) -> Result<Resident, String> {
        tenant.limits = self.limits();
        tenant.queue = self.queue;
        tenant.http_hosts.clone_from(&self.http.allow);
        tenant.http_private = self.http.private;
        tenant.http_timeout = self.http.timeout_ms.map(Duration::from_millis);
        for name in self.secrets.names() {
            tenant.set_secret(name, name).map_err(|error| format!("secrets.{name}: {error}"))?;
        }
        let mut watched = BTreeMap::new();
        for (bucket, entry) in &self.buckets {
            let wrong = |error: sendoff_core::Error| format!("buckets.{bucket}: {error}");
            check_name("bucket", bucket).map_err(wrong)?;
            let opened = resources.open(folder, &mut tenant, bucket, entry).await.map_err(wrong)?;
            watched.extend(opened.map(|folder| (bucket.clone(), folder)));
        }
        let mut schedules = Vec::new();
        for (script, entry) in &self.schedule {
            let cron = check_name("script", script).and_then(|()| entry.cron());
            schedules.push((script.clone(), cron.map_err(|e| format!("schedule.{script}: {e}"))?));
        }
        Ok(Resident { tenant, scripts: folder.join(&self.scripts), watched, schedules })
    }

    pub(super) fn limits(&self) -> Limits {
        let mut limits = Limits::default();
        if let Some(ops) = self.max_data_ops {
            limits.data_ops_max = ops;
        }
        if let Some(cpu) = self.cpu_ms {
            limits.cpu = Duration::from_millis(cpu);
        }
        if let Some(wall) = self.wall_ms {
            limits.wall = Duration::from_millis(wall);
        }
        if let Some(memory) = self.memory_mb {
            limits.memory_bytes = memory.saturating_mul(1 << 20);
        }
        if let Some(lines) = self.log_lines {
            limits.log_lines_max = lines;
        }
        limits
    }
}
