//! A store's own items, the names of subscribers' copies, and handlers that publish.

use std::time::Duration;

use async_trait::async_trait;
use sendoff::consumer::HandlerError;
#[expect(unused_imports, reason = "the import alone shows that these names are exported")]
use sendoff::external::{HiddenCause, HiddenRows};
use sendoff::message::{SUBSCRIBER_PREFIX, split_subscriber};
use sendoff::step::ItemAdmin;
use sendoff::{PublishError, Result};

#[derive(Debug)]
struct NoItems;

#[async_trait]
impl ItemAdmin for NoItems {
    async fn list_items(&self, _: &str) -> Result<Vec<(String, String)>> {
        Ok(Vec::new())
    }

    async fn put_item(&self, _: &str, _: &str, _: &str, _: Option<Duration>) -> Result<()> {
        Ok(())
    }

    async fn delete_item(&self, _: &str, _: &str) -> Result<()> {
        Ok(())
    }

    async fn delete_expired_items(&self, _: u32) -> Result<u64> {
        Ok(0)
    }
}

const _: &dyn ItemAdmin = &NoItems;

#[test]
fn a_copys_topic_names_its_subscriber() {
    assert_eq!(SUBSCRIBER_PREFIX, "_subscriber.");
    assert_eq!(split_subscriber("_subscriber.billing.a.b"), Some(("billing", "a.b")));
}

#[test]
fn a_handler_passes_on_a_publishers_error() {
    assert!(HandlerError::unpublished(PublishError::permanent("422")).is_permanent());
    let unknown = PublishError::failed("504").with_unknown_outcome();
    assert!(unknown.is_outcome_unknown());
    assert!(!HandlerError::unpublished(unknown).is_permanent());
}
