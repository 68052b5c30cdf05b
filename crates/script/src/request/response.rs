//! The message that carries a request's outcome to its reply script.
//!
//! The message's body is the response's, which may be binary. The rest is JSON in a header.

use std::collections::BTreeMap;

use mlua::{Lua, Table};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::value::{Halt, Integers, decode};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Response {
    /// The request's id.
    pub(crate) id: String,
    pub(crate) status: Option<u16>,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) error: Option<String>,
    pub(crate) truncated: bool,
    pub(crate) attempts: u32,
    pub(crate) context: Option<Box<RawValue>>,
}

impl Response {
    pub(crate) const HEADER: &str = "sendoff-response";

    /// Reads the header, but only on a topic that external producers cannot use.
    pub(crate) fn read(topic: &str, headers: &BTreeMap<String, String>) -> Option<Self> {
        let (_, rest) = topic.split_once('.')?;
        let header = headers.get(Self::HEADER).filter(|_| rest.starts_with("$script."))?;
        serde_json::from_str(header).ok()
    }

    pub(crate) fn into_table(self, lua: &Lua, body: &[u8]) -> Result<Table, Halt> {
        let table = lua.create_table()?;
        table.raw_set("id", self.id)?;
        table.raw_set("ok", self.error.is_none())?;
        table.raw_set("status", self.status)?;
        table.raw_set("headers", lua.create_table_from(self.headers)?)?;
        table.raw_set("body", lua.create_string(body)?)?;
        table.raw_set("error", self.error)?;
        table.raw_set("truncated", self.truncated)?;
        table.raw_set("attempts", self.attempts)?;
        if let Some(context) = self.context {
            table.raw_set("context", decode(lua, context.get().as_bytes(), Integers::Text)?)?;
        }
        Ok(table)
    }
}
