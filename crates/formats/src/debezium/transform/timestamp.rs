//! TimestampRouter, which puts the record's time into its topic.

use sendoff_core::time::{Clock, Timestamp};

use super::Reader;
use crate::debezium::data::Record;

/// `SimpleDateFormat`'s patterns, and the same for `strftime`.
const PATTERNS: [(&str, &str); 7] = [
    ("yyyy", "%Y"),
    ("yy", "%y"),
    ("MM", "%m"),
    ("dd", "%d"),
    ("HH", "%H"),
    ("mm", "%M"),
    ("ss", "%S"),
];

#[derive(Debug)]
pub(super) struct TimestampRoute {
    topic: String,
    time: String,
}

impl TimestampRoute {
    pub(super) fn parse(options: &mut Reader<'_>) -> Result<Self, String> {
        let topic = options.optional("topic.format").unwrap_or("${topic}-${timestamp}".into());
        let java = options.optional("timestamp.format").unwrap_or("yyyyMMdd".into());
        let piece = |run: &[u8]| match PATTERNS.iter().find(|(java, _)| java.as_bytes() == run) {
            Some((_, ours)) => Some((*ours).to_owned()),
            None => b"._-".contains(&run[0]).then(|| String::from_utf8_lossy(run).into_owned()),
        };
        let time: Option<String> = java.as_bytes().chunk_by(u8::eq).map(piece).collect();
        let unsupported = "`timestamp.format` may have yyyy, yy, MM, dd, HH, mm, ss and separators";
        Ok(Self { topic, time: time.ok_or(unsupported)? })
    }

    pub(super) fn topic(&self, record: &Record<'_>) -> String {
        let time = record.timestamp_ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let time = time.unwrap_or_else(|| Clock::system().now()).strftime(&self.time).to_string();
        self.topic.replace("${topic}", &record.topic).replace("${timestamp}", &time)
    }
}
