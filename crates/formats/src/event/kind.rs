//! Typed event kinds.

use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;

use super::attributes::is_kind;
use super::invalid::{EventError, Fault};
use super::recorder::{EventQueue, Raised};
use crate::json::Json;

/// A kind of event whose data is a `T`, in JSON.
///
/// ```
/// use sendoff_formats::event::EventKind;
/// #[derive(serde::Serialize)]
/// struct Placed {
///     order: u64,
/// }
/// let placed = EventKind::<Placed>::define("orders.placed")?;
/// assert!(EventKind::<Placed>::define("orders..placed").is_err());
/// # assert_eq!(placed.name(), "orders.placed");
/// # Ok::<(), sendoff_formats::event::EventError>(())
/// ```
#[derive(Debug, Clone)]
pub struct EventKind<T> {
    name: String,
    data: PhantomData<fn(&T)>,
}

impl<T: Serialize> EventKind<T> {
    /// Defines a kind with this `type`.
    ///
    /// # Errors
    /// [`EventError::Invalid`] unless `name` consists of dot-separated names without whitespace,
    /// control characters, `*` or `>`.
    pub fn define(name: &str) -> Result<Self, EventError> {
        if is_kind(name) {
            Ok(Self { name: name.to_owned(), data: PhantomData })
        } else {
            Err(EventError::Invalid(vec![Fault::Kind]))
        }
    }

    /// Returns the `type`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Raises an event. If `data` cannot be serialized, the command fails once its body returns.
    pub fn raise(&self, queue: &mut EventQueue, subject: Option<&str>, data: &T) {
        match Json::of(data) {
            Ok(json) => queue.push(Raised {
                kind: self.name.clone(),
                subject: subject.map(str::to_owned),
                data_content_type: Some("application/json".to_owned()),
                data: Bytes::from(json.to_vec()),
                ..Raised::default()
            }),
            Err(error) => queue.fail(&self.name, error),
        }
    }
}
