//! The table and slot that a WAL store reads, and the catalog queries about them.

use std::time::{Duration, Instant};

use sendoff_core::store::{ReadRow, SlotStatus, TableColumn};
use sendoff_core::{Error, ErrorKind, Result};
use tokio::sync::Mutex;
use tokio_postgres::Row;

use super::connection::OPERATION;
use super::options::WalOptions;
use super::project::{Column, Format, Projection};
use super::slots::{self, Registration};
use crate::connections::Priority;
use crate::external::layout::Layout;
use crate::external::names::quoted;
use crate::postgres::PostgresStore;
use crate::postgres::pool::Pool;
use crate::postgres::session::Use;
use crate::postgres::sql::publication::RECORD_GAP;
use crate::postgres::sql::wal as sql;

/// How long [`Source::recent_columns`] reuses what it read.
const COLUMNS_VALID_FOR: Duration = Duration::from_secs(1);

/// The table whose inserts are published, and how to read them.
#[derive(Debug)]
pub(super) struct External {
    pub(super) layout: Layout,
    pub(super) reader: Box<dyn ReadRow>,
}

impl External {
    pub(super) fn project(&self, columns: Vec<Column>) -> Projection<'_> {
        Projection::new(&self.layout, &self.reader, columns)
    }
}

#[derive(Debug)]
pub(super) struct Source {
    pub(super) outbox: PostgresStore,
    /// `None` if the slot receives emitted messages instead.
    pub(super) external: Option<External>,
    pub(super) options: WalOptions,
    /// For checkpoints.
    pub(super) writes: Pool,
    /// Has the user's search path, to find the table.
    pub(super) catalog: Pool,
    recent_columns: Mutex<Option<(Instant, Vec<Column>)>>,
}

impl Source {
    pub(super) fn new(
        outbox: PostgresStore,
        external: Option<External>,
        options: WalOptions,
    ) -> Self {
        let writes = Pool::new(&outbox.connector, Use::Relay, Priority::Work);
        let catalog = Pool::new(&outbox.connector, Use::External, Priority::Work);
        Self { outbox, external, options, writes, catalog, recent_columns: Mutex::default() }
    }

    pub(super) fn error(&self, kind: ErrorKind, detail: impl Into<String>) -> Error {
        Error::new(kind, OPERATION).subject(self.outbox.connector.address()).detail(detail)
    }

    pub(super) fn gap(&self, gap: String) -> Error {
        self.error(ErrorKind::SchemaMissing, gap).advice(SlotStatus::GAP_ADVICE)
    }

    /// The row of [`sql::FACTS`].
    pub(super) async fn facts(&self) -> Result<Row> {
        let table = if self.options.tables.is_empty() {
            self.external.as_ref().map(|external| quoted(external.layout.table()))
        } else {
            Box::pin(self.matched()).await?.into_iter().next().map(|table| table.name)
        };
        self.facts_of(table.as_deref()).await
    }

    pub(super) async fn facts_of(&self, table: Option<&str>) -> Result<Row> {
        let WalOptions { publication, slot, .. } = &self.options;
        let mut rows =
            self.catalog.read(OPERATION, sql::FACTS, &[&table, publication, slot]).await?;
        rows.pop().ok_or_else(|| self.error(ErrorKind::Unexpected, "the catalog returned no row"))
    }

    pub(super) async fn columns(&self, table_id: i64) -> Result<Vec<Column>> {
        let column = |row: &Row| {
            let mut definition = TableColumn::default();
            definition.name = row.get(0);
            definition.type_name = row.get(1);
            definition.type_modifier = row.get(2);
            definition.nullable = row.get(3);
            definition.default = row.get(4);
            definition.labels = row.get(5);
            let format = Format::of(row.get::<_, &str>(7).trim_end_matches("out"));
            Column { definition, type_id: row.get(6), format, number: row.get(8) }
        };
        Ok(self
            .catalog
            .read(OPERATION, sql::COLUMNS, &[&table_id])
            .await?
            .iter()
            .map(column)
            .collect())
    }

    /// The table's columns, or `None` if it is missing. Cheap enough to call on every fetch.
    pub(super) async fn recent_columns(&self) -> Result<Option<Vec<Column>>> {
        let mut recent = self.recent_columns.lock().await;
        if recent.as_ref().is_none_or(|(read_at, _)| read_at.elapsed() >= COLUMNS_VALID_FOR) {
            let Ok(table_id) = self.facts().await?.try_get("table_id") else { return Ok(None) };
            *recent = Some((Instant::now(), self.columns(table_id).await?));
        }
        Ok(recent.as_ref().map(|(_, columns)| columns.clone()))
    }

    pub(super) async fn registration(&self) -> Result<Option<Registration>> {
        // This pool rejects a standby, where the slot would seem to be missing.
        let all = slots::registered(&self.outbox.leases).await?;
        Ok(all.into_iter().find(|slot| slot.status.slot == self.options.slot))
    }

    /// The slot's registration, if reading it misses nothing.
    pub(super) async fn intact(&self) -> Result<Registration> {
        let missing = |detail| self.error(ErrorKind::SchemaMissing, detail);
        match self.registration().await?.filter(|slot| slot.is_complete) {
            None => {
                Err(missing(format!("slot {} is not set up", self.options.slot))
                    .advice(slots::INIT))
            }
            Some(slot) => match &slot.status.gap {
                Some(gap) => Err(self.gap(gap.clone())),
                None => Ok(slot),
            },
        }
    }

    /// Records an altered table or publication, so that undoing the change does not hide the gap.
    /// `is_certain` records a gap that the catalog does not show.
    pub(super) async fn record_gap(&self, is_certain: bool) {
        // The caller is already failing with a better error.
        drop(
            self.outbox
                .leases
                .read(OPERATION, RECORD_GAP, &[&self.options.slot, &is_certain])
                .await,
        );
    }

    pub(super) async fn wal_end(&self) -> Result<i64> {
        Ok(self
            .catalog
            .read(OPERATION, sql::WAL_END, &[])
            .await?
            .first()
            .map_or(0, |row| row.get(0)))
    }
}
