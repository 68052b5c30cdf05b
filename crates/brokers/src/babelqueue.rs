//! The fields of a BabelQueue envelope that its broker bindings copy into message properties.

use sendoff_core::Message;
use serde::Deserialize;

/// The header that marks a message as an envelope.
pub(crate) const ATTEMPTS: &str = "bq-attempts";

#[derive(Debug, Deserialize)]
pub(crate) struct Envelope {
    pub(crate) job: Option<String>,
    /// Accepted in place of `job`.
    urn: Option<String>,
    pub(crate) trace_id: Option<String>,
    #[serde(default)]
    pub(crate) attempts: i64,
    pub(crate) meta: Meta,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Meta {
    pub(crate) id: Option<String>,
    pub(crate) queue: Option<String>,
    pub(crate) lang: Option<String>,
    pub(crate) schema_version: Option<i64>,
    /// Unix milliseconds.
    pub(crate) created_at: Option<i64>,
}

impl Envelope {
    /// The envelope of a message that is marked as one. Other bodies are not parsed.
    pub(crate) fn of(message: &Message) -> Option<Self> {
        message.headers().get(ATTEMPTS)?;
        Self::parse(message.body())
    }

    /// Empty strings and zeros are read as absent, as the bindings require.
    pub(crate) fn parse(body: &[u8]) -> Option<Self> {
        let mut envelope: Self = serde_json::from_slice(body).ok()?;
        let Self { job, urn, trace_id, meta, .. } = &mut envelope;
        for text in [job, urn, trace_id, &mut meta.id, &mut meta.queue, &mut meta.lang] {
            text.take_if(|text| text.is_empty());
        }
        meta.schema_version.take_if(|version| *version == 0);
        meta.created_at.take_if(|at| *at <= 0);
        envelope.job = envelope.job.take().or(envelope.urn.take());
        Some(envelope)
    }
}
