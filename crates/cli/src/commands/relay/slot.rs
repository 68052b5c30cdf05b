//! The replication slot that feeds the relay in WAL mode.

#[cfg(feature = "postgres")]
use std::sync::Arc;

use sendoff_core::{Error, Result};
use sendoff_stores::PreviewRow;

use super::origin::Origin;
use crate::configuration::Configuration;
use crate::exit::Failure;

/// Empty in the other modes.
#[derive(Default)]
pub(super) struct Slot {
    #[cfg(feature = "postgres")]
    store: Option<Arc<sendoff_stores::postgres::WalStore>>,
}

impl Slot {
    /// Opens the relay's origin, and its slot if it has one.
    pub(super) fn open(configuration: &Configuration) -> Result<(Origin, Self), Failure> {
        match configuration.is_wal() {
            false => Ok((Origin::open(configuration)?, Self::default())),
            #[cfg(not(feature = "postgres"))]
            true => Err(crate::exit::not_built("reading the WAL", "postgres").into()),
            #[cfg(feature = "postgres")]
            true => {
                let wal = Arc::new(crate::wal::open(configuration)?);
                // The console also needs the capabilities of the outbox beside the slot.
                let outbox = Arc::new(crate::wal::outbox(configuration)?);
                let backend = sendoff_core::backend::Store::new(wal.clone())
                    .with_barriers(outbox.clone())
                    .with_doctor(outbox.clone())
                    .with_inbox(outbox.clone())
                    .with_items(outbox.clone())
                    .with_pauses(outbox.clone())
                    .with_retention(outbox.clone())
                    .with_tail(outbox.clone())
                    .with_deliveries(outbox.into_store().deliveries()?);
                let store = crate::store::Store::of(configuration, backend)?;
                Ok((Origin::Store(Box::new(store)), Self { store: Some(wal) }))
            }
        }
    }

    pub(super) async fn check(&self) -> Result<()> {
        #[cfg(feature = "postgres")]
        if let Some(store) = &self.store {
            Box::pin(store.verify()).await?;
        }
        Ok(())
    }

    /// The slot's next messages, and `false` if it has not been set up, so there may be no outbox.
    pub(super) async fn preview(&self, limit: u32) -> Result<(Vec<PreviewRow>, bool)> {
        #[cfg(feature = "postgres")]
        if let Some(store) = &self.store {
            let (preview, slot) = (Box::pin(store.preview(limit)).await?, &store.options().slot);
            if preview.is_active {
                tracing::warn!(
                    "slot {slot} is in use, so its reader may publish these messages first"
                );
            }
            if !preview.is_set_up {
                tracing::warn!(
                    "slot {slot} is not set up: run `sendoff wal init` before the relay"
                );
            }
            return Ok((preview.rows, preview.is_set_up));
        }
        let _ = limit;
        Ok((Vec::new(), true))
    }

    /// Completes if messages may be missing.
    pub(super) async fn gap(&self) -> Error {
        #[cfg(feature = "postgres")]
        if let Some(store) = &self.store {
            return Box::pin(store.gap()).await;
        }
        std::future::pending().await
    }
}
