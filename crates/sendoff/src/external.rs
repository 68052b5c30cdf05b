//! Relay an outbox table that Sendoff does not own.
//!
//! A [`Layout`] describes the table, an [`Engine`] reads and marks its rows, and a
//! [`RowLockRelay`](crate::relay::RowLockRelay) publishes them.

pub use sendoff_core::store::{
    Cell, ColumnKind, EnvelopeRecord, EnvelopeStore, ExternalColumn, ExternalRow, MessageRows,
    ReadRow, TableColumn, Unreadable,
};
pub use sendoff_stores::{
    ColumnDescription, EmitError, Emitting, Engine, EnvelopeSql, EnvelopeTransaction,
    EnvelopeValue, EnvelopesIn, ExternalTable, HiddenCause, HiddenRows, IndexDescription, Layout,
    Mapping, PreviewRow, Rules, Sharing, StatusWords, TableAdmin, TableDescription, TableId,
    TablePreview, TableQuery, TableRow, TimeFormat, ValueKind,
};
