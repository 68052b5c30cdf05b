//! The row type that the two baselines share.
//!
//! They read the same columns, decode as much and publish the same bytes as Sendoff, so that only
//! claiming and settling differ.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio_postgres::Row;

use crate::failure::{During, Result};

/// The columns that a baseline reads, in the order of [`PeerRow::decode`].
pub(crate) const COLUMNS: &str = "seq, id, source, topic, key, headers::text, body";

/// A message as a baseline reads it.
#[derive(Debug, Default)]
pub(crate) struct PeerRow {
    pub(crate) seq: i64,
    pub(crate) id: String,
    pub(crate) source: String,
    pub(crate) topic: String,
    pub(crate) key: Option<String>,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Bytes,
}

impl PeerRow {
    /// The deduplication id.
    pub(crate) fn dedup_id(&self) -> String {
        format!("{}/{}", self.source, self.id)
    }

    /// The same headers that Sendoff sends.
    pub(crate) fn wire_headers(&self) -> impl Iterator<Item = (&str, &str)> {
        [("Sendoff-Id", &self.id), ("Sendoff-Source", &self.source), ("Sendoff-Topic", &self.topic)]
            .into_iter()
            .chain(self.key.iter().map(|key| ("Sendoff-Key", key)))
            .chain(self.headers.iter().map(|(name, value)| (name.as_str(), value)))
            .map(|(name, value)| (name, value.as_str()))
    }

    /// Decodes a row of [`COLUMNS`].
    pub(crate) fn decode(row: &Row) -> Result<Self> {
        const OPERATION: &str = "decoding a row";
        let headers: &str = row.try_get(5).during(OPERATION)?;
        Ok(Self {
            seq: row.try_get(0).during(OPERATION)?,
            id: row.try_get(1).during(OPERATION)?,
            source: row.try_get(2).during(OPERATION)?,
            topic: row.try_get(3).during(OPERATION)?,
            key: row.try_get(4).during(OPERATION)?,
            headers: match headers {
                "{}" => BTreeMap::new(),
                json => serde_json::from_str(json).during(OPERATION)?,
            },
            body: Bytes::from(row.try_get::<_, Vec<u8>>(6).during(OPERATION)?),
        })
    }
}
