//! An open external table, and the calls that a database provides for it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use sendoff_core::store::{Cell, ClaimRequest, Claimed, ExternalRow, Finding, ReadRow};
use sendoff_core::{Error, ErrorKind, Result};

use super::engine::{Engine, Statements};
use super::layout::Layout;
use super::named_sql::{NamedSql, Params};
use super::syntax::Syntax;
use super::terms::Terms;
use super::unmarked::Unmarked;

pub(crate) const VERIFYING: &str = "checking statements against the database";

/// The database-independent state of an engine.
pub(crate) struct Table {
    /// The statements as far as they are known without the catalog.
    pub(crate) statements: Arc<Statements>,
    pub(crate) reader: Box<dyn ReadRow>,
    /// `None` if the user wrote the statements.
    pub(crate) layout: Option<Layout>,
    pub(crate) syntax: &'static Syntax,
    /// The plan that goes with `statements`.
    pub(crate) unbound: Arc<Plan>,
    /// The plan that fits the table's column types, once they have been read.
    bound: Mutex<Option<Arc<Plan>>>,
    unmarked: Mutex<Unmarked>,
}

/// How a table is read and marked.
pub(crate) struct Plan {
    pub(crate) statements: Arc<Statements>,
    /// `None` if the user wrote the statements.
    pub(crate) terms: Option<Terms>,
    /// The table had no rows to show how it holds times.
    pub(crate) is_provisional: bool,
    /// Why the table must not be relayed.
    pub(crate) refusals: Vec<Finding>,
}

/// Each claimed row's key in the table, by seq, and that key as text.
pub(crate) type RowKeys = Arc<HashMap<i64, (Cell, Option<String>)>>;

/// The result of a claim statement.
pub(crate) struct Locked<'a> {
    pub(crate) claimed: Box<dyn Claimed + 'a>,
    pub(crate) keys: RowKeys,
}

/// The driver calls for an external table. Each is its own transaction.
#[async_trait]
pub(crate) trait Driver: Sync {
    fn table(&self) -> &Table;

    /// Runs a claim statement. Its rows are to be marked with `statements`.
    async fn lock<'a>(
        &'a self,
        request: &ClaimRequest,
        statements: Arc<Statements>,
        claim: (NamedSql, Params),
    ) -> Result<Option<Locked<'a>>>;

    async fn query(
        &self,
        operation: &'static str,
        sql: NamedSql,
        params: Params,
    ) -> Result<Vec<ExternalRow>>;

    /// Returns the number of changed rows.
    async fn execute(&self, operation: &'static str, sql: NamedSql, params: Params) -> Result<u64>;

    /// Runs `change` and then `query`, and rolls back. Returns the number of changed rows, and
    /// whether the query found any. It waits only briefly for locks.
    async fn rehearse(
        &self,
        change: NamedSql,
        query: NamedSql,
        params: Params,
    ) -> Result<(u64, bool)>;

    /// Checks the server's own settings.
    async fn examine_server(&self) -> Result<Vec<Finding>>;

    /// If the URL names a time zone, an expression that is 1 if the server knows it, and otherwise 0.
    fn is_zone_of_url_known(&self) -> Option<String> {
        None
    }

    /// Parses and runs a query.
    async fn ask(
        &self,
        operation: &'static str,
        sql: &str,
        params: Params,
    ) -> Result<Vec<ExternalRow>> {
        let table = self.table();
        let rows = self.query(operation, table.parse(operation, sql)?, params).await;
        rows.map_err(|error| table.explain(error))
    }
}

/// Whether an error says nothing about the statement or its rows.
pub(crate) fn is_transient(error: &Error) -> bool {
    use ErrorKind::{Conflict, DiskFull, Locked, ReadOnly, Timeout, Unreachable};
    matches!(error.kind(), Conflict | DiskFull | Locked | ReadOnly | Timeout | Unreachable)
}

impl Plan {
    pub(crate) fn of(terms: Terms, is_provisional: bool, refusals: Vec<Finding>) -> Result<Self> {
        let statements = Arc::new(terms.statements()?);

        Ok(Self { statements, terms: Some(terms), is_provisional, refusals })
    }
}

impl Table {
    pub(crate) fn of_engine(
        engine: &Engine,
        reader: impl ReadRow,
        syntax: &'static Syntax,
    ) -> Result<Self> {
        let statements = Arc::new(Statements::check(&engine.texts(), syntax.dialect)?);
        let plan =
            Arc::new(Plan { statements, terms: None, is_provisional: false, refusals: Vec::new() });
        Ok(Self::new(plan, Box::new(reader), syntax))
    }

    pub(super) fn new(
        unbound: Arc<Plan>,
        reader: Box<dyn ReadRow>,
        syntax: &'static Syntax,
    ) -> Self {
        Self {
            statements: Arc::clone(&unbound.statements),
            reader,
            layout: unbound.terms.as_ref().map(|terms| terms.layout.clone()),
            syntax,
            unbound,
            bound: Mutex::default(),
            unmarked: Mutex::default(),
        }
    }

    pub(crate) fn bound(&self) -> MutexGuard<'_, Option<Arc<Plan>>> {
        self.bound.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn unmarked(&self) -> MutexGuard<'_, Unmarked> {
        self.unmarked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn default_batch(&self) -> usize {
        if self.layout.is_some() { Layout::DEFAULT_BATCH } else { 1 }
    }

    /// Whether the relay can go past a row that can never be published.
    pub(crate) fn can_quarantine(&self) -> bool {
        let plan = self.bound().clone().unwrap_or_else(|| Arc::clone(&self.unbound));
        plan.statements.quarantine.is_some() || plan.terms.as_ref().is_some_and(Terms::skips)
    }

    pub(crate) fn holds_keys(&self) -> bool {
        self.layout.as_ref().is_some_and(Layout::holds_keys)
    }

    pub(crate) fn parse(&self, operation: &'static str, sql: &str) -> Result<NamedSql> {
        NamedSql::parse(sql, self.syntax.dialect).map_err(|why| Error::invalid(operation, why))
    }

    /// Turns the faults found by preparing the statements into one error. `missing` means that a
    /// table, column or function does not exist.
    pub(crate) fn verified(&self, address: &str, faults: &[String], missing: bool) -> Result<()> {
        if faults.is_empty() {
            return Ok(());
        }
        let kind = if missing { ErrorKind::SchemaMissing } else { ErrorKind::Invalid };
        Err(Error::new(kind, VERIFYING)
            .subject(format!("{address} ({})", self.statements.name))
            .detail(faults.join("; "))
            .advice(self.remedy()))
    }

    /// Replaces the usual advice for a missing schema, since Sendoff's own migrations do not help.
    pub(crate) fn explain(&self, error: Error) -> Error {
        match error.kind() {
            ErrorKind::SchemaMissing => error.advice(self.remedy()),
            _ => error,
        }
    }

    fn remedy(&self) -> String {
        match self.layout.as_ref().map(Layout::name) {
            Some(name) => format!("`sendoff doctor --layout {name}` lists what the table lacks"),
            None => "fix the statements, or migrate their database".to_owned(),
        }
    }
}
