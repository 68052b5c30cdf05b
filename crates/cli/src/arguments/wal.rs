//! `sendoff wal`.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum WalCommand {
    /// Check the server, then create or adopt the publication and slot
    Init {
        /// Publish the table's existing rows first
        #[arg(long)]
        snapshot: bool,
        /// Leave the table's existing rows unpublished
        #[arg(long, conflicts_with = "snapshot")]
        skip_existing: bool,
        /// Continue after a lost slot or altered publication, although messages may be missing
        #[arg(long)]
        accept_gap: bool,
    },
    /// Check the setup and show the slot's lag
    Status,
    /// Move the drained slot to the end of the WAL, before a major upgrade
    Park,
    /// Drop the slot, and the publication if `init` created it
    Drop {
        /// Drop it even if it has unpublished messages
        #[arg(long)]
        force: bool,
        /// Only stop tracking the slot, to hand it to another program
        #[arg(long, conflicts_with = "force")]
        keep_slot: bool,
    },
}
