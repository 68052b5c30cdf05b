//! The host's external resources: buckets, their notifications, and the external queue.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use sendoff_brokers::target_drivers;
use sendoff_core::backend::Options;
use sendoff_core::inbox::ConsumerName;
use sendoff_core::{Error, Result};
use sendoff_script::Tenant;
use sendoff_script::bucket::{Bucket, Folder};
use sendoff_script::host::{ExternalQueue, Intake, IntakeKind};
use serde::de::{self, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::target::subscriber;

/// The consumer name for the external queue.
const QUEUE: &str = "host-queue";

/// `[queue]`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Queue {
    url: String,
    tenant: Option<String>,
}

impl Queue {
    /// Returns the external queue's URL and tenants, or `None` if only the store's outbox is used.
    pub(super) fn source(
        &self,
        tenants: BTreeSet<String>,
    ) -> Result<Option<(&str, ExternalQueue)>, String> {
        let Self { url, tenant } = self;
        if let Some(name) = tenant.as_ref().filter(|name| !tenants.contains(*name)) {
            return Err(format!("queue.tenant is {name}, which is not a tenant in this file"));
        }
        if url == "store:" {
            let what = "queue.tenant is for external queues; with store: the topic's first part is the tenant";
            return if tenant.is_some() { Err(what.to_owned()) } else { Ok(None) };
        }
        let checked = target_drivers()
            .driver(url)
            .and_then(|driver| subscriber(&*driver).and(driver.address(url)));
        checked.map_err(|error| format!("queue.url must be store: or a broker's URL: {error}"))?;
        let only = tenants.first().filter(|_| tenants.len() == 1).cloned();
        Ok(Some((url, ExternalQueue { otherwise: tenant.clone().or(only), tenants })))
    }
}

/// A bucket: an address, or a table that contains one.
#[derive(Debug)]
pub(super) struct BucketEntry(BucketTable);

/// `#[serde(untagged)]` would hide which key is wrong.
impl<'de> Deserialize<'de> for BucketEntry {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(AddressOrTable).map(Self)
    }
}

struct AddressOrTable;

impl<'de> Visitor<'de> for AddressOrTable {
    type Value = BucketTable;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a bucket's URL, or a table with one")
    }

    fn visit_str<E: de::Error>(self, url: &str) -> Result<BucketTable, E> {
        Ok(BucketTable { url: url.to_owned(), ..BucketTable::default() })
    }

    fn visit_map<A: MapAccess<'de>>(self, from: A) -> Result<BucketTable, A::Error> {
        BucketTable::deserialize(de::value::MapAccessDeserializer::new(from))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct BucketTable {
    url: String,
    events: Option<bool>,
    notifications: Option<String>,
    temporary_suffixes: Option<Vec<String>>,
    quiet_ms: Option<u64>,
}

impl BucketTable {
    /// Explains an option that has no effect. Released files may have one.
    fn unused_option(&self) -> Option<&'static str> {
        let is_notified = self.notifications.is_some();
        match self.events? {
            false if is_notified || self.has_upload_options() => Some(
                "with `events = false`, `notifications`, `temporary_suffixes` and `quiet_ms` have no effect",
            ),
            true if self.url.starts_with("s3://") && !is_notified => {
                Some("without `notifications`, an S3 bucket raises no events")
            }
            _ => None,
        }
    }

    fn has_upload_options(&self) -> bool {
        self.temporary_suffixes.is_some() || self.quiet_ms.is_some()
    }
}

/// Checks that no bucket's folder is, or lies inside, the folder of another bucket that raises
/// events. A script's writes to the inner one would raise events in the outer one.
pub(super) fn check_disjoint(
    beside: &Path,
    buckets: &BTreeMap<String, BucketEntry>,
) -> Result<(), String> {
    let folder = |BucketEntry(table): &BucketEntry| {
        Some((beside.join(table.url.strip_prefix("folder:")?), table.events != Some(false)))
    };
    let folders: Vec<_> =
        buckets.iter().filter_map(|(name, entry)| Some((name, folder(entry)?))).collect();
    for (inner, (path, _)) in &folders {
        let mut watched = folders.iter().filter(|(other, (_, events))| *events && other != inner);
        if let Some((outer, _)) = watched.find(|(_, (other, _))| path.starts_with(other)) {
            return Err(format!("{inner} is inside {outer}; use separate folders"));
        }
    }
    Ok(())
}

/// The buckets opened so far.
#[derive(Debug, Default)]
pub(super) struct Resources {
    #[cfg(feature = "s3")]
    s3: super::s3::Buckets,
}

impl Resources {
    /// Adds a bucket to a tenant, and returns the folder to watch if it is one that raises events.
    /// Paths are relative to `beside`.
    ///
    /// # Errors
    /// If the address is invalid, or the bucket cannot be opened.
    pub(super) async fn open(
        &mut self,
        beside: &Path,
        tenant: &mut Tenant,
        name: &str,
        entry: &BucketEntry,
    ) -> Result<Option<Folder>> {
        let refuse = |what: &str| Err(Error::invalid("opening a bucket", what));
        if let Some(why) = entry.0.unused_option() {
            tracing::warn!("tenant.{}.buckets.{name}: {why}", tenant.name());
        }
        let BucketTable { url, events, notifications, temporary_suffixes, quiet_ms } = &entry.0;
        let has_events = events.unwrap_or(true);
        if url.starts_with("s3://") {
            if entry.0.has_upload_options() {
                return refuse("`temporary_suffixes` and `quiet_ms` apply to folders only");
            }
            #[cfg(feature = "s3")]
            return self
                .s3
                .open(tenant, name, url, notifications.as_ref().filter(|_| has_events))
                .await
                .map(|()| None);
            #[cfg(not(feature = "s3"))]
            return Err(crate::exit::not_built("opening a bucket", "s3"));
        }
        let Some(path) = url.strip_prefix("folder:").filter(|path| !path.is_empty()) else {
            return refuse("it must be folder:PATH or s3://BUCKET/PREFIX");
        };
        if notifications.is_some() {
            return refuse("folders are watched directly and take no `notifications`");
        }
        let mut folder = Folder::open(&beside.join(path))?;
        if let Some(suffixes) = temporary_suffixes {
            folder = folder.with_temporary_suffixes(suffixes)?;
        }
        if let Some(quiet_ms) = quiet_ms {
            folder = folder.with_quiet_period(Duration::from_millis(*quiet_ms));
        }
        tenant.buckets.insert(name.to_owned(), Arc::new(folder.clone()) as Arc<dyn Bucket>);
        Ok(has_events.then_some(folder))
    }

    /// Subscribes to bucket notifications and to the external queue.
    pub(super) async fn intakes(
        self,
        queue: Option<(&str, ExternalQueue)>,
        options: &Options,
    ) -> Result<Vec<Intake>> {
        let mut intakes = Vec::new();
        #[cfg(feature = "s3")]
        intakes.extend(self.s3.intakes().await?);
        if let Some((url, queue)) = queue {
            let name = ConsumerName::new(QUEUE)?;
            let driver = target_drivers().driver(url)?;
            let subscriber = subscriber(&*driver)?;
            let subscription = subscriber.subscribe(url, &name, options).await?;
            let ordered = subscriber.is_ordered();
            intakes.push(Intake { name, subscription, ordered, kind: IntakeKind::Foreign(queue) });
        }
        Ok(intakes)
    }
}
