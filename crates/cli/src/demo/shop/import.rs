//! The import of a price list: a batch with a message for each row. One row fails until the batch is retried.

use rusqlite::Transaction;
use sendoff_core::barrier::{Barriers, Continuation};
use sendoff_core::consumer::HandlerError;
use sendoff_core::{Message, Outbox, Result};
use serde::Deserialize;
use serde_json::json;

use crate::demo::sqlite::refused;
use crate::secret;

pub(crate) const ROW: &str = "prices.row";
pub(crate) const FINISHED: &str = "prices.imported";

pub(super) const OPERATION: &str = "starting an import";
pub(super) const TABLES: &str = "
CREATE TABLE IF NOT EXISTS prices (import TEXT NOT NULL, product INTEGER NOT NULL) STRICT;
CREATE TABLE IF NOT EXISTS import_reports (import TEXT NOT NULL, epoch INTEGER NOT NULL, prices INTEGER NOT NULL) STRICT";

const PRODUCTS: u32 = 50;
const FAILING_PRODUCT: u32 = 42;

#[derive(Deserialize)]
struct Row {
    import: String,
    product: u32,
}

/// Returns the batch's id.
pub(super) fn start(transaction: &Transaction<'_>) -> Result<String> {
    let id = format!("import-{}", &secret::random_text()?[..12]);
    let outbox = Outbox::new("shop.prices");

    let mut rows = Vec::new();
    for product in 1..=PRODUCTS {
        let body = json!({ "import": id, "product": product }).to_string();
        let row = outbox.message(ROW).id(format!("{id}/row-{product:02}"));
        rows.push(row.header("content-type", "application/json").body(body).build()?);
    }

    let barriers = Barriers::new();
    let plan = barriers.plan(id.as_str())?.continue_with(FINISHED);
    barriers
        .fan_out_blocking(transaction, plan, &rows)
        .map_err(|error| refused(OPERATION, error))?;
    Ok(id)
}

pub(crate) fn save_row(
    transaction: &Transaction<'_>,
    message: &Message,
) -> Result<(), HandlerError> {
    let row: Row = serde_json::from_slice(message.body()).map_err(HandlerError::permanent)?;
    transaction.execute("INSERT INTO prices VALUES (?1, ?2)", (&row.import, row.product))?;
    if row.product != FAILING_PRODUCT {
        return Ok(());
    }

    // The failure also undoes the insert.
    let batch = Barriers::new().status_blocking(transaction, &row.import)?;
    if batch.is_some_and(|batch| batch.epoch == 1) {
        return Err(HandlerError::permanent(
            "unknown product (simulated; a retry of the batch succeeds)",
        ));
    }
    Ok(())
}

pub(crate) fn report(transaction: &Transaction<'_>, message: &Message) -> Result<(), HandlerError> {
    let continuation = Continuation::parse(message.body()).map_err(HandlerError::permanent)?;

    transaction.execute(
        "INSERT INTO import_reports SELECT ?1, ?2, count(*) FROM prices WHERE import = ?1",
        (continuation.barrier, continuation.epoch),
    )?;
    Ok(())
}
