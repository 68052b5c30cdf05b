//! The events that scripts receive.

use std::collections::BTreeMap;

use bytes::Bytes;
use mlua::{Lua, Value};
use sendoff_core::Message;
use serde::{Deserialize, Serialize};

use crate::request::Response;
use crate::topic;
use crate::value::{Halt, Integers, decode};

/// The argument of a script's handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// No argument.
    None,
    /// JSON from a script or a continuation. Integers above 2^53 become strings.
    Json(Bytes),
    /// An object was created or changed.
    Object(ObjectEvent),
    /// A message from an external producer, or the outcome of a script's HTTP request.
    Message(Box<ExternalEvent>),
    /// A request to a callback.
    Request(Box<Request>),
}

/// An object was created or changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectEvent {
    /// The bucket's name.
    pub bucket: String,
    /// The object's key.
    pub key: String,
    /// The size in bytes.
    pub size: u64,
    /// The object's tag.
    pub etag: String,
}

/// A message from an external producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalEvent {
    /// The sending service.
    pub source: String,
    /// The message id.
    pub id: String,
    /// The topic.
    pub topic: String,
    /// The key, without the `TENANT/` prefix that it has in the outbox.
    pub key: Option<String>,
    /// The headers.
    pub headers: BTreeMap<String, String>,
    /// The body.
    pub body: Bytes,
}

impl ExternalEvent {
    /// Converts an outbox message to an event.
    #[must_use]
    pub fn of(message: &Message) -> Self {
        Self {
            source: message.source().to_owned(),
            id: message.id().to_owned(),
            topic: message.topic().to_owned(),
            key: topic::own_key(message).map(str::to_owned),
            headers: message
                .headers()
                .iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            body: message.body().clone(),
        }
    }
}

/// A request to a callback.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The callback's name.
    pub name: String,
    /// The HTTP method.
    pub method: String,
    /// The query string.
    pub query: String,
    /// The headers, by lowercase name.
    pub headers: BTreeMap<String, String>,
    /// The body.
    pub body: Bytes,
}

impl Event {
    pub(crate) fn to_lua(&self, lua: &Lua) -> Result<Value, Halt> {
        let table = lua.create_table()?;
        match self {
            Self::None => return Ok(Value::Nil),
            Self::Json(text) => return decode(lua, text, Integers::Text),
            Self::Object(object) => {
                table.raw_set("bucket", object.bucket.as_str())?;
                table.raw_set("key", object.key.as_str())?;
                table.raw_set("size", object.size)?;
                table.raw_set("etag", object.etag.as_str())?;
            }
            Self::Message(message) => {
                if let Some(response) = Response::read(&message.topic, &message.headers) {
                    return response.into_table(lua, &message.body).map(Value::Table);
                }
                table.raw_set("source", message.source.as_str())?;
                table.raw_set("id", message.id.as_str())?;
                table.raw_set("topic", message.topic.as_str())?;
                table.raw_set("key", message.key.as_deref())?;
                table.raw_set("headers", headers(lua, &message.headers)?)?;
                table.raw_set("body", lua.create_string(&message.body)?)?;
            }
            Self::Request(request) => {
                table.raw_set("name", request.name.as_str())?;
                table.raw_set("method", request.method.as_str())?;
                table.raw_set("query", request.query.as_str())?;
                table.raw_set("headers", headers(lua, &request.headers)?)?;
                table.raw_set("body", lua.create_string(&request.body)?)?;
            }
        }
        Ok(Value::Table(table))
    }
}

fn headers(lua: &Lua, headers: &BTreeMap<String, String>) -> mlua::Result<mlua::Table> {
    lua.create_table_from(headers.iter().map(|(name, value)| (name.as_str(), value.as_str())))
}
