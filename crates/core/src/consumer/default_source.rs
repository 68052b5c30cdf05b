//! Warns of messages that the inbox could take for another service's.

use uuid::Uuid;

use super::{Delivery, DeliveryContent};

/// The defaults of the clients, the SQL functions and the command.
const DEFAULT_SOURCES: [&str; 3] = ["app", "sql", "sendoff"];

#[derive(Default)]
pub(super) struct DefaultSource {
    has_warned: bool,
}

impl DefaultSource {
    pub(super) fn check(&mut self, consumer: &str, delivery: &Delivery) {
        let DeliveryContent::Message(message) = &delivery.content else { return };
        let source = message.source();
        if self.has_warned || !may_clash(source, message.id()) {
            return;
        }

        self.has_warned = true;
        tracing::warn!(
            event = "default_source",
            consumer,
            source,
            "a sender chooses its ids but keeps the default source; if another service does too, \
             the inbox drops its message with the same id, so give each service its own source"
        );
    }
}

/// A generated id is unique without its source.
fn may_clash(source: &str, id: &str) -> bool {
    DEFAULT_SOURCES.contains(&source) && Uuid::try_parse(id).is_err()
}

#[cfg(test)]
mod tests {
    use super::{Uuid, may_clash};

    #[test]
    fn only_a_chosen_id_under_a_default_source_may_clash() {
        assert!(may_clash("app", "order-1"));
        assert!(!may_clash("shop", "order-1"));
        assert!(!may_clash("app", &Uuid::now_v7().to_string()));
    }
}
