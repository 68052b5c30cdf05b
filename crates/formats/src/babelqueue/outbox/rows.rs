//! Reads rows of `babelqueue_outbox` as messages for Sendoff's relay.

use sendoff_core::message::{Headers, Limits, Message, StoredMessage};
use sendoff_core::store::{ColumnKind, ExternalColumn, ExternalRow, ReadRow, Unreadable};

use crate::babelqueue::DEFAULT_QUEUE;
use crate::babelqueue::bindings::nats;

/// The default source of these messages, since envelopes name none.
pub const SOURCE: &str = "babelqueue";

/// Reads rows with `seq`, `queue` and `body`.
///
/// The queue is the topic (`default` if blank), and the body is published unchanged. An envelope
/// supplies the message id and six headers, as in [`nats::project`]. Any other body is published
/// without headers, with the id `row-` followed by its `seq`.
#[derive(Debug, Clone)]
pub struct EnvelopeRows {
    source: String,
}

impl EnvelopeRows {
    /// Gives the messages this source. Two tables need different ones unless their ids are unique across both.
    #[must_use]
    pub fn of_source(source: &str) -> Self {
        Self { source: source.to_owned() }
    }
}

impl Default for EnvelopeRows {
    fn default() -> Self {
        Self::of_source(SOURCE)
    }
}

impl ReadRow for EnvelopeRows {
    fn columns(&self) -> &[ExternalColumn] {
        const COLUMNS: [ExternalColumn; 2] = [
            ExternalColumn::required("queue", ColumnKind::Text),
            ExternalColumn::required("body", ColumnKind::Payload),
        ];
        &COLUMNS
    }

    fn read(&self, row: &ExternalRow) -> Result<Message, Unreadable> {
        let body = row.payload("body");
        let queue = row.text("queue")?.unwrap_or_default();
        let topic =
            if crate::babelqueue::whitespace::is_blank(&queue) { DEFAULT_QUEUE } else { &queue };
        let (id, properties) = nats::metadata(&body).unwrap_or_default();
        let mut headers = Headers::new();
        for (name, value) in properties {
            // Omit an invalid header, but still publish the envelope.
            let mut one = Headers::new();
            one.set(&name, &value);
            if one.check(&Limits::default()).is_ok() {
                headers.set(name, value);
            }
        }
        let restored = |id: &str| {
            let (headers, body) = (headers.clone(), body.clone());
            let stored = StoredMessage {
                id,
                source: &self.source,
                topic,
                key: None,
                headers,
                body,
                due_at: None,
            };
            Message::restore(stored)
        };
        if let Some(Ok(message)) = id.as_deref().map(restored) {
            return Ok(message);
        }
        restored(&format!("row-{}", row.some_text("seq")?)).map_err(|error| error.to_string())
    }
}
