//! The repair of incoming AMQP frames.

use bytes::BytesMut;

use crate::Target;

// The public API reaches this parser only through a connection.
#[path = "../../crates/brokers/src/rabbitmq/frames.rs"]
mod frames;

pub(crate) const AMQP: Target = Target {
    name: "amqp",
    run,
    seeds: &[
        b"\x01\0\x01\0\0\0\x13\0\x3c\0\x3c\x01c12345678\0\x01e\x01\xff\xce\
          \x02\0\x01\0\0\0\x0e\0\x3c\0\0\0\0\0\0\0\0\0\x02\0\0\xce\
          \x03\0\x01\0\0\0\x02ab\xce",
        b"\x02\0\x01\0\0\0\x10\0\x3c\0\0\0\0\0\0\0\0\0\0\x04\0\x01\xff\xce\x08\0\0\0\0\0\0\xce",
    ],
};

fn repair(data: &[u8], chunk: usize) -> BytesMut {
    let (mut frames, mut output) = (frames::Frames::default(), BytesMut::new());
    data.chunks(chunk).for_each(|chunk| frames.feed(chunk, &mut output));
    output
}

fn run(data: &[u8]) {
    let repaired = repair(data, usize::MAX);
    assert_eq!(repair(data, 3), repaired, "the size of the reads changed the result");
    assert_eq!(repair(&repaired, usize::MAX), repaired, "a repaired frame is still invalid");
}
