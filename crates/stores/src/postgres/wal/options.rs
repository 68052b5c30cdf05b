//! Options for reading, creating and dropping a replication slot.

use sendoff_core::{Error, Result};

/// Options for a [`super::WalStore`]. Start from the default.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WalOptions {
    /// The replication slot, whose name is unique in the cluster. Default `sendoff`.
    pub slot: String,
    /// The publication that contains the table. Default `sendoff`.
    pub publication: String,
    /// The lag at which waiting messages move to the outbox, so that the slot advances. Default 1 GiB.
    pub spill_bytes: u64,
    /// The prefix of the `pg_logical_emit_message` calls to publish, if any. Every login may make
    /// such calls, unless that is revoked. Default none.
    pub prefix: Option<String>,
    /// Whether messages with the prefix `sendoff` are ignored while `prefix` is `None`. By default
    /// they are quarantined, and can be requeued once it is set.
    pub ignores_messages: bool,
    /// Regular expressions for `schema.table`, which ignore case. If there are any, the tables that
    /// match and have the layout's topic and body columns are read instead of the layout's table.
    pub tables: Vec<String>,
    /// Whether inserts into inheritance children are ignored. Partitions are always read.
    pub skips_children: bool,
}

impl Default for WalOptions {
    fn default() -> Self {
        let name = || "sendoff".to_owned();
        Self {
            slot: name(),
            publication: name(),
            spill_bytes: 1 << 30,
            prefix: None,
            ignores_messages: false,
            tables: Vec::new(),
            skips_children: false,
        }
    }
}

impl WalOptions {
    pub(super) fn check(&self) -> Result<()> {
        let refuse = |why| Err(Error::invalid("checking the WAL options", why));
        let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
        if !(1..=63).contains(&self.slot.len()) || !self.slot.bytes().all(is_allowed) {
            return refuse("a slot name has 1 to 63 lowercase letters, digits and underscores");
        }
        if !(1..=63).contains(&self.publication.len())
            || self.publication.contains(char::is_control)
        {
            return refuse("a publication name has 1 to 63 bytes and no control characters");
        }
        Ok(())
    }
}

/// Options for [`super::WalStore::init`]. Start from the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WalInit {
    /// Copy the table's pending rows to the outbox when creating the slot, to publish them first.
    pub snapshot: bool,
    /// Leave those rows unpublished. A table that has any needs this or `snapshot`.
    pub skip_existing: bool,
    /// Continue although messages may be missing, replacing the slot only if it is lost.
    pub accept_gap: bool,
}

/// What [`super::WalStore::drop_slot`] removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WalDrop {
    /// The slot, unless it has unpublished messages, and the publication if `init` created it.
    IfDrained,
    /// The same, even if messages are lost.
    Force,
    /// Only Sendoff's record of the slot, so that another program can continue from it.
    KeepSlot,
}
