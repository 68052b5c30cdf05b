//! One kind of call's access to the store's connections, with its settings, timeout and priority.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join3;
use sendoff_core::{Error, Result};
use tokio::time::{Instant, timeout_at};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, IsolationLevel, Row, Transaction};
use tokio_util::sync::CancellationToken;

use super::error::{IF_POOLER_IS_FULL, from_driver, timed_out};
use super::failover::Counted;
use super::frozen::SUSPECT_AFTER;
use super::schema_name::SchemaName;
use super::session::{Connector, Session, Use, cell};
use super::sql;
use super::statement::Prepared;
use crate::connections::{Connections, Priority, Slot};

#[derive(Debug)]
pub(super) struct Pool {
    connector: Arc<Connector>,
    connections: Arc<Connections<Session>>,
    usage: Use,
    priority: Priority,
    timeout: Duration,
}

impl Pool {
    /// Uses the connections that the whole store shares.
    pub(super) fn new(connector: &Arc<Connector>, usage: Use, priority: Priority) -> Self {
        Self {
            connector: Arc::clone(connector),
            connections: Arc::clone(&connector.connections),
            usage,
            priority,
            timeout: connector.timeout_for(usage),
        }
    }

    /// Uses connections of its own. For transactions that last as long as a handler or script,
    /// which may call the store meanwhile.
    pub(super) fn separate(connector: &Arc<Connector>, usage: Use, connections: usize) -> Self {
        let connections = Connections::new(connections);
        Self { connections, ..Self::new(connector, usage, Priority::Urgent) }
    }

    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(super) fn note_subscribers(&self, exist: bool) {
        self.connector.has_subscribers.fetch_or(exist, Ordering::SeqCst);
    }

    pub(super) fn is_behind_pooler(&self) -> bool {
        self.connector.is_pooled()
    }

    /// Applies the timeout to a whole call, including checkout, connecting and all statements.
    ///
    /// A timeout drops the call's future, which closes its connection.
    pub(super) async fn bounded<T>(
        &self,
        operation: &'static str,
        call: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let (mut call, deadline) = (pin!(call), Instant::now() + self.timeout);
        loop {
            match timeout_at(deadline.min(Instant::now() + SUSPECT_AFTER), &mut call).await {
                Ok(result) => return result,
                Err(_) if Instant::now() >= deadline => {
                    let error = timed_out(operation, self.connector.address(), self.timeout);
                    return Err(if self.is_behind_pooler() {
                        error.advice(IF_POOLER_IS_FULL)
                    } else {
                        error
                    });
                }
                Err(_) if self.usage == Use::Relay => {
                    self.connector.activity.has_slow_call.store(true, Ordering::Relaxed)
                }
                Err(_) => {}
            }
        }
    }

    /// Runs one statement as its own transaction.
    pub(super) async fn read(
        &self,
        operation: &'static str,
        statement: &'static str,
        params: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>> {
        let read = async {
            let mut checkout = self.checkout(operation).await?;
            let rows = checkout.query(statement, params).await?;
            checkout.keep();
            Ok(rows)
        };
        self.bounded(operation, read).await
    }

    /// Checks out a connection. It is closed unless the call ends with [`Checkout::keep`].
    pub(super) async fn checkout(&self, operation: &'static str) -> Result<Checkout<'_>> {
        let call = self.connector.activity.start();
        let rank = |session: &Session| {
            // Notifications do not arrive while a connection is in a transaction.
            2 * u8::from(session.usage() == self.usage) + u8::from(!session.is_listening)
        };
        let open = || self.connector.connect(self.usage);
        let (mut session, slot) =
            self.connections.acquire(self.priority, rank, open, pending()).await?;
        // Any settings will do for LISTEN.
        if ![session.usage(), Use::Notifications].contains(&self.usage) {
            Box::pin(self.connector.repurpose(&mut session, self.usage, operation)).await?;
        }
        Ok(Checkout { pool: self, session, operation, is_retired: false, _call: call, slot })
    }

    /// Checks out the connection that listens, if no call has used it for `idle_for`.
    pub(super) fn listening(
        &self,
        operation: &'static str,
        idle_for: Duration,
    ) -> Option<Checkout<'_>> {
        let is_wanted =
            |session: &Session| session.is_listening && session.used_at.elapsed() >= idle_for;
        let (session, slot) = self.connections.take_if(is_wanted)?;

        let call = self.connector.activity.start();
        Some(Checkout { pool: self, session, operation, is_retired: false, _call: call, slot })
    }
}

/// A connection used exclusively by one call.
#[derive(Debug)]
pub(super) struct Checkout<'a> {
    pool: &'a Pool,
    session: Session,
    operation: &'static str,
    /// The connection must not serve another call.
    is_retired: bool,
    _call: Counted<'a>,
    slot: Slot<Session>,
}

