//! Shows what a relay would publish next, without locking or changing anything.

use sendoff_core::store::{Cell, ExternalRow, Unreadable};
use sendoff_core::{Error, Message, Result};

use super::claim::{decode, row_name};
use super::plan;
use super::sql::Reading;
use super::state::Assignment;
use super::table::{Driver, is_transient};
use super::terms::Terms;

const PREVIEWING: &str = "reading the next rows";

/// The next due rows of an external table, and how the relay would mark them.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TablePreview {
    /// The rows, in the order of publishing.
    pub rows: Vec<PreviewRow>,
    /// What happens to a published row, in words.
    pub on_published: String,
    /// What happens to a row that can never be published. `None` if the table cannot record that.
    pub on_quarantined: Option<String>,
}

/// A due row.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PreviewRow {
    /// The row's key in the table.
    pub row: String,
    /// Its message, or why it cannot be decoded.
    pub message: Result<Message, Unreadable>,
}

pub(crate) async fn preview(driver: &dyn Driver, rows_max: u32) -> Result<TablePreview> {
    let plan = plan::current(driver).await?;
    let terms = plan.terms.as_ref();
    let terms =
        terms.ok_or_else(|| Error::invalid(PREVIEWING, "a custom engine has no preview"))?;
    let read = |row: &ExternalRow| PreviewRow {
        row: row_name(row).unwrap_or_default(),
        message: decode(row, &*driver.table().reader),
    };
    Ok(TablePreview {
        rows: next_rows(driver, terms, rows_max).await?.iter().map(read).collect(),
        on_published: shown(&terms.state.on_published).unwrap_or("delete the row".to_owned()),
        on_quarantined: shown(&terms.state.on_quarantined),
    })
}

fn shown(sets: &[Assignment]) -> Option<String> {
    let sets: Vec<&str> = sets.iter().map(|set| set.shown.as_str()).collect();
    (!sets.is_empty()).then(|| format!("set {}", sets.join(", ")))
}

async fn next_rows(driver: &dyn Driver, terms: &Terms, rows_max: u32) -> Result<Vec<ExternalRow>> {
    let [messages, keys] =
        [Reading::Message, Reading::Key].map(|it| terms.peek(&terms.unheld(it), it, rows_max));
    match driver.ask(PREVIEWING, &messages, Vec::new()).await {
        Err(error) if !is_transient(&error) => read_one(driver, terms, &Cell::Null).await?,
        rows => return rows,
    };
    // The statement is valid, so an expression fails on some rows.
    let mut rows = Vec::new();
    for row in driver.ask(PREVIEWING, &keys, Vec::new()).await? {
        let whole = read_one(driver, terms, row.get("seq").unwrap_or(&Cell::Null)).await?;
        rows.extend(whole.unwrap_or_else(|| vec![row]));
    }
    Ok(rows)
}

/// Reads the row with this key, if it is due. Returns `None` if its values make the query fail.
pub(crate) async fn read_one(
    driver: &dyn Driver,
    terms: &Terms,
    key: &Cell,
) -> Result<Option<Vec<ExternalRow>>> {
    let sql = terms.peek(&terms.only(), Reading::Message, 1);
    match driver.ask(PREVIEWING, &sql, vec![("seq", key.clone())]).await {
        // If it also fails without a row, the fault is the statement's.
        Err(error) if !is_transient(&error) => {
            driver.ask(PREVIEWING, &sql, Vec::new()).await.map(|_| None)
        }
        rows => rows.map(Some),
    }
}
