//! The lines that an application writes to `sendoff worker`.

#[path = "../../crates/cli/src/worker/text.rs"]
mod text;

use sendoff_core::worker::without_values;
use serde_json::Value;

use crate::{SECRET, Target};

/// A line, and the error in it.
pub(crate) const LINE: Target = Target {
    name: "worker_line",
    run: line,
    seeds: &[
        br#"{"type":"result","id":7,"error":"a \"b\" \\u \ud83d\ude00 \ud83d"}"#,
        "Duplicate entry 'é' for key 'a.b', can't".as_bytes(),
    ],
};

fn line(data: &[u8]) {
    let first = data.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let read = text::read_line(&[data, b"\n"].concat()[..]);
    if let (Ok(value), true) = (serde_json::from_slice::<Value>(first), first.len() < 64 << 10) {
        let line = read.ok().flatten().unwrap_or_default();
        assert_eq!(serde_json::from_str::<Value>(&line).ok(), Some(value));
    }
    let value = String::from_utf8_lossy(first);
    drop(without_values(&value, [data]));
    assert!(!without_values(&format!("bad input: \"{SECRET}{value}\""), []).contains(SECRET));
}
