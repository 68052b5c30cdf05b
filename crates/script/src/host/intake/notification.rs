//! Parses S3 event notifications, sent directly or through SNS or EventBridge.

use serde::Deserialize;

use crate::bucket::decode_key;

/// An object was created or overwritten.
#[derive(Debug)]
pub(super) struct Write {
    pub(super) bucket: String,
    pub(super) key: String,
    /// The decoded key, if it differs. EventBridge does not document whether it encodes keys.
    pub(super) alternative_key: Option<String>,
    pub(super) etag: String,
    /// Distinguishes two writes of one key.
    pub(super) version: String,
    pub(super) is_copy: bool,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Notification {
    Direct {
        #[serde(rename = "Records")]
        records: Vec<Record>,
    },
    Test {
        #[serde(rename = "Event")]
        event: String,
    },
    EventBridge {
        #[serde(rename = "detail-type")]
        kind: String,
        #[serde(default)]
        time: String,
        detail: Subject,
    },
}

/// What SNS sends unless raw message delivery is on.
#[derive(Deserialize)]
#[serde(tag = "Type")]
enum Sns {
    Notification {
        #[serde(rename = "Message")]
        message: String,
    },
}

#[derive(Deserialize)]
struct Record {
    #[serde(rename = "eventName")]
    name: String,
    #[serde(rename = "eventTime", default)]
    time: String,
    s3: Subject,
}

#[derive(Deserialize)]
struct Subject {
    bucket: Bucket,
    object: Object,
    #[serde(default)]
    reason: String,
}

#[derive(Deserialize)]
struct Bucket {
    name: String,
}

#[derive(Deserialize)]
struct Object {
    key: String,
    #[serde(alias = "eTag", default)]
    etag: String,
    #[serde(default)]
    sequencer: String,
}

impl Subject {
    fn into_write(self, time: String) -> Write {
        let Object { key, etag, sequencer } = self.object;
        // S3-compatible services may send no sequencer.
        let version = if sequencer.is_empty() { time } else { sequencer };
        let is_copy = self.reason == "CopyObject";
        Write { bucket: self.bucket.name, key, alternative_key: None, etag, version, is_copy }
    }
}

/// The writes that a notification reports, or why it is invalid.
pub(super) fn writes(body: &[u8]) -> Result<Vec<Write>, &'static str> {
    let notification = match serde_json::from_slice(body) {
        Ok(Sns::Notification { message }) => serde_json::from_str(&message),
        Err(_) => serde_json::from_slice(body),
    };
    match notification.map_err(|_| "the message is not an S3 notification")? {
        Notification::Direct { records } => records
            .into_iter()
            .filter(|record| record.name.trim_start_matches("s3:").starts_with("ObjectCreated:"))
            .map(|Record { name, time, s3 }| {
                let key = decode_key(&s3.object.key).ok_or("a record's key cannot be decoded")?;
                Ok(Write { key, is_copy: name.ends_with(":Copy"), ..s3.into_write(time) })
            })
            .collect(),
        Notification::EventBridge { kind, time, detail } if kind == "Object Created" => {
            let write = detail.into_write(time);
            let alternative_key = decode_key(&write.key).filter(|key| *key != write.key);
            Ok(vec![Write { alternative_key, ..write }])
        }
        Notification::Test { event } if event != "s3:TestEvent" => {
            Err("the notification has no records")
        }
        Notification::EventBridge { .. } | Notification::Test { .. } => Ok(Vec::new()),
    }
}
