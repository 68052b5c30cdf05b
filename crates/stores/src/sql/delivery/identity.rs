//! Reads the id that a migration gave the outbox.

use sendoff_core::{Error, ErrorKind, Result};

use super::Deliveries;
use super::read::number;

pub(super) async fn outbox_id(store: &Deliveries) -> Result<String> {
    let mut rows =
        store.query_anywhere(|_| "SELECT i.id FROM sendoff_outbox_identity i".to_owned()).await?;

    let Some(mut row) = rows.pop() else {
        return Err(Error::new(ErrorKind::SchemaMissing, "reading the outbox's id")
            .detail("the table outbox_identity is empty")
            .advice("restore its row, or drop the table and run `sendoff migrate`"));
    };
    row.text()
}

/// The times matter if the sequence has been reset since.
pub(super) async fn last_seq_before_id(store: &Deliveries) -> Result<i64> {
    const QUERY: &str = "SELECT o.seq FROM sendoff_outbox o
         WHERE o.seq <= (SELECT i.last_earlier_seq FROM sendoff_outbox_identity i)
           AND o.created_at <= (SELECT i.made_at FROM sendoff_outbox_identity i)
         ORDER BY o.seq DESC LIMIT 1";

    let mut rows = store.query_anywhere(|_| QUERY.to_owned()).await?;
    Ok(rows.first_mut().map_or(0, number))
}
