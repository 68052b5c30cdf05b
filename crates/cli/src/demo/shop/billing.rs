//! Two handlers that write in their transactions: one bills an order, and one reports sales on a schedule.

use rusqlite::Transaction;
use sendoff_core::Message;
use sendoff_core::consumer::HandlerError;
use sendoff_core::schedule::Tick;

use super::order::Order;

const CENTS_PER_ITEM: u32 = 250;

/// No constraint prevents a second invoice or report, so `sendoff verify` would find it.
/// Orders up to `billing_start` come from a demo that had no billing.
pub(super) const TABLES: &str = "
CREATE TABLE IF NOT EXISTS invoices (order_id TEXT NOT NULL, cents INTEGER NOT NULL) STRICT;
CREATE TABLE IF NOT EXISTS billing_start AS SELECT coalesce(max(number), 0) AS after_order FROM orders;
CREATE TABLE IF NOT EXISTS sales_reports (tick TEXT NOT NULL, orders INTEGER NOT NULL) STRICT;
CREATE INDEX IF NOT EXISTS orders_placed_at ON orders (placed_at)";

pub(crate) fn bill(transaction: &Transaction<'_>, message: &Message) -> Result<(), HandlerError> {
    let order: Order = serde_json::from_slice(message.body()).map_err(HandlerError::permanent)?;
    let cents = order.quantity.saturating_mul(CENTS_PER_ITEM);

    transaction.execute("INSERT INTO invoices VALUES (?1, ?2)", (order.id, cents))?;
    Ok(())
}

pub(crate) fn report_sales(
    transaction: &Transaction<'_>,
    message: &Message,
) -> Result<(), HandlerError> {
    let tick = Tick::of(message)?;
    let period = [tick.since, tick.at].map(|time| format!("{time:.3}"));

    transaction.execute(
        "INSERT INTO sales_reports SELECT ?2, count(*) FROM orders WHERE placed_at >= ?1 AND placed_at < ?2",
        period,
    )?;
    Ok(())
}
