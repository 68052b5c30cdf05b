//! Keeps an object event from processing the content of a later upload, which has its own event.
//!
//! An event is dropped only if its call read another version and a later event of the object is in
//! the outbox. So the object's last event always runs, and so does one whose call reads nothing.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::store::{MessageFilter, OutboxAdmin};
use sendoff_core::time::Clock;
use sendoff_core::{ErrorKind, Message, PublishError, Result};

use super::OBJECT_SOURCE;
use super::handler::Handler;
use super::outages::postponed;
use super::seen;
use crate::draft::{Expected, Found, tag_of};
use crate::event::{Event, ObjectEvent};

/// The first wait for the later upload's event. The relay lengthens later ones.
const WAIT: Duration = Duration::from_millis(250);
/// If an object is unchanged for this long and still has no event, none is expected any more.
const OVERDUE_SECONDS: u64 = 15 * 60;
const PAGES_MAX: usize = 100;

impl Handler {
    /// Handles an object event, unless a later upload has replaced it.
    pub(super) async fn deliver_object(
        &self,
        event: &ObjectEvent,
        message: &Message,
    ) -> Result<(), PublishError> {
        let mut tag = event.etag.clone();
        for _ in 0..2 {
            let expected = Arc::new(Expected::new(event, &tag));
            let runner = self.runner.expecting(&expected);
            let result = self.route_and_run(&runner, Event::Object(event.clone()), message).await;
            let found = expected.found().clone();
            let version = match found {
                Found::Expected => return result,
                Found::Nothing => return result.map_err(explain_absence),
                Found::Other(version) => version,
            };
            let unavailable = |error: sendoff_core::Error| postponed(WAIT, &error.to_string());
            if !self.is_same_upload(event, &version).await.map_err(unavailable)? {
                // In this order, because the event may be raised in between.
                let is_due = self.is_event_due(event, &version).await.map_err(unavailable)?;
                if self.has_later_event(message).await.map_err(unavailable)? {
                    let (id, object) = (message.id(), message.key());
                    tracing::info!(id, object, "a new upload replaced an event");
                    return Ok(());
                }
                if is_due {
                    break;
                }
            }
            tag_of(&version).clone_into(&mut tag);
        }
        Err(postponed(WAIT, "the object has changed; waiting for the event of the new upload"))
    }

    /// Whether only the times of the event's file were set.
    async fn is_same_upload(&self, event: &ObjectEvent, version: &str) -> Result<bool> {
        let object = seen::name(self.tenant.name(), &event.bucket, &event.key);
        self.seen.is_same_upload(&object, &event.etag, version).await
    }

    /// Whether a version may still raise an event. Those that scripts wrote raise none.
    async fn is_event_due(&self, event: &ObjectEvent, version: &str) -> Result<bool> {
        let ObjectEvent { bucket, key, .. } = event;
        // The versions of folders and of S3 end with the time of the change.
        let changed = version.rsplit([' ', '@']).next().and_then(|time| time.parse().ok());
        let now = Clock::system().now().as_second();
        if changed.is_none_or(|changed| now.abs_diff(changed) > OVERDUE_SECONDS) {
            return Ok(false);
        }
        if self.watched.contains_key(bucket) {
            let object = seen::name(self.tenant.name(), bucket, key);
            return Ok(!self.seen.is_known(&object, tag_of(version)));
        }
        match self.tenant.buckets.get(bucket) {
            Some(bucket) => bucket.is_announced(key).await,
            None => Ok(false),
        }
    }

    async fn has_later_event(&self, message: &Message) -> Result<bool> {
        let Some(admin) = self.runner.store().outbox_admin() else { return Ok(false) };
        match find_later_event(admin, message).await {
            // The store cannot list messages.
            Err(error) if error.kind() == ErrorKind::Invalid => Ok(false),
            found => found,
        }
    }
}

async fn find_later_event(admin: &dyn OutboxAdmin, message: &Message) -> Result<bool> {
    let Some(key) = message.key() else { return Ok(false) };
    let mut filter = MessageFilter::default();
    (filter.source, filter.key) = (Some(OBJECT_SOURCE.to_owned()), Some(key.to_owned()));
    // An earlier event that was just handled may still be listed.
    let (mut own, mut newest) = (None, None);
    for _ in 0..PAGES_MAX {
        let page = admin.browse(&filter).await?;
        for listed in page.messages {
            newest = newest.max(listed.status.seq);
            if listed.status.id == message.id() {
                own = listed.status.seq;
            }
        }
        if own.is_some() && newest > own {
            return Ok(true);
        }
        let Some(next) = page.next else { break };
        filter.continue_after(next);
    }
    Ok(false)
}

/// The event is still retried, because a file that is moved back raises no new one.
#[expect(clippy::needless_pass_by_value, reason = "it is handed to `map_err`")]
fn explain_absence(error: PublishError) -> PublishError {
    PublishError::new(error.class(), format!("the object no longer exists: {}", error.detail()))
}
