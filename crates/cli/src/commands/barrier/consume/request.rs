//! A message body: the HTTP API's acknowledgement, plus `barrier` and an optional `epoch`.

use std::collections::BTreeMap;

use sendoff_core::barrier::{Ack, BarrierId};
use sendoff_server::json::{Acknowledgement, misread};
use serde::Deserialize;
use serde::de::IntoDeserializer;
use serde_json::value::RawValue;

#[derive(Debug)]
pub(super) struct Request {
    pub(super) barrier: BarrierId,
    pub(super) epoch: Option<u32>,
    pub(super) ack: Ack,
}

#[derive(Deserialize)]
struct Destination {
    barrier: String,
    epoch: Option<u32>,
}

impl Request {
    /// The error is the reason to quarantine the message.
    pub(super) fn parse(tenant: &str, body: &[u8]) -> Result<Self, String> {
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        let (Destination { barrier, epoch }, ack) = split(body).map_err(|error| {
            format!(r#"{}; send {{"barrier":"upload-7","member":"a.xml"}}"#, misread(&error))
        })?;
        Ok(Self {
            barrier: BarrierId::of_tenant(tenant, barrier).map_err(|error| error.to_string())?,
            epoch,
            ack: ack.checked().1.map_err(|refusal| refusal.to_string())?,
        })
    }
}

/// `#[serde(flatten)]` can neither keep `result` verbatim nor refuse unknown fields.
fn split(body: &[u8]) -> serde_json::Result<(Destination, Acknowledgement)> {
    let mut fields: BTreeMap<String, &RawValue> = serde_json::from_slice(body)?;
    fields.retain(|name, _| name != "barrier" && name != "epoch");
    Ok((serde_json::from_slice(body)?, Acknowledgement::deserialize(fields.into_deserializer())?))
}
