//! Creates missing topics, as Kafka Connect does with `topic.creation.*`.

use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::error::RDKafkaErrorCode as Code;
use rdkafka::metadata::Metadata;
use tokio::runtime::Handle;

use super::creation_rule::Rule;
use super::diagnosis::Diagnosis;
use super::login::TokenAdmin;
use super::properties::Properties;

pub(super) struct Creator {
    rules: Vec<Rule>,
    config: ClientConfig,
    token_admin: Option<TokenAdmin>,
    timeout: Duration,
}

impl Creator {
    pub(super) fn new(properties: &Properties) -> Self {
        Self {
            rules: properties.creation.clone(),
            config: properties.config(&[]),
            token_admin: properties.token_admin(),
            timeout: properties.delivery_timeout,
        }
    }

    /// Blocks. Returns whether the topic exists now.
    pub(super) fn create(&self, cluster: &Metadata, topic: &str) -> bool {
        let Some(rule) = self.rules.iter().find(|rule| rule.matches(topic)) else { return false };
        let created = match &self.token_admin {
            Some(admin) => {
                admin.create(cluster, topic, (rule.partitions, rule.replicas), &rule.config)
            }
            None => self.request(topic, rule),
        };
        match &created {
            Ok(()) => tracing::info!(event = "topic_created", topic, "created a Kafka topic"),
            Err(error) => tracing::warn!(topic, error, "cannot create a Kafka topic"),
        }
        created.is_ok()
    }

    fn request(&self, topic: &str, rule: &Rule) -> Result<(), String> {
        let admin: AdminClient<_> =
            self.config.create_with_context(Diagnosis::default()).map_err(|_| "no admin client")?;
        let new = NewTopic::new(topic, rule.partitions, TopicReplication::Fixed(rule.replicas));
        let new = rule.config.iter().fold(new, |new, (name, value)| new.set(name, value));
        let options = AdminOptions::new().request_timeout(Some(self.timeout));
        let results = Handle::current().block_on(admin.create_topics([&new], &options));
        match results.map_err(|error| error.to_string())?.pop() {
            Some(Err((_, code))) if code != Code::TopicAlreadyExists => Err(code.to_string()),
            _ => Ok(()),
        }
    }
}
