//! Converts S3 notifications to object events.
//!
//! A notification may arrive late, twice or out of order, so the event describes the object as it
//! is when the notification is read. The event id derives from that version, so repeats and the
//! notifications of overwritten uploads add no event. As with folders, there is none for an object
//! that is already gone or that one of the tenant's scripts wrote to that bucket.

use std::time::Duration;

use sendoff_core::consumer::{HandlerError, StepError};
use sendoff_core::step::StepStore;
use sendoff_core::{ErrorKind, Message};

use super::notification::{Write, writes};
use crate::bucket::{ObjectState, S3, check_key};
use crate::event::ObjectEvent;
use crate::host::records;
use crate::host::watch::object_event;

/// How long the first write of a version is remembered: as long as SQS keeps its repeats by default.
const WRITE_LIFETIME: Duration = Duration::from_hours(4 * 24);
const WRITE_CHARS_MAX: usize = 256;

/// A bucket whose notifications become events.
#[derive(Debug, Clone)]
pub struct Notified {
    /// The tenant that owns the bucket.
    pub tenant: String,
    /// The name by which the tenant's scripts refer to the bucket.
    pub name: String,
    /// The bucket.
    pub bucket: S3,
}

/// The events of a notification.
pub(super) async fn messages(
    steps: &dyn StepStore,
    buckets: &[Notified],
    delivered: &Message,
) -> Result<Vec<Message>, StepError> {
    let writes =
        writes(delivered.body()).map_err(|why| StepError::Handler(HandlerError::permanent(why)))?;
    let mut messages = Vec::new();
    for write in &writes {
        for notified in buckets {
            if notified.bucket.place().bucket() == write.bucket {
                messages.extend(message(steps, notified, write).await?);
            }
        }
    }
    Ok(messages)
}

/// The event for one bucket, if any.
async fn message(
    steps: &dyn StepStore,
    notified: &Notified,
    write: &Write,
) -> Result<Option<Message>, StepError> {
    let mut found = object(notified, &write.key).await?;
    let is_match = |(_, object): &(&str, ObjectState)| object.tag == write.etag;
    if let Some(key) = &write.alternative_key
        && !found.as_ref().is_some_and(is_match)
    {
        found = object(notified, key).await?.filter(is_match).or(found);
    }
    // Scripts never copy.
    let Some((key, object)) = found.filter(|(_, object)| write.is_copy || !object.is_own) else {
        return Ok(None);
    };
    let mut id = object.version.clone();
    if write.etag == object.tag || write.etag.is_empty() {
        let name = format!("notified\0{}\0{}\0{key}", notified.tenant, notified.name);
        let is_first = is_first_write(steps, name.into_bytes(), &object.version, &write.version);
        // Two uploads of the same bytes within a second have the same version.
        if !is_first.await.map_err(StepError::Store)? {
            id = format!("{}\0{}", write.etag, write.version);
        }
    }
    let event = ObjectEvent {
        bucket: notified.name.clone(),
        key: key.to_owned(),
        size: object.bytes,
        etag: object.tag,
    };
    let message = object_event(&notified.tenant, &event, &id);
    message.map(Some).map_err(|error| StepError::Handler(HandlerError::permanent(error)))
}

/// Whether `write` is the first that was reported for an object's `version`, and records it if so.
async fn is_first_write(
    steps: &dyn StepStore,
    key: Vec<u8>,
    version: &str,
    write: &str,
) -> sendoff_core::Result<bool> {
    let prefix = format!("{version} ");
    let value =
        format!("{prefix}{}", write.escape_default().take(WRITE_CHARS_MAX).collect::<String>());
    let stored = records::get(steps, &key).await?;
    if let Some(first) = stored.filter(|stored| stored.starts_with(&prefix)) {
        return Ok(first == value);
    }
    records::put(steps, key, value, WRITE_LIFETIME).await.map(|()| true)
}

/// An object and its key without the prefix, if it exists and scripts can see it.
async fn object<'k>(
    notified: &Notified,
    key: &'k str,
) -> Result<Option<(&'k str, ObjectState)>, StepError> {
    let Notified { tenant, name, bucket } = notified;
    let Some(key) = bucket.place().inner(key) else { return Ok(None) };
    if check_key(key).is_err() {
        tracing::debug!(tenant, bucket = name, "an object's key is not valid for scripts");
        return Ok(None);
    }
    let object = bucket.object_state(key).await.map_err(|error| match error.kind() {
        ErrorKind::Invalid | ErrorKind::NotFound => {
            StepError::Handler(HandlerError::permanent(error))
        }
        // An outage does not count against the message.
        _ => StepError::Store(error),
    })?;
    Ok(object.map(|object| (key, object)))
}
