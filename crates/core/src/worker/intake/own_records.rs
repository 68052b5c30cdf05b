//! Gives the outbox's own messages their stored source again when they come back from a broker.
//!
//! Handlers, the status and aborts then name such a message as its sender did.

use std::sync::Arc;

use tokio::sync::OnceCell;

use crate::backend::Store;
use crate::error::Result;
use crate::message::Message;
use crate::relay::qualifier::{split_qualified, unqualified};

#[derive(Default)]
pub(super) struct OwnRecords {
    outbox_id: OnceCell<Option<String>>,
}

impl OwnRecords {
    pub(super) async fn restore(
        &self,
        store: &Store,
        records: &[Arc<Message>],
    ) -> Result<Vec<Arc<Message>>> {
        if records.iter().all(|record| split_qualified(record).is_none()) {
            return Ok(records.to_vec());
        }

        Ok(match self.outbox_id.get_or_try_init(|| store.outbox_id()).await? {
            Some(id) => records.iter().map(|record| unqualified(record, id)).collect(),
            None => records.to_vec(),
        })
    }
}
