//! The idempotency tables shared with the BabelQueue SDKs.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::inbox::{ClaimingSet, SeenSet};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Error, GenericClient};

use crate::seen::{self, TimedClaim};
use crate::sql::seen::{
    ClaimsSql, POSTGRES_SECONDS, SeenSql, claims, create_with_lock, seen as noted,
};
use crate::sql::time::micros;

/// The Go SDK's default table.
const SEEN_TABLE: &str = "babelqueue_idempotency";

type Param<'a> = (&'a (dyn ToSql + Sync), Type);

/// BabelQueue's `IdempotencyStore` on the Go SDK's table, `babelqueue_idempotency`, using your
/// transaction or client.
///
/// In the handler's transaction, the record commits or rolls back with the handler's work. The
/// table has no consumer column, so each consumer needs its own table.
///
/// ```no_run
/// use sendoff_core::inbox::SeenSet;
/// use sendoff_stores::postgres::PostgresSeen;
/// # async fn handle(client: &mut tokio_postgres::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let transaction = client.transaction().await?;
/// if PostgresSeen::new(&transaction).table("billing_idempotency")?.first("m-1").await? {
///     // ... your own rows ...
/// }
/// transaction.commit().await?;
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct PostgresSeen<'a, C> {
    client: &'a C,
    sql: SeenSql,
    ttl: Option<Duration>,
}

impl<'a, C: GenericClient + Sync> PostgresSeen<'a, C> {
    /// Uses the table `babelqueue_idempotency`, with records that never expire.
    pub fn new(client: &'a C) -> Self {
        Self { client, sql: noted(SEEN_TABLE), ttl: None }
    }

    /// Uses another table.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] unless the name is a plain identifier, because it is
    /// inserted into SQL.
    pub fn table(mut self, name: &str) -> Result<Self> {
        self.sql = noted(seen::table(name)?);
        Ok(self)
    }

    /// Sets how long new records last; zero means forever. After that, the message may be handled
    /// again.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl).filter(|ttl| !ttl.is_zero());
        self
    }

    /// Creates the table if it is missing. Idempotent, and safe to run concurrently.
    ///
    /// # Errors
    /// If the database call fails.
    pub async fn migrate(&self) -> Result<(), Error> {
        self.client.batch_execute(&create_with_lock(&self.sql.create)).await
    }

    /// Records an id and returns whether it was new. Among concurrent callers, only one gets
    /// `true`. This is the Go SDK's `Claim`.
    ///
    /// The record is not a lock. If it commits before the handler's work and the process dies, the
    /// message is lost.
    ///
    /// # Errors
    /// If the database call fails.
    pub async fn first(&mut self, id: &str) -> Result<bool, Error> {
        let ttl = self.ttl.map(micros);
        let params: [Param<'_>; 2] = [(&id, Type::TEXT), (&ttl, Type::INT8)];
        let rows = self.client.query_typed(&self.sql.remember, &params).await?;
        Ok(!rows.is_empty())
    }
}

impl<C: GenericClient + Sync> SeenSet for PostgresSeen<'_, C> {
    type Error = Error;

    async fn seen(&mut self, id: &str) -> Result<bool, Error> {
        let rows = self.client.query_typed(&self.sql.seen, &[(&id, Type::TEXT)]).await?;
        Ok(!rows.is_empty())
    }

    async fn remember(&mut self, id: &str) -> Result<(), Error> {
        self.first(id).await.map(drop)
    }

    async fn forget(&mut self, id: &str) -> Result<(), Error> {
        self.client.query_typed(&self.sql.forget, &[(&id, Type::TEXT)]).await.map(drop)
    }
}

/// BabelQueue's `ClaimingStore` on the PHP SDK's table, `bq_idempotency`, using a client.
///
/// On a client each statement commits by itself, so other consumers see a claim immediately. The
/// table has no consumer column, so each consumer needs its own table. Times are whole seconds on
/// the database's clock.
#[derive(Debug)]
pub struct PostgresClaims<'a, C> {
    client: &'a C,
    sql: ClaimsSql,
}

impl<'a, C: GenericClient + Sync> PostgresClaims<'a, C> {
    /// Uses the table `bq_idempotency`.
    pub fn new(client: &'a C) -> Self {
        Self { client, sql: claims(seen::CLAIMS_TABLE, POSTGRES_SECONDS) }
    }

    /// Uses another table.
    ///
    /// # Errors
    /// [`sendoff_core::ErrorKind::Invalid`] unless the name is a plain identifier, because it is
    /// inserted into SQL.
    pub fn table(mut self, name: &str) -> Result<Self> {
        self.sql = claims(seen::table(name)?, POSTGRES_SECONDS);
        Ok(self)
    }

    /// Creates the table if it is missing. Idempotent, and safe to run concurrently.
    ///
    /// # Errors
    /// If the database call fails.
    pub async fn migrate(&self) -> Result<(), Error> {
        self.client.batch_execute(&create_with_lock(&self.sql.ids.create)).await
    }
}

impl<C: GenericClient + Sync> SeenSet for PostgresClaims<'_, C> {
    type Error = Error;

    async fn seen(&mut self, id: &str) -> Result<bool, Error> {
        let rows = self.client.query_typed(&self.sql.ids.seen, &[(&id, Type::TEXT)]).await?;
        Ok(!rows.is_empty())
    }

    async fn remember(&mut self, id: &str) -> Result<(), Error> {
        self.client.query_typed(&self.sql.ids.remember, &[(&id, Type::TEXT)]).await.map(drop)
    }

    async fn forget(&mut self, id: &str) -> Result<(), Error> {
        self.client.query_typed(&self.sql.ids.forget, &[(&id, Type::TEXT)]).await.map(drop)
    }
}

impl<C: GenericClient + Sync> ClaimingSet for PostgresClaims<'_, C> {
    type Claim = TimedClaim;

    async fn claim(&mut self, id: &str, ttl: Duration) -> Result<Option<TimedClaim>, Error> {
        let ttl = seen::whole_seconds(ttl);
        let params: [Param<'_>; 2] = [(&id, Type::TEXT), (&ttl, Type::INT8)];
        let rows = self.client.query_typed(&self.sql.claim, &params).await?;
        let ends = rows.first().map(|row| row.try_get(0)).transpose()?;
        Ok(ends.map(|ends| TimedClaim { id: id.to_owned(), ends }))
    }

    async fn release(&mut self, claim: TimedClaim) -> Result<(), Error> {
        let params: [Param<'_>; 2] = [(&claim.id, Type::TEXT), (&claim.ends, Type::INT8)];
        self.client.query_typed(&self.sql.release, &params).await.map(drop)
    }
}
