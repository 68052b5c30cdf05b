//! Rows of `babelqueue_outbox`, as messages of Sendoff's relay.

use sendoff_core::message::{Headers, Limits, Message, StoredMessage};
use sendoff_core::store::{ColumnKind, ForeignColumn, ForeignRow, ReadRow, Unreadable};

use crate::babelqueue::DEFAULT_QUEUE;
use crate::babelqueue::bindings::nats;

/// The source of messages whose programs name none.
pub const SOURCE: &str = "babelqueue";

/// Reads rows with `seq`, `queue` and `body`.
///
/// The queue is the topic (`default` for a blank one), the body goes out as it is. Where it is an
/// envelope, its id is the message's and its six properties are the headers, as in
/// [`nats::project`]; anything else is published without them, as `row-` and its number in the
/// table.
#[derive(Debug, Clone, Copy, Default)]
pub struct EnvelopeRows;

impl ReadRow for EnvelopeRows {
    fn columns(&self) -> &[ForeignColumn] {
        const COLUMNS: [ForeignColumn; 2] = [
            ForeignColumn::required("queue", ColumnKind::Text),
            ForeignColumn::required("body", ColumnKind::Payload),
        ];
        &COLUMNS
    }

    fn read(&self, row: &ForeignRow) -> Result<Message, Unreadable> {
        let body = row.payload("body");
        let queue = row.text("queue")?.unwrap_or_default();
        let topic =
            if crate::babelqueue::whitespace::is_blank(&queue) { DEFAULT_QUEUE } else { &queue };
        let (id, properties) = nats::facts(&body).unwrap_or_default();
        let mut headers = Headers::new();
        for (name, value) in properties {
            // The envelope goes out whatever stands in it; a header that no wire takes does not.
            let mut one = Headers::new();
            one.set(&name, &value);
            if one.check(&Limits::default()).is_ok() {
                headers.set(name, value);
            }
        }
        let restored = |id: &str| {
            let (headers, body) = (headers.clone(), body.clone());
            let stored =
                StoredMessage { id, source: SOURCE, topic, key: None, headers, body, due_at: None };
            Message::restore(stored)
        };
        if let Some(Ok(message)) = id.as_deref().map(restored) {
            return Ok(message);
        }
        restored(&format!("row-{}", row.some_text("seq")?)).map_err(|error| error.to_string())
    }
}
