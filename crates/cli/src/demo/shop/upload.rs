//! Sends an upload of documents and creates its barrier in one transaction.
//!
//! The simulated partner's behaviour depends only on a document's number, so it can be verified.

use std::time::Duration;

use rusqlite::Transaction;
use sendoff_core::barrier::{Barriers, MemberName, OnDeadline, Probe};
use sendoff_core::{Error, Message, Outbox, Result};
use sendoff_server::Signer;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::sql;
use crate::demo::sqlite::{failed, refused};
use crate::secret;

/// The source of document messages.
pub(crate) const SOURCE_DOCUMENTS: &str = "shop.documents";
/// The topic of a document for the partner.
pub(crate) const SENT: &str = "documents.sent";
/// The topic of an upload's continuation.
pub(crate) const DONE: &str = "batches.done";
/// The header with the path and query of the partner's callback.
pub(crate) const CALLBACK: &str = "callback";

const DOCUMENTS_DEFAULT: u32 = 1_000;
const DOCUMENTS_MAX: u32 = 10_000;
const DEADLINE_S_DEFAULT: u64 = 30;
const OPERATION: &str = "sending an upload";

/// The request for an upload.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewUpload {
    documents: Option<u32>,
    deadline_s: Option<u64>,
}

/// An upload that committed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Upload {
    /// Its id, which is its barrier's.
    pub(crate) id: String,
    pub(crate) documents: u32,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Document {
    #[serde(rename = "batch")]
    pub(crate) upload: String,
    pub(crate) document: String,
}

/// How the partner treats a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Treatment {
    /// Replies with success.
    Accepted,
    /// Replies with a failure.
    Failed,
    /// Stores a reply but never sends it. The probe finds it.
    Lost,
    /// Never replies.
    Forgotten,
}

pub(crate) fn name(number: u32) -> String {
    format!("doc-{number:05}.xml")
}

/// Parses the number in a document's name.
pub(crate) fn number(name: &str) -> Option<u32> {
    name.strip_prefix("doc-")?.strip_suffix(".xml")?.parse().ok()
}

impl Treatment {
    /// Of 1,000 documents, 886 succeed, 100 fail, 10 are lost and 4 are forgotten.
    pub(crate) fn of(number: u32) -> Self {
        match number {
            n if n % 250 == 77 => Self::Forgotten,
            n if n % 100 == 42 => Self::Lost,
            n if n % 10 == 3 => Self::Failed,
            _ => Self::Accepted,
        }
    }
}

/// Writes an upload's row, its barrier, and one message per document with its callback URL.
pub(super) fn send(
    transaction: &Transaction<'_>,
    signer: &Signer,
    asked: NewUpload,
) -> Result<Upload> {
    let documents = asked.documents.unwrap_or(DOCUMENTS_DEFAULT);
    if documents == 0 || documents > DOCUMENTS_MAX {
        let why = format!("`documents` must be 1 to {DOCUMENTS_MAX}");
        return Err(Error::invalid(OPERATION, why));
    }
    let deadline = Duration::from_secs(asked.deadline_s.unwrap_or(DEADLINE_S_DEFAULT));
    let upload = Upload { id: format!("upload-{}", &secret::random_text()?[..12]), documents };
    let members: Vec<MemberName> =
        (1..=documents).map(|number| MemberName::new(name(number))).collect::<Result<_>>()?;

    let barriers = Barriers::new();
    let plan = barriers
        .plan(upload.id.as_str())?
        .members(&members)
        .continue_with(DONE)
        .state(sendoff_core::barrier::Json::parse(json!({ "documents": documents }).to_string())?)
        .deadline(deadline)
        .on_deadline(OnDeadline::Continue)
        .probe(Probe::Sql(sql::probe(&upload.id)))
        .build()
        .map_err(|refusal| Error::invalid(OPERATION, refusal.to_string()))?;
    barriers.create_blocking(transaction, &plan).map_err(|error| refused(OPERATION, error))?;
    let status = barriers
        .status_blocking(transaction, &upload.id)
        .map_err(|error| refused(OPERATION, error))?;
    let Some(status) = status else {
        return Err(Error::invalid(OPERATION, "its barrier was not found"));
    };
    let id = barriers.id(upload.id.as_str())?;
    let tokens = signer.tokens(&id, &status, &members, sendoff_core::barrier::LIVES);

    let outbox = Outbox::new(SOURCE_DOCUMENTS);
    let messages: Vec<Message> = (1..=documents)
        .zip(tokens)
        .map(|(number, token)| {
            let document = Document { upload: upload.id.clone(), document: name(number) };
            let body = serde_json::to_vec(&document).map_err(|error| {
                Error::invalid(OPERATION, "a document cannot be encoded").caused_by(error)
            })?;
            outbox
                .message(SENT)
                .id(format!("{}/{}", document.upload, document.document))
                .header("content-type", "application/json")
                .header(CALLBACK, token.path)
                .body(body)
                .build()
        })
        .collect::<Result<_>>()?;
    outbox.send_all_blocking(transaction, &messages).map_err(|error| failed(OPERATION, error))?;
    transaction
        .execute(sql::INSERT_UPLOAD, (&upload.id, documents))
        .map_err(|error| failed(OPERATION, error))?;
    Ok(upload)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn treatments_have_the_expected_distribution() {
        let count =
            |treatment| (1..=1_000).filter(|number| Treatment::of(*number) == treatment).count();
        assert_eq!(
            [Treatment::Accepted, Treatment::Failed, Treatment::Lost, Treatment::Forgotten]
                .map(count),
            [886, 100, 10, 4]
        );
        assert_eq!(number(&name(42)), Some(42));
    }
}
