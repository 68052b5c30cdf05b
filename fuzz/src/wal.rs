//! The replication stream, and the content of logical messages.

use crate::Target;

// The public API reaches these parsers only through a connection.
#[path = "../../crates/stores/src/postgres/wal/logical.rs"]
mod logical;
#[path = "../../crates/stores/src/postgres/wal/pgoutput.rs"]
mod pgoutput;

pub(crate) const WAL: Target = Target {
    name: "wal",
    run,
    seeds: &[
        b"k12345678",
        b"w123456781234567812345678B12345678123456781234",
        b"w123456781234567812345678R1234public\0t\0d\0\x01\0id\0\0\0\0\x19\xff\xff\xff\xff",
        b"w123456781234567812345678I1234N\0\x02nt\0\0\0\x02ab",
        b"w123456781234567812345678M\x0112345678p\0\0\0\0\x02{}",
        br#"{"topic":"t","key":"k","id":1,"headers":{"a":"b"},"body":{"n":1}}"#,
        b"{\"topic\":\"t\"}\n\xff",
    ],
};

fn run(data: &[u8]) {
    if let Some(event) = pgoutput::parse(data) {
        let truncated = pgoutput::parse(&data[..data.len() - 1]);
        assert!(truncated.is_none_or(|other| other == event), "truncation changed an event");
    }
    if let Some(Ok(message)) =
        logical::Envelope::parse(data).map(|envelope| envelope.message(|| "id".to_owned()))
    {
        assert!(message.body().len() < data.len());
    }
}
