//! The shop's writer: one thread and connection, with one transaction per order.

use std::path::Path;
use std::thread::JoinHandle;
use std::time::Duration;

use rusqlite::{Connection, OptionalExtension, Row, Transaction, TransactionBehavior};
use sendoff_core::{Error, ErrorKind, Outbox, Result, Wake};
use sendoff_server::Signer;
use tokio::sync::{mpsc, oneshot};

use super::order::{NewOrder, Order};
use super::upload::{Document, NewUpload, Upload};
use super::{SOURCE, billing, import, sql, upload};
use crate::demo::sqlite::failed;

const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
/// How many orders may wait for the writer.
const QUEUE_MAX: usize = 1_024;

/// How an order's transaction ended.
#[derive(Debug)]
pub(crate) enum OrderOutcome {
    /// The order is stored and its message will be delivered.
    Committed(Order),
    /// Rolled back on purpose after the message was written, so neither is stored.
    RolledBack(Order),
}

enum Request {
    Place(NewOrder, oneshot::Sender<Result<OrderOutcome>>),
    Send(NewUpload, Signer, oneshot::Sender<Result<Upload>>),
    Import(oneshot::Sender<Result<String>>),
    Save(Document, oneshot::Sender<Result<()>>),
    Find(String, oneshot::Sender<Result<Option<Order>>>),
    Count(oneshot::Sender<Result<u64>>),
}

/// A handle to the writer. Once the last clone is dropped, the thread finishes its queue and exits.
#[derive(Debug, Clone)]
pub(crate) struct Shop(mpsc::Sender<Request>);

impl Shop {
    /// Opens the shop's database, creates its tables and starts the thread. `wake` is signalled
    /// after each commit.
    pub(crate) fn open(path: &Path, wake: Wake) -> Result<(Self, JoinHandle<()>)> {
        let connection = connect(path)?;
        let tables =
            [sql::CREATE_ORDERS, sql::CREATE_UPLOADS, billing::TABLES, import::TABLES].join(";");
        connection
            .execute_batch(&format!("BEGIN IMMEDIATE; {tables}; COMMIT"))
            .map_err(|error| failed("creating the shop's tables", error))?;
        let (ask, asked) = mpsc::channel(QUEUE_MAX);
        let mut writer = Writer { connection, outbox: Outbox::new(SOURCE), wake };
        let thread = std::thread::Builder::new()
            .name("shop".to_owned())
            .spawn(move || writer.run(asked))
            .map_err(|error| {
                Error::new(ErrorKind::Unexpected, "starting the shop's thread").caused_by(error)
            })?;
        Ok((Self(ask), thread))
    }

    /// Records an order and its message in one transaction, which it rolls back if the order has
    /// `reject` set.
    ///
    /// # Errors
    /// If the order is invalid or the database fails. Nothing is recorded.
    pub(crate) async fn place(&self, order: NewOrder) -> Result<OrderOutcome> {
        self.ask(|answer| Request::Place(order, answer)).await
    }

    /// Sends an upload of documents and creates its barrier, in one transaction.
    ///
    /// # Errors
    /// If the upload is invalid or the database fails. Nothing is sent.
    pub(crate) async fn send_upload(&self, upload: NewUpload, signer: Signer) -> Result<Upload> {
        self.ask(|answer| Request::Send(upload, signer, answer)).await
    }

    /// Starts the import of a price list, and returns its batch's id.
    pub(crate) async fn start_import(&self) -> Result<String> {
        self.ask(Request::Import).await
    }

    /// Stores a reply that the partner never sends, for the probe to find.
    pub(crate) async fn save_answer(&self, document: Document) -> Result<()> {
        self.ask(|answer| Request::Save(document, answer)).await
    }

    /// Returns the order with this id.
    pub(crate) async fn find(&self, id: String) -> Result<Option<Order>> {
        self.ask(|answer| Request::Find(id, answer)).await
    }

    /// Counts the orders committed since the data directory was created.
    pub(crate) async fn count(&self) -> Result<u64> {
        self.ask(Request::Count).await
    }

    async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<T>>) -> Request,
    ) -> Result<T> {
        let gone = || Error::new(ErrorKind::Unexpected, "asking the shop").detail("it has closed");
        let (answer, answered) = oneshot::channel();
        self.0.send(request(answer)).await.map_err(|_| gone())?;
        answered.await.map_err(|_| gone())?
    }
}

struct Writer {
    connection: Connection,
    outbox: Outbox,
    wake: Wake,
}