impl Checkout<'_> {
    /// Sets the operation that later errors report.
    pub(super) fn set_operation(&mut self, operation: &'static str) {
        self.operation = operation;
    }

    pub(super) fn client(&self) -> &Client {
        self.session.client()
    }

    /// Runs `LISTEN`. The token is cancelled when the connection closes.
    pub(super) async fn listen(&mut self) -> Result<CancellationToken> {
        self.command(&sql::listen(self.schema())).await?;
        self.session.is_listening = true;
        Ok(self.session.ended.clone())
    }

    pub(super) fn schema(&self) -> &SchemaName {
        self.pool.connector.schema()
    }

    /// Prepares a statement written for the schema `sendoff`.
    pub(super) async fn statement(&mut self, template: &'static str) -> Result<Prepared> {
        self.session.statement(template).await.map_err(|error| self.failed(error))
    }

    /// Runs one statement.
    pub(super) async fn query(
        &mut self,
        template: &'static str,
        params: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>> {
        let statement = self.statement(template).await?;
        let rows = self.autocommit(statement.query(self.client(), params)).await;
        rows.map_err(|error| self.failed(error))
    }

    /// Runs one statement in the open transaction.
    pub(super) async fn query_in_transaction(
        &mut self,
        template: &'static str,
        params: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>> {
        let statement = self.statement(template).await?;
        statement.query(self.client(), params).await.map_err(|error| self.failed(error))
    }

    /// Runs SQL unchanged, and ignores its rows.
    pub(super) async fn command(&self, text: &str) -> Result<()> {
        self.client().batch_execute(text).await.map_err(|error| self.failed(error))
    }

    /// Returns the `SET LOCAL` commands that every transaction needs behind a pooler.
    pub(super) fn locals(&self) -> Option<&str> {
        self.session.locals()
    }

    /// Returns the SQL that begins a transaction on this connection.
    pub(super) fn begin(&self) -> String {
        match self.session.locals() {
            None => sql::BEGIN.to_owned(),
            Some(locals) => format!("{}; {locals}", sql::BEGIN_COMMITTED),
        }
    }

    /// Like [`Checkout::begin`], for a transaction that may send messages.
    pub(super) fn begin_sending(&self) -> String {
        format!("{}; {}", self.begin(), sql::ALLOW_WAKE)
    }

    pub(super) fn is_behind_pooler(&self) -> bool {
        self.session.locals().is_some()
    }

    /// Begins a transaction for work that takes several round trips.
    pub(super) async fn transaction(
        &mut self,
    ) -> std::result::Result<Transaction<'_>, tokio_postgres::Error> {
        let locals = self.session.locals().map(str::to_owned);
        let client = self.session.client_mut();
        match locals {
            None => client.transaction().await,
            Some(locals) => {
                let level = IsolationLevel::ReadCommitted;
                let transaction = client.build_transaction().isolation_level(level).start().await?;
                transaction.batch_execute(&locals).await?;
                Ok(transaction)
            }
        }
    }

    /// Runs statements outside an explicit transaction. Behind a pooler, wraps them in one that
    /// applies the settings, in the same round trip. `run` must send everything on its first poll.
    pub(super) async fn autocommit<T>(
        &self,
        run: impl Future<Output = std::result::Result<T, tokio_postgres::Error>>,
    ) -> std::result::Result<T, tokio_postgres::Error> {
        if self.session.locals().is_none() {
            return run.await;
        }
        self.enclose(&self.begin(), run).await
    }

    /// Runs statements between `begin` and a commit, in one round trip. `run` must send everything on its first poll.
    pub(super) fn enclose<T>(
        &self,
        begin: &str,
        run: impl Future<Output = std::result::Result<T, tokio_postgres::Error>>,
    ) -> impl Future<Output = std::result::Result<T, tokio_postgres::Error>> {
        let client = self.client();
        // Pipelined in polling order. After a failure, `COMMIT` rolls back.
        join3(client.batch_execute(begin), run, client.batch_execute(sql::COMMIT))
            .map(|(begun, ran, committed)| begun.and(ran).and_then(|ran| committed.map(|()| ran)))
    }

    /// Call this in the transaction of a statement that may have user-defined types, such as enums.
    ///
    /// The driver looks those up with statements that it prepares and never closes. Behind a pooler
    /// this removes them, and returns whether there were any. The driver then still knows the types
    /// that it has seen, but cannot look up others.
    pub(super) async fn deallocate_type_queries(
        &self,
    ) -> std::result::Result<bool, tokio_postgres::Error> {
        if self.locals().is_none() {
            return Ok(false);
        }
        let answer = self.client().simple_query(sql::DEALLOCATIONS).await?;
        match cell(&answer, 0, 0) {
            "" => Ok(false),
            commands => self.client().batch_execute(commands).await.map(|()| true),
        }
    }

    /// Deallocates the type queries, and retires the connection if there were any, because its
    /// next call could need other types.
    pub(super) async fn forget_types(&mut self) -> std::result::Result<(), tokio_postgres::Error> {
        self.is_retired |= self.deallocate_type_queries().await?;
        Ok(())
    }

    /// Returns the database address for display.
    pub(super) fn address(&self) -> &str {
        self.pool.connector.address()
    }

    /// Converts a driver error, adding the operation and address.
    pub(super) fn failed(&self, error: tokio_postgres::Error) -> Error {
        from_driver(self.operation, self.pool.connector.address(), error)
    }

    /// Returns the connection to the pool after a successful call. No transaction may be open.
    pub(super) fn keep(self) {
        let Self { pool, mut session, is_retired, slot, .. } = self;
        session.used_at = std::time::Instant::now();
        pool.connector.activity.succeed();
        if !is_retired {
            slot.put(session);
        }
    }
}
