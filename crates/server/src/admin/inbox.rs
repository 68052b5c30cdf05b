//! Lists the messages that consumers have quarantined.

use sendoff_core::inbox::{ConsumerName, DeliveryQuery, QuarantinedDelivery};
use sendoff_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::failure::Result;
use super::paging::page_size;
use super::service::Service;

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct InboxQuery {
    /// Only this consumer
    pub(crate) consumer: Option<String>,
    /// Only this message id
    pub(crate) id: Option<String>,
    /// The previous page's `next_after`
    pub(crate) after: Option<i64>,
    /// The page size
    #[param(minimum = 1, maximum = 1000, default = 50)]
    pub(crate) limit: Option<u32>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct InboxQuarantine {
    #[schema(inline)]
    pub(crate) messages: Vec<InboxMessage>,
    pub(crate) next_after: Option<i64>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct InboxMessage {
    pub(crate) consumer: String,
    pub(crate) id: String,
    pub(crate) source: String,
    pub(crate) topic: String,
    pub(crate) key: Option<String>,
    pub(crate) reason: String,
    pub(crate) error: Option<String>,
    attempts: u32,
    #[schema(value_type = String, format = DateTime)]
    pub(crate) quarantined_at: Timestamp,
    /// Whether it was requeued and is waiting for its consumer.
    pub(crate) requeued: bool,
}

impl From<QuarantinedDelivery> for InboxMessage {
    fn from(message: QuarantinedDelivery) -> Self {
        Self {
            consumer: message.consumer,
            id: message.id,
            source: message.source,
            topic: message.topic,
            key: message.key,
            reason: message.reason,
            error: message.error,
            attempts: message.attempts,
            quarantined_at: message.quarantined_at,
            requeued: message.requeued_at.is_some(),
        }
    }
}

impl Service {
    pub(crate) async fn inbox_quarantine(&self, query: InboxQuery) -> Result<InboxQuarantine> {
        let query = DeliveryQuery {
            consumer: query.consumer.map(ConsumerName::new).transpose()?,
            id: query.id,
            after: query.after.unwrap_or(0),
            rows_max: page_size(query.limit)?,
        };
        let inbox = self.store()?.inbox()?;
        let page = self.read(inbox.quarantined_deliveries(&query)).await?;
        let is_full = page.len() == query.rows_max as usize;
        let next_after = page.last().filter(|_| is_full).map(|last| last.n);
        Ok(InboxQuarantine { messages: page.into_iter().map(Into::into).collect(), next_after })
    }
}
