//! Locks, reads and writes barrier headers during one call.

use std::collections::HashMap;

use sendoff_core::barrier::plain::{self, Header, Headers};
use sendoff_core::barrier::{BarrierId, Json, Outcomes, Page};
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, Message, Result};

use super::counts::Counts;
use crate::mysql::executor::Executor;
use crate::mysql::fields::{execute, query};
use crate::mysql::send;
use crate::mysql::sql::barrier as sql;
use crate::mysql::trigger;
use crate::sql::barrier::{header, rows};
use crate::sql::value::{Fields, Value, corrupt};

/// A transaction, for the duration of one barrier call.
pub(super) struct Ledger<'a, E> {
    pub(super) executor: &'a mut E,
    is_locking: bool,
    /// The counts that came with each header.
    counts: HashMap<i64, Counts>,
}

pub(super) fn key(id: &BarrierId) -> [Value; 2] {
    [Value::text(id.tenant()), Value::text(id.id())]
}

impl<'a, E: Executor> Ledger<'a, E> {
    /// Locks each barrier that it reads.
    pub(super) fn locking(executor: &'a mut E) -> Self {
        Self { executor, is_locking: true, counts: HashMap::new() }
    }

    /// Reads from the transaction's snapshot.
    pub(super) fn reading(executor: &'a mut E) -> Self {
        Self { is_locking: false, ..Self::locking(executor) }
    }

    pub(super) fn counts(&mut self, no: i64) -> &mut Counts {
        self.counts.entry(no).or_default()
    }

    pub(super) async fn save_counts(&mut self, no: i64) -> Result<(), E::Error> {
        let values = self.counts(no).values(no).map_err(E::wrap)?;
        execute(self.executor, sql::SAVE_COUNTS, values).await.map(drop)
    }

    /// Reads the only row of a query.
    pub(super) async fn one<T>(
        &mut self,
        sql: &str,
        values: Vec<Value>,
        read: fn(&mut Fields) -> Result<T>,
    ) -> Result<T, E::Error> {
        let row = query(self.executor, sql, values).await?.pop();
        row.map_or_else(|| Err(corrupt("a row is missing")), |mut row| read(&mut row))
            .map_err(E::wrap)
    }

    pub(super) async fn outcomes(&mut self, page: &Page) -> Result<Option<Outcomes>, E::Error> {
        let Some(header) = plain::readable(self, &page.id).await? else { return Ok(None) };
        let counts = self.counts(header.no);
        let sql = sql::page(page, counts.generation, counts.is_own);
        let found = query(self.executor, &sql, rows::page_values(header.no, page)).await?;
        rows::outcomes(page, found).map(Some).map_err(E::wrap)
    }

    async fn lock(&mut self, id: &BarrierId) -> Result<Option<Fields>, E::Error> {
        execute(self.executor, sql::LOCK, key(id)).await?;
        let row = query(self.executor, sql::LOCKED_HEADER, key(id)).await?.pop();
        if row.is_none() {
            execute(self.executor, sql::DELETE_UNUSED_LOCK, key(id)).await?;
        }
        Ok(row)
    }
}

impl<E: Executor> Headers for Ledger<'_, E> {
    type Error = E::Error;

    async fn now(&mut self) -> Result<Timestamp, E::Error> {
        self.one(&sql::now(), Vec::new(), Fields::time).await
    }

    async fn header(&mut self, id: &BarrierId) -> Result<Option<Header>, E::Error> {
        let row = if self.is_locking {
            self.lock(id).await?
        } else {
            query(self.executor, sql::HEADER, key(id)).await?.pop()
        };
        let Some(mut row) = row else { return Ok(None) };
        let header = header::read(&mut row).map_err(E::wrap)?;
        self.counts.insert(header.no, Counts::read(&mut row).map_err(E::wrap)?);
        Ok(Some(header))
    }

    async fn insert(&mut self, header: &Header, state: Option<&Json>) -> Result<i64, E::Error> {
        execute(self.executor, sql::INSERT, header::values(header).map_err(E::wrap)?).await?;
        let no = self.one(sql::INSERTED, Vec::new(), Fields::integer).await?;
        let [tenant, id] = key(&header.id);
        let current = [tenant, id, Value::Integer(no), Value::Integer(no)];
        execute(self.executor, sql::SET_CURRENT, current).await?;
        let state = [Value::Integer(no), Value::maybe(state.map(Json::as_str))];
        execute(self.executor, sql::INSERT_STATE, state).await?;
        execute(self.executor, sql::INSERT_SENTINEL, [Value::Integer(no + 1)]).await?;
        Ok(no)
    }

    async fn update(&mut self, header: &Header) -> Result<(), E::Error> {
        execute(self.executor, header::UPDATE, header::changes(header)).await?;
        // This also records the writer.
        self.save_counts(header.no).await
    }

    async fn state_value(&mut self, no: i64) -> Result<Option<Json>, E::Error> {
        let sql = sql::state_value(self.is_locking || self.counts(no).is_own);
        let row = query(self.executor, &sql, [Value::Integer(no)]).await?.pop();
        row.map_or(Ok(None), header::state_value).map_err(E::wrap)
    }

    async fn send(&mut self, message: &Message) -> Result<(), E::Error> {
        send::append(self.executor, std::slice::from_ref(message)).await
    }

    async fn stands(&mut self, source: &str, id: &str) -> Result<bool, E::Error> {
        let in_outbox = sql::in_outbox(trigger::keys(self.executor).await?);
        Ok(!query(self.executor, &in_outbox, [source, id, source, id].map(Value::text))
            .await?
            .is_empty())
    }

    fn unexpected(error: Error) -> E::Error {
        E::wrap(error)
    }
}
