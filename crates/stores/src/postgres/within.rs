//! Binds any driver's transaction to a schema.

use std::ops::{Deref, DerefMut};

use super::insert::Destination;
use super::schema_name::SchemaName;

/// A transaction whose sends and barrier calls use one schema. Created by [`SchemaName::on`].
///
/// It dereferences to the wrapped transaction.
#[derive(Debug)]
pub struct Within<T> {
    transaction: T,
    schema: SchemaName,
    named: bool,
    emits: bool,
    #[cfg(feature = "deadpool-postgres-0_14")]
    pub(super) prepared: bool,
}

impl SchemaName {
    /// Wraps a transaction so that its sends and barrier calls use this schema.
    ///
    /// The driver's own methods remain available on the wrapper.
    ///
    /// ```no_run
    /// use sendoff_core::Outbox;
    /// use sendoff_stores::postgres::SchemaName;
    /// # async fn place(client: &mut tokio_postgres::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let (outbox, schema) = (Outbox::new("shop"), SchemaName::new("shop_outbox")?);
    /// let message = outbox.message("orders.placed").body("a tent").build()?;
    ///
    /// let mut transaction = schema.on(client.transaction().await?);
    /// transaction.execute("INSERT INTO orders VALUES ('a tent')", &[]).await?;
    /// outbox.send(&mut transaction, &message).await?;
    /// transaction.into_inner().commit().await?;
    /// # Ok(()) }
    /// ```
    pub fn on<T>(&self, transaction: T) -> Within<T> {
        Within {
            transaction,
            schema: self.clone(),
            named: true,
            emits: false,
            #[cfg(feature = "deadpool-postgres-0_14")]
            prepared: false,
        }
    }
}

impl<T> Within<T> {
    /// Uses unnamed statements, for sqlx behind a pooler in transaction mode. This costs sqlx a
    /// round trip per statement. tokio-postgres and deadpool-postgres use unnamed statements by
    /// default. SeaORM always names them, and diesel-async only within the transaction.
    #[must_use]
    pub fn unnamed(mut self) -> Self {
        self.named = false;
        self
    }

    /// Sends through the WAL alone, like the SQL function `sendoff.emit`. This costs the database
    /// less than an outbox row, and needs the [emitter](super::Role::Emitter) role and a relay on
    /// [`WalStore::without_layout`](super::WalStore::without_layout).
    ///
    /// A duplicate id is not rejected. A send fails if the message has a due time, or if no
    /// replication slot would receive it.
    ///
    /// ```no_run
    /// use sendoff_core::Outbox;
    /// use sendoff_stores::postgres::SchemaName;
    /// # async fn place(client: &mut tokio_postgres::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let outbox = Outbox::new("shop");
    /// let message = outbox.message("orders.placed").body("a tent").build()?;
    ///
    /// let mut transaction = SchemaName::default().on(client.transaction().await?).emitting();
    /// outbox.send(&mut transaction, &message).await?;
    /// transaction.into_inner().commit().await?;
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn emitting(mut self) -> Self {
        self.emits = true;
        self
    }

    /// Returns the driver's transaction, to commit or roll back.
    pub fn into_inner(self) -> T {
        self.transaction
    }

    /// Returns the transaction, the schema, and whether named statements are allowed.
    pub(super) fn parts(&mut self) -> (&mut T, &SchemaName, bool) {
        (&mut self.transaction, &self.schema, self.named)
    }

    /// The same, for a send.
    pub(super) fn sending(&mut self) -> (&mut T, Destination<'_>, bool) {
        let to = if self.emits { Destination::Wal } else { Destination::Outbox };
        (&mut self.transaction, to(&self.schema), self.named)
    }
}

impl<T> Deref for Within<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.transaction
    }
}

impl<T> DerefMut for Within<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.transaction
    }
}
