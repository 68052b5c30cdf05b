//! S3 and SQS fixtures on moto.

use std::time::Duration;

use aws_sdk_s3::types::{
    BucketLocationConstraint, CreateBucketConfiguration, Event, NotificationConfiguration,
    QueueConfiguration,
};
use aws_sdk_sqs::types::QueueAttributeName;
use sendoff_amazon::{Amazon, AmazonOptions, Credentials};
use sendoff_brokers::sqs::{SqsOptions, SqsSubscription};
use sendoff_conformance::servers;
use sendoff_script::bucket::{S3, S3Address};
use uuid::Uuid;

const REGION: &str = "eu-central-1";

/// One bucket and one queue, with clients that act as an external party.
pub(crate) struct Aws {
    amazon: Amazon,
    name: String,
    pub(crate) s3: aws_sdk_s3::Client,
    pub(crate) sqs: aws_sdk_sqs::Client,
}

impl Aws {
    pub(crate) async fn new() -> Self {
        Self::at(servers::amazon().unwrap()).await
    }

    pub(crate) async fn at(endpoint: String) -> Self {
        let options = AmazonOptions {
            region: Some(REGION.to_owned()),
            endpoint: Some(endpoint),
            credentials: Some(Credentials::new("test", "test", None, None, "test")),
            ..AmazonOptions::default()
        };
        let amazon = Amazon::connect(options).await.unwrap();
        let config = aws_sdk_s3::config::Builder::from(amazon.config()).force_path_style(true);
        let s3 = aws_sdk_s3::Client::from_conf(config.build());
        let sqs = aws_sdk_sqs::Client::new(amazon.config());
        Self { amazon, name: format!("scripts-{}", Uuid::new_v4().simple()), s3, sqs }
    }

    /// Creates the bucket if it is missing, and opens it.
    pub(crate) async fn bucket(&self, prefix: &str, writer: &str) -> S3 {
        let there = BucketLocationConstraint::EuCentral1;
        let location = CreateBucketConfiguration::builder().location_constraint(there).build();
        let made = self.s3.create_bucket().bucket(&self.name).create_bucket_configuration(location);
        drop(made.send().await);
        self.open(prefix, writer)
    }

    pub(crate) fn open(&self, prefix: &str, writer: &str) -> S3 {
        let address: S3Address = format!("s3://{}/{prefix}", self.name).parse().unwrap();
        S3::new(address, &self.amazon, writer)
    }

    /// Creates the queue and returns its URL.
    pub(crate) async fn queue(&self) -> String {
        let made = self.sqs.create_queue().queue_name(&self.name).send().await.unwrap();
        made.queue_url().unwrap().to_owned()
    }

    pub(crate) fn queue_name(&self) -> &str {
        &self.name
    }

    pub(crate) fn subscription(&self, visibility: Duration) -> SqsSubscription {
        let address = format!("sqs://{REGION}/{}", self.name).parse().unwrap();
        SqsSubscription::new(address, &self.amazon, SqsOptions { visibility }).unwrap()
    }

    /// Sends the bucket's object notifications to the queue.
    pub(crate) async fn notify(&self) {
        let arn = format!("arn:aws:sqs:{REGION}:123456789012:{}", self.name);
        let queue = QueueConfiguration::builder().queue_arn(arn).events(Event::S3ObjectCreated);
        let notifications = NotificationConfiguration::builder()
            .queue_configurations(queue.build().unwrap())
            .build();
        let put = self.s3.put_bucket_notification_configuration().bucket(&self.name);
        put.notification_configuration(notifications).send().await.unwrap();
    }

    /// Uploads an object as a partner would.
    pub(crate) async fn drop_object(&self, key: &str, data: &'static [u8]) {
        let put = self.s3.put_object().bucket(&self.name).key(key);
        put.body(aws_sdk_s3::primitives::ByteStream::from_static(data)).send().await.unwrap();
    }

    /// How many messages are in the queue, hidden ones included.
    ///
    /// The two counts are not taken at the same moment, so both can miss a message that becomes
    /// visible between them. A second reading finds it.
    pub(crate) async fn waiting(&self, url: &str) -> u64 {
        self.count_once(url).await.max(self.count_once(url).await)
    }

    async fn count_once(&self, url: &str) -> u64 {
        let asked = self.sqs.get_queue_attributes().queue_url(url);
        let all = asked.attribute_names(QueueAttributeName::All).send().await.unwrap();
        let of = |name| all.attributes().unwrap()[&name].parse::<u64>().unwrap();
        of(QueueAttributeName::ApproximateNumberOfMessages)
            + of(QueueAttributeName::ApproximateNumberOfMessagesNotVisible)
    }
}
