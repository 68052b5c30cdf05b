//! Snapshots: read transactions that stay open between jobs, each on its own thread.

use std::sync::{Arc, PoisonError};

use async_trait::async_trait;
use rusqlite::Connection;
use sendoff_core::barrier::{BarrierId, Outcomes, Page, Status};
use sendoff_core::step::{Item, ItemQuery, StepSnapshot};
use sendoff_core::{Error, ErrorKind, Result};
use tokio::sync::SemaphorePermit;

use crate::sqlite::barrier::step as barrier;
use crate::sqlite::error::Failure;
use crate::sqlite::file::{DatabaseFile, Role};
use crate::sqlite::store::Readers;
use crate::sqlite::worker::{Session, Worker};
use crate::sqlite::{schema, sql};

const READING: &str = "reading a step's snapshot";

impl Readers {
    pub(super) async fn begin<'a>(&'a self, file: &Arc<DatabaseFile>) -> Result<Snapshot<'a>> {
        let permit = self.permits.acquire().await.map_err(|_| {
            Error::new(ErrorKind::Unexpected, READING).detail("the store was closed")
        })?;
        let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).pop();
        let worker = match idle {
            Some(worker) => worker,
            None => Worker::start("step", file, Role::Reads)?,
        };
        let snapshot = Snapshot { readers: self, worker: Some(worker), _permit: permit };
        snapshot
            .run(|session| {
                end(session.connection)?;
                session.connection.execute_batch(sql::SNAPSHOT_BEGIN)?;
                schema::need(session.connection, &session.file.address)
            })
            .await?;
        Ok(snapshot)
    }
}

/// Rolls back a transaction that a dropped snapshot left open.
fn end(connection: &Connection) -> Result<(), Failure> {
    if !connection.is_autocommit() {
        connection.execute_batch(sql::SNAPSHOT_END)?;
    }
    Ok(())
}

/// A read transaction.
pub(super) struct Snapshot<'a> {
    readers: &'a Readers,
    worker: Option<Worker>,
    _permit: SemaphorePermit<'a>,
}

impl Snapshot<'_> {
    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Session<'_>) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T> {
        match &self.worker {
            Some(worker) => worker.run(READING, job).await,
            None => Err(Error::new(ErrorKind::Unexpected, READING)),
        }
    }

    async fn read<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Connection) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T> {
        self.run(|session| {
            // If the file was replaced, the worker has reconnected and lost the transaction.
            if session.connection.is_autocommit() {
                return Err(Error::new(ErrorKind::Conflict, READING)
                    .subject(session.file.address.clone())
                    .detail("the file was replaced while the step ran")
                    .into());
            }
            job(session.connection)
        })
        .await
    }
}

impl Drop for Snapshot<'_> {
    /// Queues the rollback on the worker's thread, ahead of that worker's next snapshot.
    fn drop(&mut self) {
        if let Some(worker) = self.worker.take() {
            worker.detach(READING, |session| end(session.connection));
            self.readers.idle.lock().unwrap_or_else(PoisonError::into_inner).push(worker);
        }
    }
}

#[async_trait]
impl StepSnapshot for Snapshot<'_> {
    async fn item(&mut self, tenant: &str, key: &[u8]) -> Result<Option<Item>> {
        let (tenant, key) = (tenant.to_owned(), key.to_vec());
        self.read(move |connection| super::item(connection, &tenant, &key)).await
    }

    async fn items(&mut self, tenant: &str, query: &ItemQuery) -> Result<Vec<Item>> {
        let (tenant, query) = (tenant.to_owned(), query.clone());
        self.read(move |connection| super::items(connection, &tenant, &query)).await
    }

    async fn barrier_status(&mut self, id: &BarrierId) -> Result<Option<Status>> {
        let id = id.clone();
        self.read(move |connection| Ok(barrier::status(connection, &id)?)).await
    }

    async fn barrier_outcomes(&mut self, page: &Page) -> Result<Option<Outcomes>> {
        let page = page.clone();
        self.read(move |connection| Ok(barrier::outcomes(connection, &page)?)).await
    }
}
