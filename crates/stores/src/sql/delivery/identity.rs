//! Reads the id that a migration gave the outbox.

use sendoff_core::{Error, ErrorKind, Result};

use super::Deliveries;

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
