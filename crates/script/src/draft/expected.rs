//! Notices when a call for an object event reads another version than the event announced.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::event::ObjectEvent;

/// What a call found when it read its event's object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Found {
    /// The expected version, or it did not read the object.
    #[default]
    Expected,
    Nothing,
    /// Another version, so the call is not committed.
    Other(String),
}

/// The version that a call expects its event's object to have.
#[derive(Debug)]
pub(crate) struct Expected {
    event: ObjectEvent,
    found: Mutex<Found>,
}

/// Returns the tag with which a version starts.
pub(crate) fn tag_of(version: &str) -> &str {
    version.split_once(' ').map_or(version, |(tag, _)| tag)
}

impl Expected {
    pub(crate) fn new(event: &ObjectEvent, tag: &str) -> Self {
        let event = ObjectEvent { etag: tag.to_owned(), ..event.clone() };
        Self { event, found: Mutex::default() }
    }

    pub(crate) fn found(&self) -> MutexGuard<'_, Found> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn record(&self, bucket: &str, key: &str, version: Option<&str>) {
        let mut found = self.found();
        if bucket != self.event.bucket || key != self.event.key || matches!(*found, Found::Other(_))
        {
            return;
        }
        *found = match version {
            None => Found::Nothing,
            // A bucket need not report versions.
            Some(version) if version.is_empty() || tag_of(version) == self.event.etag => {
                Found::Expected
            }
            Some(version) => Found::Other(version.to_owned()),
        };
    }
}
