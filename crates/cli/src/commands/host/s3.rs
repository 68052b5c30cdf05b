//! Tenants' S3 buckets, and the SQS queues that carry their notifications.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sendoff_amazon::{Amazon, AmazonOptions};
use sendoff_brokers::sqs::{SqsAddress, SqsOptions, SqsSubscription};
use sendoff_core::Result;
use sendoff_core::inbox::ConsumerName;
use sendoff_script::Tenant;
use sendoff_script::bucket::{Bucket, S3, S3Address};
use sendoff_script::host::{Intake, IntakeKind, Notified};

/// The prefix of notification consumers' names; the queue's name follows.
const CONSUMER: &str = "host-buckets";
const CHECK_WITHIN: Duration = Duration::from_secs(5);

/// Open buckets. Those in one region share connections.
#[derive(Debug, Default)]
pub(super) struct Buckets {
    regions: BTreeMap<Option<String>, Amazon>,
    notified: BTreeMap<SqsAddress, Vec<Notified>>,
}

impl Buckets {
    async fn amazon(&mut self, region: Option<&str>) -> Result<Amazon> {
        let region = region.map(str::to_owned);
        if let Some(amazon) = self.regions.get(&region) {
            return Ok(amazon.clone());
        }
        let options = AmazonOptions { region: region.clone(), ..AmazonOptions::default() };
        let amazon = Amazon::connect(options).await?;
        self.regions.insert(region, amazon.clone());
        Ok(amazon)
    }

    /// Adds a bucket to a tenant.
    pub(super) async fn open(
        &mut self,
        tenant: &mut Tenant,
        name: &str,
        url: &str,
        notifications: Option<&String>,
    ) -> Result<()> {
        let place: S3Address = url.parse()?;
        let amazon = self.amazon(place.region()).await?;
        let bucket = S3::new(place, &amazon, &format!("{}/{name}", tenant.name()));
        // Neither an outage nor one tenant's missing bucket stops the host from starting.
        if let Ok(Err(error)) = tokio::time::timeout(CHECK_WITHIN, bucket.list("", None, 1)).await {
            tracing::warn!(tenant = tenant.name(), bucket = name, %error, "cannot list the bucket");
        }
        tenant.buckets.insert(name.to_owned(), Arc::new(bucket.clone()));
        if let Some(queue) = notifications {
            let (tenant, name) = (tenant.name().to_owned(), name.to_owned());
            let notified = Notified { tenant, name, bucket };
            self.notified.entry(queue.parse()?).or_default().push(notified);
        }
        Ok(())
    }

    /// Subscribes to each notification queue.
    pub(super) async fn intakes(mut self) -> Result<Vec<Intake>> {
        let mut intakes = Vec::new();
        for (address, buckets) in std::mem::take(&mut self.notified) {
            let amazon = self.amazon(Some(address.region())).await?;
            intakes.push(Intake {
                name: ConsumerName::new(format!("{CONSUMER}/{}", address.queue()))?,
                subscription: Arc::new(SqsSubscription::new(
                    address,
                    &amazon,
                    SqsOptions::default(),
                )?),
                ordered: false,
                kind: IntakeKind::Objects(buckets),
            });
        }
        Ok(intakes)
    }
}
