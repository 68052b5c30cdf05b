//! An open store and its capabilities.

use std::fmt;
use std::sync::Arc;

use super::deliveries::WithDeliveries;
use crate::barrier::BarrierAdmin;
use crate::consumer::ConsumerStore;
use crate::error::{Error, ErrorKind, Result};
use crate::step::{ItemAdmin, StepStore};
use crate::store::delivery::DeliveryStore;
use crate::store::{
    ClaimStore, Doctor, OutboxAdmin, OutboxStore, PauseAdmin, RetentionAdmin, SchemaState,
    TailAdmin,
};

/// An open store: the outbox, and the optional capabilities that its driver declared.
///
/// Clones share the same connections.
///
/// ```
/// use std::sync::Arc;
/// use sendoff_core::{backend::Store, memory::MemoryStore};
///
/// let memory = Arc::new(MemoryStore::default());
/// let store = Store::new(memory.clone()).with_pauses(memory);
/// assert!(store.pauses().is_ok());
/// assert!(store.barriers().unwrap_err().to_string().contains("does not support barriers"));
/// ```
#[derive(Clone)]
pub struct Store {
    outbox: Arc<dyn OutboxStore>,
    admin: Arc<dyn OutboxAdmin>,
    barriers: Option<Arc<dyn BarrierAdmin>>,
    inbox: Option<Arc<dyn ConsumerStore>>,
    pauses: Option<Arc<dyn PauseAdmin>>,
    retention: Option<Arc<dyn RetentionAdmin>>,
    tail: Option<Arc<dyn TailAdmin>>,
    row_locks: Option<Arc<dyn ClaimStore>>,
    scripts: Option<Arc<dyn StepStore>>,
    items: Option<Arc<dyn ItemAdmin>>,
    deliveries: Option<Arc<dyn DeliveryStore>>,
    doctor: Option<Arc<dyn Doctor>>,
}

impl Store {
    /// A store with an outbox and no other capability.
    #[must_use]
    #[doc(hidden)]
    pub fn new<S: OutboxStore + OutboxAdmin>(store: Arc<S>) -> Self {
        Self::from_parts(store.clone(), store)
    }

    /// Like [`Store::new`], for trait objects. Both must refer to the same outbox.
    #[must_use]
    #[doc(hidden)]
    pub fn from_parts(outbox: Arc<dyn OutboxStore>, admin: Arc<dyn OutboxAdmin>) -> Self {
        Self {
            outbox,
            admin,
            barriers: None,
            inbox: None,
            pauses: None,
            retention: None,
            tail: None,
            row_locks: None,
            scripts: None,
            items: None,
            deliveries: None,
            doctor: None,
        }
    }

    /// A store with all the capabilities that SQLite and PostgreSQL share.
    #[must_use]
    #[doc(hidden)]
    pub fn full<S>(store: Arc<S>) -> Self
    where
        S: OutboxStore + OutboxAdmin + BarrierAdmin + ConsumerStore + PauseAdmin,
        S: RetentionAdmin + TailAdmin + ClaimStore + StepStore + Doctor,
    {
        Self::new(store.clone())
            .with_barriers(store.clone())
            .with_inbox(store.clone())
            .with_pauses(store.clone())
            .with_retention(store.clone())
            .with_tail(store.clone())
            .with_row_locks(store.clone())
            .with_scripts(store.clone())
            .with_doctor(store)
    }

    /// Declares support for barriers.
    #[must_use]
    #[doc(hidden)]
    pub fn with_barriers(self, barriers: Arc<dyn BarrierAdmin>) -> Self {
        Self { barriers: Some(barriers), ..self }
    }

    /// Declares support for an inbox.
    #[must_use]
    #[doc(hidden)]
    pub fn with_inbox(self, inbox: Arc<dyn ConsumerStore>) -> Self {
        Self { inbox: Some(inbox), ..self }
    }

