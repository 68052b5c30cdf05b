//! Ends the session of a relay or worker whose connection has frozen in the middle of a request.
//!
//! The server regards such a session as active while it waits for the rest, and applies no timeout. So the
//! session would keep its locks for as long as a proxy keeps the connection open.

use std::time::Duration;

use super::schema_name::SchemaName;
use super::session::{Session, cell};
use super::sql;

/// A call that takes this long makes the store look for frozen sessions.
pub(super) const SUSPECT_AFTER: Duration = Duration::from_secs(1);

pub(super) async fn end_frozen(session: &Session, schema: &SchemaName) {
    match session.client().simple_query(&sql::end_frozen(schema)).await {
        Ok(answer) if cell(&answer, 0, 0).is_empty() => {}
        Ok(answer) => tracing::warn!(
            event = "frozen_session_ended",
            pids = cell(&answer, 0, 0),
            "ended the database session of another relay or worker, which froze while it held a lock"
        ),
        Err(error) => tracing::debug!(%error, "failed to look for frozen sessions"),
    }
}
