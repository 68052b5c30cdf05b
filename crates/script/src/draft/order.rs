//! Numbers the puts of a call that uses `last = true`, so that the host can order them.

use sendoff_core::Message;
use uuid::Uuid;

use super::Draft;
use crate::failure::HostError;
use crate::topic::{self, Kind};

/// The header that marks a numbered put, as `last` or `earlier`.
const ORDER: &str = "sendoff-order";
const LAST: &str = "last";

/// A put's position among those of its call. Its message id is `CALL-INDEX`.
#[derive(Debug)]
pub(crate) struct PutOrder<'a> {
    pub(crate) call: &'a str,
    pub(crate) index: usize,
    /// It waits for every put with a lower index.
    pub(crate) is_last: bool,
}

impl<'a> PutOrder<'a> {
    pub(crate) fn of(message: &'a Message) -> Option<Self> {
        let is_last = message.headers().get(ORDER)? == LAST;
        let (call, index) = message.id().rsplit_once('-')?;
        Some(Self { call, index: index.parse().ok()?, is_last })
    }

    /// The id of one of the call's puts. Ids sort by index.
    pub(crate) fn id(&self, index: usize) -> String {
        format!("{}-{index:05}", self.call)
    }

    fn apply(&self, put: &Message) -> Result<Message, HostError> {
        let mut headers = put.headers().clone();
        headers.set(ORDER, if self.is_last { LAST } else { "earlier" });
        Ok(Message::builder(put.source(), put.topic())
            .id(self.id(self.index))
            .key(put.key().unwrap_or_default())
            .headers(headers)
            .body(put.body().clone())
            .build()?)
    }
}

impl Draft {
    /// Sends the last puts behind all other messages, so that none waits for one that it holds back.
    pub(super) fn order_puts(&mut self) -> Result<(), HostError> {
        if self.last_puts.is_empty() {
            return Ok(());
        }
        let first_last = self.messages.len();
        self.messages.append(&mut self.last_puts);
        let call = Uuid::now_v7().to_string();
        let messages = self.messages.iter_mut().enumerate();
        let puts = messages.filter(|(_, message)| topic::kind(message).1 == Kind::Put);
        for (index, (position, put)) in puts.enumerate() {
            *put = PutOrder { call: &call, index, is_last: position >= first_last }.apply(put)?;
        }
        Ok(())
    }
}
