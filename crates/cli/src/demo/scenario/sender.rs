//! Submits uploads: a row and a message in one transaction on the host's store.

use std::collections::BTreeMap;
use std::time::Duration;

use rusqlite::{Connection, OptionalExtension, TransactionBehavior};
use sendoff_core::{Outbox, Result, Wake};
use serde_json::json;

use super::{DOCUMENTS, ORDERS, SOURCE, ScenarioFolder, document, sql};
use crate::demo::sqlite::failed;

const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Sender {
    connection: Connection,
    outbox: Outbox,
    wake: Wake,
}

impl Sender {
    /// Opens the host's store. `wake` is signalled after each commit.
    pub(crate) fn open(folder: &ScenarioFolder, wake: Wake) -> Result<Self> {
        let open = || -> rusqlite::Result<Connection> {
            let connection = Connection::open(folder.database())?;
            connection.busy_timeout(BUSY_TIMEOUT)?;
            connection.pragma_update(None, "synchronous", "FULL")?;
            connection.execute_batch(sql::CREATE)?;
            add_time(&connection)?;
            Ok(connection)
        };
        let connection = open().map_err(|error| failed("opening the host's store", error))?;
        Ok(Self { connection, outbox: Outbox::new(SOURCE), wake })
    }

    /// Submits one upload.
    pub(crate) fn order(&mut self) -> Result<()> {
        let failed = |error| failed("submitting an upload", error);
        let transaction = self
            .connection
            .transaction_with_behavior(TransactionBehavior::Immediate)
            .map_err(failed)?;
        let number: i64 =
            transaction.query_row(sql::INSERT, [DOCUMENTS], |row| row.get(0)).map_err(failed)?;
        let upload = name(number);
        let documents: BTreeMap<String, String> = (1..=DOCUMENTS)
            .map(|number| (document(number), format!("<doc n=\"{number}\"/>")))
            .collect();
        let order = json!({ "batch": upload, "ref": format!("order {number}"), "docs": documents });
        let message = self.outbox.message(ORDERS).id(&upload).body(order.to_string()).build()?;
        self.outbox.send_blocking(&transaction, &message).map_err(failed)?;
        self.wake.commit_blocking(transaction).map_err(failed)
    }

    /// Returns the number of uploads submitted and finished.
    pub(crate) fn counts(&self) -> Result<(u64, u64)> {
        let count = |sql: &str| self.connection.query_row(sql, [], |row| row.get::<_, i64>(0));
        let counted = count(sql::COUNT).and_then(|all| Ok((all, count(sql::COUNT_FINISHED)?)));
        let (all, ended) = counted.map_err(|error| failed("counting the uploads", error))?;
        Ok((u64::try_from(all).unwrap_or(0), u64::try_from(ended).unwrap_or(0)))
    }

    /// Whether an upload has finished and its continuation was handled.
    pub(crate) fn has_ended(&self, upload: &str) -> Result<bool> {
        let found = || -> rusqlite::Result<bool> {
            let barrier = self.connection.query_row(sql::BARRIER, [upload], |row| {
                Ok((row.get::<_, Option<String>>(2)?, row.get::<_, bool>(3)?))
            });
            match barrier.optional()? {
                Some((_, true)) => Ok(true),
                Some((Some(continuation), false)) => {
                    let handled =
                        self.connection.query_row(sql::IS_HANDLED, [continuation], |row| {
                            row.get::<_, i64>(0)
                        })?;
                    Ok(handled > 0)
                }
                _ => Ok(false),
            }
        };
        found().map_err(|error| failed("looking for an upload", error))
    }
}

/// Adds the `at` column if the table lacks it.
pub(super) fn add_time(connection: &Connection) -> rusqlite::Result<()> {
    if !connection.column_exists(None, "batches", "at")? {
        connection.execute_batch(sql::ADD_TIME)?;
    }
    Ok(())
}

pub(super) fn name(number: i64) -> String {
    format!("batch-{number:06}")
}

#[cfg(test)]
mod tests {
    use rusqlite::Connection;

    use super::{add_time, sql};

    #[test]
    fn orders_without_a_timestamp_count_as_old() {
        let connection = Connection::open_in_memory().unwrap();
        let before = "CREATE TABLE batches (number INTEGER PRIMARY KEY, documents INTEGER NOT NULL); \
                      INSERT INTO batches (documents) VALUES (5)";
        connection.execute_batch(before).unwrap();
        for _ in 0..2 {
            add_time(&connection).unwrap();
        }
        connection.query_row(sql::INSERT, [5], |row| row.get::<_, i64>(0)).unwrap();
        let mut uploads = connection.prepare(sql::UPLOADS).unwrap();
        let is_old = uploads.query_map([], |row| row.get(2)).unwrap();
        assert_eq!(is_old.collect::<rusqlite::Result<Vec<bool>>>().unwrap(), [true, false]);
    }
}
