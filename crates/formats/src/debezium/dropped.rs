//! Warns of the fields that JSON expansion leaves out.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

const REPEAT_AFTER: Duration = Duration::from_secs(3_600);
/// Further fields share one warning, in case their names are data.
const FIELDS_MAX: usize = 1_000;
const NAME_CHARS_MAX: usize = 200;

/// A member of a payload that its record lacks.
#[derive(Debug, Clone, Copy, Hash)]
pub(super) struct Dropped<'a> {
    /// The path of its object.
    pub(super) object: &'a str,
    pub(super) name: &'a str,
    pub(super) cause: &'static str,
}

/// When each field was last reported.
#[derive(Debug, Default)]
pub(super) struct Warnings(Mutex<HashMap<u64, Instant>>);

impl Warnings {
    pub(super) fn report(&self, id: &str, fields: &[Dropped<'_>]) {
        for field in fields {
            let mut reported = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            let mut key = reported.hasher().hash_one(field);
            if reported.len() >= FIELDS_MAX && !reported.contains_key(&key) {
                key = 0;
            }
            if reported.get(&key).is_some_and(|at| at.elapsed() < REPEAT_AFTER) {
                continue;
            }
            reported.insert(key, Instant::now());
            let path = field.object.chars().chain(['.']).chain(field.name.chars());
            tracing::warn!(
                event = "json_field_dropped",
                id,
                field = path.take(NAME_CHARS_MAX).collect::<String>(),
                cause = field.cause,
                "JSON expansion dropped a field, as Debezium does; this is logged once an hour"
            );
        }
    }
}