    /// Declares support for pauses.
    #[must_use]
    #[doc(hidden)]
    pub fn with_pauses(self, pauses: Arc<dyn PauseAdmin>) -> Self {
        Self { pauses: Some(pauses), ..self }
    }

    /// Declares support for retention of published messages.
    #[must_use]
    #[doc(hidden)]
    pub fn with_retention(self, retention: Arc<dyn RetentionAdmin>) -> Self {
        Self { retention: Some(retention), ..self }
    }

    /// Declares support for listing recent messages.
    #[must_use]
    #[doc(hidden)]
    pub fn with_tail(self, tail: Arc<dyn TailAdmin>) -> Self {
        Self { tail: Some(tail), ..self }
    }

    /// Declares support for row locks.
    #[must_use]
    #[doc(hidden)]
    pub fn with_row_locks(self, row_locks: Arc<dyn ClaimStore>) -> Self {
        Self { row_locks: Some(row_locks), ..self }
    }

    /// Declares support for scripts.
    #[must_use]
    #[doc(hidden)]
    pub fn with_scripts(self, scripts: Arc<dyn StepStore>) -> Self {
        Self { scripts: Some(scripts), ..self }
    }

    /// Declares support for subscribers. The admin, pause and tail APIs then cover their deliveries too.
    #[must_use]
    #[doc(hidden)]
    pub fn with_deliveries(self, deliveries: Arc<dyn DeliveryStore>) -> Self {
        Self { deliveries: Some(deliveries), ..self }
    }

    /// Declares support for items outside scripts.
    #[must_use]
    #[doc(hidden)]
    pub fn with_items(self, items: Arc<dyn ItemAdmin>) -> Self {
        Self { items: Some(items), ..self }
    }

    /// Declares support for diagnostics.
    #[must_use]
    #[doc(hidden)]
    pub fn with_doctor(self, doctor: Arc<dyn Doctor>) -> Self {
        Self { doctor: Some(doctor), ..self }
    }

    /// The store's address, without credentials.
    #[must_use]
    pub fn address(&self) -> &str {
        self.outbox.address()
    }

    /// The random id that tells this outbox from every other. See [`OutboxStore::outbox_id`].
    ///
    /// # Errors
    /// Database errors.
    pub async fn outbox_id(&self) -> Result<Option<String>> {
        match &self.deliveries {
            Some(deliveries) => deliveries.outbox_id().await,
            None => self.outbox.outbox_id().await,
        }
    }

    /// The outbox, as a relay uses it.
    #[must_use]
    #[doc(hidden)]
    pub fn outbox(&self) -> Arc<dyn OutboxStore> {
        Arc::clone(&self.outbox)
    }

    /// The outbox's admin API: migrations, counts and quarantine.
    #[must_use]
    pub fn admin(&self) -> Arc<dyn OutboxAdmin> {
        self.extend(&self.admin).map_or(self.outbox_admin(), |all| all)
    }

    /// The admin API without deliveries.
    pub(crate) fn outbox_admin(&self) -> Arc<dyn OutboxAdmin> {
        Arc::clone(&self.admin)
    }

    fn extend<A: ?Sized + fmt::Debug>(&self, outbox: &Arc<A>) -> Option<Arc<WithDeliveries<A>>> {
        Some(Arc::new(WithDeliveries {
            outbox: Arc::clone(outbox),
            deliveries: self.deliveries.clone()?,
        }))
    }

    /// The API for subscribers and their deliveries.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the store lacks this capability.
    #[doc(hidden)]
    pub fn deliveries(&self) -> Result<Arc<dyn DeliveryStore>> {
        self.deliveries.clone().ok_or_else(|| self.unsupported("workers"))
    }

    /// The API for barriers.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the store lacks this capability.
    pub fn barriers(&self) -> Result<Arc<dyn BarrierAdmin>> {
        self.barriers.clone().ok_or_else(|| self.unsupported("barriers"))
    }

