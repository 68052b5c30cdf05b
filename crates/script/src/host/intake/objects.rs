//! Converts S3 notifications to object events.
//!
//! A notification may arrive late, twice or out of order, so the event describes the object as it
//! is when the notification is read. The event id derives from that version, so repeats and the
//! notifications of overwritten uploads add no event. As with folders, there is none for an object
//! that is already gone or that one of the tenant's scripts wrote to that bucket.

use std::time::Duration;

use sendoff_core::consumer::HandlerError;
use sendoff_core::inbox::ConsumerName;
use sendoff_core::step::StepStore;
use sendoff_core::{Error, ErrorKind, Message, Result};

use super::entry::{Action, Entry};
use super::notification::{self, Reported, Write};
use crate::bucket::{Bucket, ObjectState, S3, is_hidden_key, shortened};
use crate::event::ObjectEvent;
use crate::host::counts::Fate;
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

/// The object at a key, or what becomes of a record that has none.
enum Lookup {
    Found(ObjectState),
    Unusable(Action),
}

/// Makes an entry for each record and bucket. A record that no bucket takes has an entry too.
pub(super) async fn entries(
    steps: &dyn StepStore,
    buckets: &[Notified],
    consumer: &ConsumerName,
    delivered: &Message,
) -> Result<Vec<Entry>> {
    let of_queue = |name: &str, action| Entry {
        origin: consumer.as_str().to_owned(),
        name: name.to_owned(),
        action,
    };

    let mut entries = Vec::new();
    for record in notification::records(delivered.body()) {
        match record {
            Reported::Invalid(why) => {
                entries
                    .push(of_queue(delivered.id(), Action::Reject(HandlerError::permanent(why))));
            }
            Reported::Other => {
                entries.push(of_queue(delivered.id(), Action::Ignore(Fate::NotAnUpload)));
            }
            Reported::Write(write) => {
                let count_before = entries.len();
                for notified in buckets {
                    entries.extend(entry(steps, notified, &write).await?);
                }

                if entries.len() == count_before {
                    let url = format!("s3://{}/{}", write.bucket, write.key);
                    entries.push(of_queue(&url, Action::Ignore(Fate::NoBucket)));
                }
            }
        }
    }
    Ok(entries)
}

/// `None` if the object is not in this bucket.
async fn entry(steps: &dyn StepStore, notified: &Notified, write: &Write) -> Result<Option<Entry>> {
    let Some((key, lookup)) = find(&notified.bucket, write).await? else { return Ok(None) };

    let action = match lookup {
        Lookup::Unusable(action) => action,
        // Scripts never copy.
        Lookup::Found(object) if object.is_own && !write.is_copy => Action::Ignore(Fate::Own),
        Lookup::Found(object) => raise(steps, notified, write, key, object).await?,
    };

    let origin = format!("{}/{}", notified.tenant, notified.name);
    Ok(Some(Entry { origin, name: key.to_owned(), action }))
}

/// Returns the key without the bucket's prefix. Of two possible keys, it prefers the one with the record's tag.
async fn find<'w>(bucket: &S3, write: &'w Write) -> Result<Option<(&'w str, Lookup)>> {
    if bucket.place().bucket() != write.bucket {
        return Ok(None);
    }

    let mut first = None;
    for key in [Some(&write.key), write.alternative_key.as_ref()] {
        let Some(key) = key.and_then(|key| bucket.place().inner(key)) else { continue };

        let lookup = look_up(bucket, key).await?;
        if matches!(&lookup, Lookup::Found(object) if object.tag == write.etag) {
            return Ok(Some((key, lookup)));
        }
        first.get_or_insert((key, lookup));
    }
    Ok(first)
}

/// Fails only in an outage, which does not count against the notification.
async fn look_up(bucket: &S3, key: &str) -> Result<Lookup> {
    if is_hidden_key(key) {
        return Ok(Lookup::Unusable(Action::Ignore(Fate::Hidden)));
    }
    if let Err(error) = bucket.check_key(key) {
        return Ok(Lookup::Unusable(reject(key, &error)));
    }

    let error = match bucket.object_state(key).await {
        Ok(Some(object)) => return Ok(Lookup::Found(object)),
        Ok(None) => return Ok(Lookup::Unusable(Action::Ignore(Fate::Gone))),
        Err(error) => error,
    };

    let is_permanent = match error.kind() {
        ErrorKind::Invalid | ErrorKind::NotFound => true,
        // If the credentials can still list the bucket, this object may belong to another account.
        ErrorKind::Denied => bucket.check().await.is_ok(),
        _ => false,
    };
    if is_permanent { Ok(Lookup::Unusable(reject(key, &error))) } else { Err(error) }
}

fn reject(key: &str, error: &Error) -> Action {
    let key = shortened(key);
    // Operators need the key, which a consumer would remove from an error of another type.
    let error = sendoff_core::PublishError::permanent(format!("{error}; the key is {key:?}"));
    Action::Reject(HandlerError::permanent(error))
}

async fn raise(
    steps: &dyn StepStore,
    notified: &Notified,
    write: &Write,
    key: &str,
    object: ObjectState,
) -> Result<Action> {
    let mut id = object.version.clone();
    if write.etag == object.tag || write.etag.is_empty() {
        let name = format!("notified\0{}\0{}\0{}", notified.tenant, notified.name, shortened(key));
        // Two uploads of the same bytes within a second have the same version.
        if !is_first_write(steps, name.into_bytes(), &object.version, &write.version).await? {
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
    Ok(message.map_or_else(|error| reject(key, &error), Action::Raise))
}

/// Whether `write` is the first that was reported for an object's `version`, and records it if so.
async fn is_first_write(
    steps: &dyn StepStore,
    key: Vec<u8>,
    version: &str,
    write: &str,
) -> Result<bool> {
    let prefix = format!("{version} ");
    let value =
        format!("{prefix}{}", write.escape_default().take(WRITE_CHARS_MAX).collect::<String>());
    let stored = records::get(steps, &key).await?;
    if let Some(first) = stored.filter(|stored| stored.starts_with(&prefix)) {
        return Ok(first == value);
    }
    records::put(steps, key, value, WRITE_LIFETIME).await.map(|()| true)
}
