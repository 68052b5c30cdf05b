//! Raises one event for each completed upload to a folder.
//!
//! Uploads are recorded in the store (`seen`), so a file that arrived while the host was down
//! raises its event at startup. Files that scripts write raise none, which would otherwise loop.

mod closed;
mod writers;

use std::collections::HashSet;
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sendoff_core::{Error, ErrorKind, Message, Result, Wake};
use sha2::{Digest, Sha256};

use super::OBJECT_SOURCE;
use super::seen::{Seen, name};
use super::superseded::Triggers;
use crate::bucket::{Bucket, Folder, Object};
use crate::event::ObjectEvent;
use crate::topic;
pub(super) use closed::Uploads;
use closed::{Closed, Upload};

const SCANNING: &str = "scanning a bucket";
/// The interval between full scans.
pub(super) const SCAN_EVERY: Duration = Duration::from_secs(2);

/// A watched bucket.
#[derive(Debug)]
pub(super) struct Watch {
    pub(super) tenant: String,
    pub(super) name: String,
    pub(super) folder: Folder,
    pub(super) uploads: Uploads,
    pub(super) seen: Arc<Seen>,
    pub(super) wake: Wake,
    pub(super) triggers: Arc<Triggers>,
}

impl Watch {
    /// Watches until the task is dropped.
    pub(super) async fn run(self) {
        let mut closed = Closed::new(&self.uploads, self.folder.quiet);
        let mut next = Instant::now();
        loop {
            let notified = closed.complete_keys().filter(|_| Instant::now() < next);
            let result = match notified {
                Some(keys) => self.check_keys(&mut closed, keys).await,
                None => {
                    let result = self.scan_folder(&mut closed).await;
                    next = Instant::now() + SCAN_EVERY;
                    result
                }
            };
            if let Err(error) = result {
                tracing::warn!(bucket = self.folder.address(), %error, "failed to scan a bucket; will retry");
            }
            closed.changed(next.saturating_duration_since(Instant::now())).await;
        }
    }

    /// Scans the whole bucket.
    async fn scan_folder(&self, closed: &mut Closed) -> Result<()> {
        let generation = self.seen.begin_scan();
        let scan = self.folder.blocking(SCANNING, |folder| folder.scan("", None)).await?;
        closed.expire_writers();
        for object in &scan.objects {
            self.note(object, closed).await?;
        }
        let bucket = name(&self.tenant, &self.name, "");
        let listed: HashSet<_> = scan.objects.iter().map(|object| object.key.as_bytes()).collect();
        let unreadable: HashSet<_> = scan.unreadable.iter().map(Path::new).collect();
        // Forgetting an unreadable object would repeat its event once it is readable again.
        let may_exist = |name: &[u8]| {
            let key = &name[bucket.len()..];
            listed.contains(key)
                || str::from_utf8(key)
                    .is_ok_and(|key| Path::new(key).ancestors().any(|up| unreadable.contains(up)))
        };
        self.seen.forget(&bucket, may_exist, generation).await
    }

    /// Checks only the given keys.
    async fn check_keys(&self, closed: &mut Closed, keys: Vec<String>) -> Result<()> {
        for key in keys {
            let cloned = key.clone();
            match self.folder.blocking(SCANNING, move |folder| Ok(folder.object(&cloned))).await? {
                Some(object) => self.note(&object, closed).await?,
                None => closed.forget(&key),
            }
        }
        Ok(())
    }

    /// Raises the event of an object that is new and complete. Fails only if the store does.
    async fn note(&self, object: &Object, closed: &mut Closed) -> Result<()> {
        let name = name(&self.tenant, &self.name, &object.key);
        if self.seen.is_known(&name, &object.tag) || self.folder.is_temporary(object) {
            closed.forget(&object.key);
            return Ok(());
        }
        let skip = |reason: &dyn Display| {
            self.folder.report(&object.key, reason);
            Ok(())
        };
        let rewritten = match closed.upload(object).await {
            Upload::Incomplete => return Ok(()),
            Upload::Stalled => return skip(&"still open for writing, but unchanged for 5 minutes"),
            Upload::Complete { rewritten } => rewritten,
        };
        let cloned = object.clone();
        let read =
            self.folder.blocking("reading an upload", move |folder| folder.fingerprint(&cloned));
        let (fingerprint, event) = match (read.await, self.event(object)) {
            (Ok(Some(fingerprint)), Ok(event)) => (fingerprint, event),
            (Ok(None), _) => return Ok(()),
            (Err(error), _) | (_, Err(error)) => return skip(&error),
        };
        self.seen.note(&name, &object.tag, &fingerprint, rewritten, event).await?;
        self.wake.wake();
        self.triggers.uploaded();
        Ok(())
    }

    fn event(&self, object: &Object) -> Result<Message> {
        let Object { key, bytes, tag } = object;
        let event = ObjectEvent {
            bucket: self.name.clone(),
            key: key.clone(),
            size: *bytes,
            etag: tag.clone(),
        };
        object_event(&self.tenant, &event, tag)
    }
}

/// Builds an object event's message. `write` distinguishes writes of the same object in its id.
pub(super) fn object_event(tenant: &str, event: &ObjectEvent, write: &str) -> Result<Message> {
    let ObjectEvent { bucket, key, .. } = event;
    let body = serde_json::to_vec(event)
        .map_err(|error| Error::new(ErrorKind::Unexpected, "encoding an event").caused_by(error))?;
    let mut hash = Sha256::new();
    hash.update(name(tenant, bucket, key));
    hash.update(b"\0");
    hash.update(write);
    let id = hex::encode(&hash.finalize()[..16]);
    Message::builder(OBJECT_SOURCE, topic::object(tenant))
        .id(id)
        .key(format!("{tenant}/{bucket}/{key}"))
        .header("content-type", "application/json")
        .body(body)
        .build()
}
