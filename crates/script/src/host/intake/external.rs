//! Assigns messages from an external queue to tenants.

use std::collections::BTreeSet;

use sendoff_core::consumer::HandlerError;
use sendoff_core::{Message, Result};

use crate::topic::{self, Kind};

/// The source prefix reserved for the host.
const RESERVED: &str = "host.";

/// The tenants that an external queue delivers to.
#[derive(Debug, Clone, Default)]
pub struct ExternalQueue {
    /// Tenant names. A message belongs to the tenant named by the first token of its topic.
    pub tenants: BTreeSet<String>,
    /// The tenant that receives all other messages.
    pub otherwise: Option<String>,
}

impl ExternalQueue {
    /// Converts a delivery to an outbox message whose topic begins with its tenant's name.
    pub(crate) fn message(&self, delivered: &Message) -> Result<Message, HandlerError> {
        let refuse = |what: String| Err(HandlerError::permanent(what));
        if delivered.source().starts_with(RESERVED) {
            return refuse(format!("the source prefix {RESERVED} is reserved for the host"));
        }
        let topic = delivered.topic();
        let named = topic.split('.').next().unwrap_or_default();
        let topic = match &self.otherwise {
            _ if self.tenants.contains(named) => topic.to_owned(),
            Some(tenant) => format!("{tenant}.{topic}"),
            None => {
                return refuse(format!(
                    "the topic does not start with a tenant name and queue.tenant is not set: \
                     {topic}"
                ));
            }
        };
        let tenant = topic.split('.').next().unwrap_or_default();
        let key = delivered.key().map(|key| topic::key(tenant, key));
        let mut message = Message::builder(delivered.source(), topic)
            .id(delivered.id())
            .headers(delivered.headers().clone())
            .body(delivered.body().clone());
        if let Some(key) = key {
            message = message.key(key);
        }
        let message = message.build().map_err(HandlerError::permanent)?;
        // `$` topics are the host's commands. An external producer could use them to write objects.
        let (_, kind) = topic::kind(&message);
        let reserved = message.topic().split('.').nth(1).is_some_and(|part| part.starts_with('$'));
        if kind != Kind::Foreign || reserved {
            return refuse(format!("the topic is reserved for the host: {}", message.topic()));
        }
        Ok(message)
    }
}

#[cfg(test)]
mod tests {
    use sendoff_core::Message;

    use super::ExternalQueue;

    fn topic(queue: &ExternalQueue, source: &str, topic: &str) -> Option<String> {
        let delivered = Message::builder(source, topic).id("1").key("k").body("b").build().unwrap();
        let message = queue.message(&delivered);
        if let Err(error) = &message {
            assert!(error.is_permanent(), "{error}");
        }
        let message = message.ok()?;
        assert_eq!((message.source(), message.id()), (source, "1"));
        let topic = message.topic().to_owned();
        let tenant = topic.split('.').next().unwrap();
        assert_eq!(message.key(), Some(format!("{tenant}/k").as_str()), "no other tenant's");
        Some(topic)
    }

    #[test]
    fn routes_by_topic_or_to_the_default_tenant() {
        let tenants = || ["acme".to_owned(), "beta".to_owned()].into();
        let strict = ExternalQueue { tenants: tenants(), otherwise: None };
        assert_eq!(topic(&strict, "shop", "beta.orders").as_deref(), Some("beta.orders"));
        assert_eq!(topic(&strict, "shop", "orders.placed"), None);
        let open = ExternalQueue { tenants: tenants(), otherwise: Some("acme".to_owned()) };
        assert_eq!(topic(&open, "shop", "orders.placed").as_deref(), Some("acme.orders.placed"));
        assert_eq!(topic(&open, "shop", "beta").as_deref(), Some("beta"));
    }

    #[test]
    fn external_messages_cannot_impersonate_the_host() {
        let tenants: std::collections::BTreeSet<String> = ["acme".to_owned()].into();
        let queue = ExternalQueue { tenants, otherwise: Some("acme".to_owned()) };
        for (source, name) in [
            ("shop", "acme.$put"),
            ("shop", "$put"),
            ("shop", "acme.$script.router"),
            ("shop", "acme.$new.x"),
            ("host.acme", "acme.orders"),
            ("host.schedules", "acme.orders"),
        ] {
            assert_eq!(topic(&queue, source, name), None, "{name}");
        }
    }
}