impl Writer {
    fn run(&mut self, mut asked: mpsc::Receiver<Request>) {
        while let Some(request) = asked.blocking_recv() {
            // The caller may be gone, so send errors are ignored.
            match request {
                Request::Place(order, answer) => drop(answer.send(self.place(order))),
                Request::Send(upload, signer, answer) => {
                    drop(answer.send(self.send_upload(upload, &signer)));
                }
                Request::Import(answer) => drop(answer.send(self.start_import())),
                Request::Save(document, answer) => drop(answer.send(self.save(&document))),
                Request::Find(id, answer) => drop(answer.send(self.find(&id))),
                Request::Count(answer) => drop(answer.send(self.count())),
            }
        }
    }

    /// The outbox pattern: the order's row and its message commit together.
    fn place(&mut self, order: NewOrder) -> Result<OrderOutcome> {
        const OPERATION: &str = "recording an order";
        let failed = |error| failed(OPERATION, error);
        let order = order.complete()?;
        let transaction = self
            .connection
            .transaction_with_behavior(TransactionBehavior::Immediate)
            .map_err(failed)?;
        let mut placed = Order {
            number: 0,
            id: sendoff_core::Message::builder(SOURCE, super::TOPIC).build()?.id().to_owned(),
            customer: order.customer.unwrap_or_default(),
            item: order.item.unwrap_or_default(),
            quantity: order.quantity.unwrap_or_default(),
        };
        placed.number = transaction
            .prepare_cached(sql::INSERT_ORDER)
            .and_then(|mut insert| {
                insert.query_row(
                    (&placed.id, &placed.customer, &placed.item, placed.quantity),
                    |row| row.get(0),
                )
            })
            .map_err(failed)?;
        let message = placed.message(&self.outbox)?;
        self.outbox.send_blocking(&transaction, &message).map_err(failed)?;
        if order.reject {
            transaction.rollback().map_err(failed)?;
            return Ok(OrderOutcome::RolledBack(placed));
        }
        self.wake.commit_blocking(transaction).map_err(failed)?;
        Ok(OrderOutcome::Committed(placed))
    }

    fn send_upload(&mut self, asked: NewUpload, signer: &Signer) -> Result<Upload> {
        self.commit("sending an upload", |transaction| upload::send(transaction, signer, asked))
    }

    fn start_import(&mut self) -> Result<String> {
        self.commit(import::OPERATION, import::start)
    }

    /// Runs `write` in a transaction, and wakes the relay after the commit.
    fn commit<T>(
        &mut self,
        operation: &'static str,
        write: impl FnOnce(&Transaction<'_>) -> Result<T>,
    ) -> Result<T> {
        let failed = |error| failed(operation, error);
        let transaction = self
            .connection
            .transaction_with_behavior(TransactionBehavior::Immediate)
            .map_err(failed)?;

        let written = write(&transaction)?;
        self.wake.commit_blocking(transaction).map_err(failed)?;
        Ok(written)
    }

    fn save(&self, document: &Document) -> Result<()> {
        self.connection
            .execute(sql::SAVE_ANSWER, (&document.upload, &document.document))
            .map(drop)
            .map_err(|error| failed("saving a reply", error))
    }

    fn find(&self, id: &str) -> Result<Option<Order>> {
        self.connection
            .prepare_cached(sql::FIND_ORDER)
            .and_then(|mut find| find.query_row([id], read_order).optional())
            .map_err(|error| failed("looking for an order", error))
    }

    fn count(&self) -> Result<u64> {
        self.connection
            .query_row(sql::COUNT_ORDERS, [], |row| row.get::<_, i64>(0))
            .map(|count| u64::try_from(count).unwrap_or(0))
            .map_err(|error| failed("counting the orders", error))
    }
}

/// Reads an order from number, id, customer, item and quantity.
pub(super) fn read_order(row: &Row<'_>) -> rusqlite::Result<Order> {
    Ok(Order {
        number: row.get(0)?,
        id: row.get(1)?,
        customer: row.get(2)?,
        item: row.get(3)?,
        quantity: row.get(4)?,
    })
}

/// Opens a connection that syncs every commit to disk.
fn connect(path: &Path) -> Result<Connection> {
    let open = || -> rusqlite::Result<Connection> {
        let connection = Connection::open(path)?;
        connection.busy_timeout(BUSY_TIMEOUT)?;
        connection.pragma_update(None, "journal_mode", "WAL")?;
        connection.pragma_update(None, "synchronous", "FULL")?;
        Ok(connection)
    };
    open().map_err(|error| failed("opening the shop's database", error))
}
