//! Ends the session of a relay or worker whose connection has frozen in the middle of a request.
//!
//! The server regards such a session as active while it waits for the rest, and applies no timeout. So the
//! session would keep its locks for as long as a proxy keeps the connection open.
//!
//! A process whose calls are slow ends such a session, if it holds a lock that only Sendoff takes.
//! Sending each write as one text would avoid that state, but would put users' keys and errors into
//! the server's log, and would cover only the deliveries.

use std::time::Duration;

use tokio_postgres::Client;

use super::schema_name::SchemaName;
use super::sql;

/// A call that takes this long makes the store look for frozen sessions.
pub(super) const SUSPECT_AFTER: Duration = Duration::from_secs(1);

pub(super) async fn end_frozen(client: &Client, schema: &SchemaName) {
    match client.query_typed(&sql::end_frozen(schema), &[]).await {
        Ok(rows) => rows.iter().for_each(|row| {
            tracing::warn!(
                event = "frozen_session_ended",
                pid = row.get::<_, i32>(0),
                "ended the database session of another relay or worker, which froze while it held a lock"
            );
        }),
        Err(error) => tracing::debug!(%error, "failed to look for frozen sessions"),
    }
}
