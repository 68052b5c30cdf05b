//! Runs SQL on any driver's transaction, so that sends, inboxes and barriers are written once.

pub(super) use mysql_async::Value;
use mysql_async::prelude::Queryable;
use sendoff_core::Error;
use sendoff_core::time::Timestamp;

/// Marks mysql_async in [`sendoff_core::outbox::Transaction`]. It is always inferred.
#[derive(Debug, Clone, Copy)]
pub struct MySqlAsync;

/// A connection with any session settings, usually in a transaction.
pub(super) trait Executor: Send {
    /// The driver's error.
    type Error: std::error::Error + Send + Sync + 'static;

    /// Runs a prepared statement and returns its rows.
    fn query(
        &mut self,
        sql: &str,
        values: Vec<Value>,
    ) -> impl Future<Output = Result<Vec<Row>, Self::Error>> + Send;

    /// Runs a prepared statement and returns its affected rows. Depending on the connection, these
    /// include rows that matched but did not change.
    fn execute(
        &mut self,
        sql: &str,
        values: Vec<Value>,
    ) -> impl Future<Output = Result<u64, Self::Error>> + Send;

    /// Runs a statement that cannot be prepared, such as `SAVEPOINT`.
    fn command(&mut self, sql: &str) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Wraps one of our errors in the driver's.
    fn wrap(error: Error) -> Self::Error;
}

impl Executor for mysql_async::Transaction<'_> {
    type Error = mysql_async::Error;

    async fn query(&mut self, sql: &str, values: Vec<Value>) -> Result<Vec<Row>, Self::Error> {
        self.exec_map(sql, values, Row::from_driver).await
    }

    async fn execute(&mut self, sql: &str, values: Vec<Value>) -> Result<u64, Self::Error> {
        self.exec_drop(sql, values).await?;
        Ok(self.affected_rows())
    }

    async fn command(&mut self, sql: &str) -> Result<(), Self::Error> {
        self.query_drop(sql).await
    }

    fn wrap(error: Error) -> Self::Error {
        mysql_async::Error::Other(Box::new(error))
    }
}

/// A result row of one of our statements, from the text or the binary protocol. Accessors without
/// `maybe` read NULL as zero or empty.
#[derive(Debug, Default)]
pub(super) struct Row(pub(super) Vec<Value>);

impl Row {
    pub(super) fn from_driver(row: mysql_async::Row) -> Self {
        Self(row.unwrap())
    }

    pub(super) fn maybe_integer(&self, column: usize) -> Option<i64> {
        match self.0.get(column)? {
            Value::Int(number) => Some(*number),
            Value::UInt(number) => i64::try_from(*number).ok(),
            Value::Bytes(digits) => str::from_utf8(digits).ok()?.parse().ok(),
            _ => None,
        }
    }

    pub(super) fn integer(&self, column: usize) -> i64 {
        self.maybe_integer(column).unwrap_or(0)
    }

    /// An integer of another type, or zero if it is out of range.
    pub(super) fn number<T: TryFrom<i64> + Default>(&self, column: usize) -> T {
        T::try_from(self.integer(column)).unwrap_or_default()
    }

    pub(super) fn bool(&self, column: usize) -> bool {
        self.integer(column) != 0
    }

    pub(super) fn maybe_time(&self, column: usize) -> Option<Timestamp> {
        Timestamp::from_microsecond(self.maybe_integer(column)?).ok()
    }

    pub(super) fn maybe_bytes(&self, column: usize) -> Option<&[u8]> {
        match self.0.get(column)? {
            Value::Bytes(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// Moves a value out of the row.
    pub(super) fn take_bytes(&mut self, column: usize) -> Vec<u8> {
        match self.0.get_mut(column) {
            Some(Value::Bytes(bytes)) => std::mem::take(bytes),
            _ => Vec::new(),
        }
    }

    /// Text for display: invalid UTF-8 is replaced.
    pub(super) fn maybe_text(&self, column: usize) -> Option<String> {
        self.maybe_bytes(column).map(|bytes| String::from_utf8_lossy(bytes).into_owned())
    }

    pub(super) fn text(&self, column: usize) -> String {
        self.maybe_text(column).unwrap_or_default()
    }
}