    /// The API for an inbox.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the store lacks this capability.
    pub fn inbox(&self) -> Result<Arc<dyn ConsumerStore>> {
        self.inbox.clone().ok_or_else(|| self.unsupported("an inbox"))
    }

    /// The API for pauses.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the store lacks this capability.
    #[doc(hidden)]
    pub fn pauses(&self) -> Result<Arc<dyn PauseAdmin>> {
        let pauses = self.pauses.clone().ok_or_else(|| self.unsupported("pauses"))?;
        Ok(self.extend(&pauses).map_or(pauses, |all| all))
    }

    /// The API for retention of published messages.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the store lacks this capability.
    #[doc(hidden)]
    pub fn retention(&self) -> Result<Arc<dyn RetentionAdmin>> {
        self.retention.clone().ok_or_else(|| self.unsupported("retention of published messages"))
    }

    /// The API for listing recent messages.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the store lacks this capability.
    #[doc(hidden)]
    pub fn tail(&self) -> Result<Arc<dyn TailAdmin>> {
        let tail = self.tail.clone().ok_or_else(|| self.unsupported("listing recent messages"))?;
        Ok(self.extend(&tail).map_or(tail, |all| all))
    }

    /// The API for row locks.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the store lacks this capability.
    pub fn row_locks(&self) -> Result<Arc<dyn ClaimStore>> {
        self.row_locks.clone().ok_or_else(|| self.unsupported("row locks"))
    }

    /// The API for scripts.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the store lacks this capability.
    #[doc(hidden)]
    pub fn scripts(&self) -> Result<Arc<dyn StepStore>> {
        self.scripts.clone().ok_or_else(|| self.unsupported("scripts"))
    }

    /// The API for items outside scripts.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the store lacks this capability.
    #[doc(hidden)]
    pub fn items(&self) -> Result<Arc<dyn ItemAdmin>> {
        self.items.clone().ok_or_else(|| self.unsupported("items"))
    }

    /// The API for diagnostics.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the store lacks this capability.
    #[doc(hidden)]
    pub fn doctor(&self) -> Result<Arc<dyn Doctor>> {
        self.doctor.clone().ok_or_else(|| self.unsupported("diagnostics"))
    }

    /// Checks that this version of Sendoff can use the store's schema.
    ///
    /// # Errors
    /// [`ErrorKind::SchemaMissing`], [`ErrorKind::SchemaChanged`], [`ErrorKind::SchemaTooNew`], or
    /// the database's error.
    pub async fn check_schema(&self) -> Result<()> {
        let schema = self.admin.schema().await?;
        let (version, needed) = (schema.version, schema.needed);
        let (kind, detail) = match schema.state {
            SchemaState::Current | SchemaState::Newer => return Ok(()),
            SchemaState::Missing if version == 0 => (
                ErrorKind::SchemaMissing,
                "it was never migrated, or was loaded from a schema-only dump".to_owned(),
            ),
            SchemaState::Missing => {
                let mut detail = format!("it is at version {version}, {needed} is needed");
                if !schema.missing.is_empty() {
                    detail.push_str(&format!("; missing: {}", schema.missing.join(", ")));
                }
                (ErrorKind::SchemaMissing, detail)
            }
            SchemaState::Changed => (ErrorKind::SchemaChanged, schema.changed_words()),
            SchemaState::TooNew => (
                ErrorKind::SchemaTooNew,
                format!("it is at version {version}, this program knows up to {needed}"),
            ),
        };
        Err(Error::new(kind, "checking the schema").subject(self.address()).detail(detail))
    }

    fn unsupported(&self, capability: &str) -> Error {
        Error::invalid("opening the store", format!("this store does not support {capability}"))
            .subject(self.address())
            .advice("use a store that does, such as PostgreSQL or SQLite")
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("address", &self.address()).finish_non_exhaustive()
    }
}
