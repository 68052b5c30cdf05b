//! The whole chain: outbox, broker, inbox, outbox, file. Money is moved from one end to the other while
//! everything is killed.
//!
//! A bank orders transfers: a message each, from its outbox through a relay to a broker. A consumer moves
//! the money between accounts, writes a line into a book and sends a receipt, all in one commit with the
//! inbox; another relay writes receipts to a file. Afterwards every account has to have what the transfers
//! that were ordered make of it, one line in the book and one receipt for each, and each payer's lines in the
//! order of his transfers.
//!
//! [`run`] is the run, [`parts`] are the processes, [`verdict`] is the comparison. What does not belong here:
//! the relay by itself, which the other rounds strike at.

pub mod parts;
pub mod run;
pub mod verdict;

/// How a consumer may be broken on purpose, to see that a run tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Broken {
    /// Not at all.
    #[default]
    No,
    /// It does without the inbox.
    NoInbox,
    /// It acknowledges a delivery before its commit.
    AckFirst,
}

impl Broken {
    /// The word for it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::No => "no",
            Self::NoInbox => "no-inbox",
            Self::AckFirst => "ack-first",
        }
    }
}

/// Accounts.
pub const ACCOUNTS: u32 = 12;
/// What each has at the beginning.
pub const BALANCE: i64 = 10_000;

/// The bank's side: what was ordered. The consumer's: accounts, and the book, whose lines are numbered as
/// they are written. Nothing in them keeps a line from being written twice.
pub const BANK: &str =
    "CREATE TABLE transfers (id text PRIMARY KEY, payer integer, payee integer, amount bigint)";
/// See [`BANK`].
pub const BOOKS: &str = "CREATE TABLE accounts (id integer PRIMARY KEY, balance bigint NOT NULL);
    CREATE TABLE book (n bigserial, id text NOT NULL, payer integer NOT NULL)";
