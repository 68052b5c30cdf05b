//! An end-to-end crash test: outbox, broker, inbox, outbox, file. It transfers money while killing
//! processes and servers.
//!
//! A bank sends one message per transfer from its outbox, through a relay, to a broker. A consumer
//! updates the accounts, appends a line to the `book` table and sends a receipt, all in one commit
//! with the inbox. A second relay writes the receipts to a file. Afterwards, every balance must
//! match the committed transfers, each transfer must have one line and one receipt, and each
//! payer's lines must be in transfer order.
//!
//! [`run`] drives the test, [`processes`] has the child processes, and [`result`] verifies the outcome.

pub mod processes;
pub mod result;
pub mod run;

/// A deliberate consumer bug, to show that a run detects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Broken {
    /// No bug.
    #[default]
    No,
    /// Skips the inbox.
    NoInbox,
    /// Acknowledges a delivery before committing.
    AckFirst,
}

impl Broken {
    /// The command-line value.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::No => "no",
            Self::NoInbox => "no-inbox",
            Self::AckFirst => "ack-first",
        }
    }
}

/// The number of accounts.
pub const ACCOUNTS: u32 = 12;
/// Each account's opening balance.
pub const BALANCE: i64 = 10_000;

/// The bank's table of transfers.
pub const BANK: &str =
    "CREATE TABLE transfers (id text PRIMARY KEY, payer integer, payee integer, amount bigint)";
/// The consumer's tables: accounts, and a book numbered in write order. Unlike [`BANK`], the book
/// has no unique constraint, so duplicates show up.
pub const BOOKS: &str = "CREATE TABLE accounts (id integer PRIMARY KEY, balance bigint NOT NULL);
    CREATE TABLE book (n bigserial, id text NOT NULL, payer integer NOT NULL)";
