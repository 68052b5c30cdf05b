//! Repairs incoming AMQP frames that lapin cannot parse.
//!
//! RabbitMQ passes on any bytes in a routing key, property or header name, but lapin fails the whole
//! connection unless they are UTF-8. Such a message would be redelivered first, for ever.

use bytes::{BufMut, BytesMut};
use lapin::protocol::basic::parse_properties;

/// The only header of a repaired message. Its value is the reason.
pub(super) const UNDECODABLE: &str = "Sendoff-Undecodable";

const METHOD: u8 = 1;
const CONTENT_HEADER: u8 = 2;
const FRAME_END: u8 = 0xCE;
/// A frame's type, channel and size.
const PREFIX: usize = 7;
/// Larger frames are not buffered, because the peer is probably not an AMQP server.
const FRAME_BYTES_MAX: usize = 16 << 20;
/// The class and method ids of `basic.deliver`.
const DELIVER: [u8; 4] = [0, 60, 0, 60];
/// A content header's class, weight and body size.
const BEFORE_PROPERTIES: usize = PREFIX + 12;
const HAS_HEADERS: u16 = 1 << 13;

#[derive(Debug, Default)]
pub(super) struct Frames {
    input: BytesMut,
    /// What remains of a frame that needs no inspection.
    unchanged: usize,
    /// The next content header belongs to a repaired `basic.deliver`.
    has_bad_route: bool,
}

impl Frames {
    /// Takes bytes from the server, and appends those that are ready for lapin to `output`.
    pub(super) fn feed(&mut self, bytes: &[u8], output: &mut BytesMut) {
        self.input.extend_from_slice(bytes);
        loop {
            let passed = self.input.split_to(self.unchanged.min(self.input.len()));
            self.unchanged -= passed.len();
            output.extend_from_slice(&passed);
            let [kind, _, _, a, b, c, d, ..] = self.input[..] else { return };
            let len = (u32::from_be_bytes([a, b, c, d]) as usize).saturating_add(PREFIX + 1);
            if !matches!(kind, METHOD | CONTENT_HEADER) || len > FRAME_BYTES_MAX {
                self.unchanged = len;
            } else if self.input.len() < len {
                return;
            } else {
                let mut frame = self.input.split_to(len);
                self.repair(&mut frame);
                output.extend_from_slice(&frame);
            }
        }
    }

    fn repair(&mut self, frame: &mut BytesMut) {
        if frame[0] == METHOD {
            self.has_bad_route |= repair_route(&mut frame[PREFIX..]) == Some(true);
        } else if let Some(properties) = frame.get(BEFORE_PROPERTIES..frame.len() - 1) {
            if std::mem::take(&mut self.has_bad_route) {
                replace_properties(frame, "the exchange or routing key is not UTF-8");
            } else if parse_properties(properties).is_err() {
                let reason = "a property or header name is not UTF-8, or a header is malformed";
                replace_properties(frame, reason);
            }
        }
    }
}

/// Overwrites the invalid names of a `basic.deliver`. Returns whether there were any.
fn repair_route(method: &mut [u8]) -> Option<bool> {
    let consumer_tag = *method.strip_prefix(&DELIVER)?.first()?;
    // The delivery tag and the redelivered flag come next.
    let mut at = DELIVER.len() + 1 + usize::from(consumer_tag) + 9;
    let mut is_repaired = false;
    for _exchange_and_routing_key in 0..2 {
        let len = usize::from(*method.get(at)?);
        let name = method.get_mut(at + 1..at + 1 + len)?;
        if str::from_utf8(name).is_err() {
            name.fill(b'?');
            is_repaired = true;
        }
        at += 1 + len;
    }
    Some(is_repaired)
}

fn replace_properties(frame: &mut BytesMut, reason: &str) {
    let size = |len: usize| u32::try_from(len).unwrap_or(u32::MAX);
    let mut table = vec![u8::try_from(UNDECODABLE.len()).unwrap_or(u8::MAX)];
    table.put_slice(UNDECODABLE.as_bytes());
    table.put_u8(b'S');
    table.put_u32(size(reason.len()));
    table.put_slice(reason.as_bytes());
    frame.truncate(BEFORE_PROPERTIES);
    frame.put_u16(HAS_HEADERS);
    frame.put_u32(size(table.len()));
    frame.put_slice(&table);
    let payload = size(frame.len() - PREFIX);
    frame[3..PREFIX].copy_from_slice(&payload.to_be_bytes());
    frame.put_u8(FRAME_END);
}
