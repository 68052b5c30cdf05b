//! Turns messages and requests into script calls. A host and a simulator both go through here.

use std::collections::BTreeMap;

use sendoff_core::step::Handled;
use sendoff_core::{Message, PublishError};

use crate::event::{Event, ExternalEvent, Request};
use crate::request::Response;
use crate::topic::{self, Kind};
use crate::vm::Entry;

/// The script that receives object and external events if there is no router.
pub(super) const DEFAULT: &str = "default";

/// The call that a message asks for.
pub(super) struct Delivery<'a> {
    /// `None` if the router chooses.
    pub(super) script: Option<&'a str>,
    pub(super) entry: Entry,
    pub(super) event: Event,
}

impl<'a> Delivery<'a> {
    pub(super) fn of(message: &'a Message) -> Result<Self, PublishError> {
        let (script, entry, event) = match topic::kind(message).1 {
            Kind::Script(name) if message.headers().get(Response::HEADER).is_some() => {
                (Some(name), Entry::Queue, Event::Message(Box::new(ExternalEvent::of(message))))
            }
            Kind::Script(name) => (Some(name), Entry::Queue, Event::Json(message.body().clone())),
            Kind::Schedule(name) => (Some(name), Entry::Schedule, Event::None),
            Kind::Object => {
                let object = serde_json::from_slice(message.body()).map_err(|error| {
                    PublishError::permanent(format!("invalid object event: {error}"))
                })?;
                (None, Entry::Queue, Event::Object(object))
            }
            Kind::Foreign => {
                (None, Entry::Queue, Event::Message(Box::new(ExternalEvent::of(message))))
            }
            Kind::Put | Kind::Delete | Kind::Request => {
                return Err(PublishError::permanent("the message is not for a script"));
            }
        };
        Ok(Self { script, entry, event })
    }
}

/// Identifies a tenant's handling of a message, so that it is applied once.
pub(super) fn handled(tenant: &str, message: &Message) -> Handled {
    Handled {
        consumer: format!("host.{tenant}"),
        source: message.source().to_owned(),
        id: message.id().to_owned(),
    }
}

impl Request {
    /// Converts HTTP headers to those that a script sees: names in lowercase, repeated headers
    /// joined with commas, and no `Authorization`, whose token may be valid for other tenants.
    #[must_use]
    pub fn script_headers<'h>(
        received: impl IntoIterator<Item = (&'h str, &'h [u8])>,
    ) -> BTreeMap<String, String> {
        let mut headers = BTreeMap::<String, String>::new();
        for (name, value) in received {
            let value = String::from_utf8_lossy(value);
            headers
                .entry(name.to_ascii_lowercase())
                .and_modify(|known| *known = format!("{known}, {value}"))
                .or_insert_with(|| value.into_owned());
        }
        headers.remove("authorization");
        headers
    }
}
