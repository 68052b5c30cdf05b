//! Barriers on PostgreSQL.
//!
//! The algorithm lives in the migration's SQL functions, so every driver and language runs the same
//! code in one round trip. This module binds parameters and decodes results. [`Executor`] abstracts
//! over tokio-postgres, sqlx and the store's own connections.

mod ack;
mod admin;
mod admin_executor;
mod change;
mod close;
mod create;
mod driver;
#[cfg(feature = "sqlx-0_9-postgres")]
mod driver_sqlx;
mod probe;
mod read;
pub(super) mod step;
mod watchdog;

use std::future::Future;

use sendoff_core::barrier::{BarrierId, Refusal, RefusalCode};
use sendoff_core::time::Timestamp;
use serde::de::DeserializeOwned;

/// A call to one SQL function.
#[derive(Debug)]
struct Call<'a> {
    text: &'static str,
    params: Vec<Param<'a>>,
}

/// A typed parameter.
#[derive(Debug)]
enum Param<'a> {
    Text(Option<&'a str>),
    Bytes(&'a [u8]),
    Flag(bool),
    Int(Option<i32>),
    Long(i64),
    Json(String),
    Texts(Option<Vec<&'a str>>),
    Names(Vec<&'a [u8]>),
    Flags(Vec<bool>),
    Ints(Vec<i32>),
}

/// Runs a call and decodes its single JSON column. SQL `NULL` is read as JSON `null`.
trait Executor: Send {
    type Error: Send;

    fn ask<T: DeserializeOwned + Send>(
        &mut self,
        call: Call<'_>,
    ) -> impl Future<Output = Result<T, Self::Error>> + Send;
}

/// Builds a call whose first parameters are the barrier's tenant and id.
fn call<'a>(
    text: &'static str,
    id: &'a BarrierId,
    more: impl IntoIterator<Item = Param<'a>>,
) -> Call<'a> {
    let mut params = vec![Param::Text(Some(id.tenant())), Param::Text(Some(id.id()))];
    params.extend(more);
    Call { text, params }
}

/// Implements `BarrierTransaction` for a driver's transaction, plain and wrapped in `Within`.
macro_rules! barrier_transaction {
    ($driver:ty, $transaction:ty, |$given:ident, $schema:ident, $named:ident| $executor:expr) => {
        barrier_transaction!(@on $driver, $transaction, |this| {
            let ($given, $schema, $named) = (this, &DEFAULT_SCHEMA, true);
            $executor
        });
        barrier_transaction!(@on $driver, Within<$transaction>, |this| {
            let ($given, $schema, $named) = this.parts();
            $executor
        });
    };
    (@on $driver:ty, $transaction:ty, |$this:ident| $executor:block) => {
        impl BarrierTransaction<$driver> for $transaction {
            async fn create_barrier(
                &mut self,
                plan: &Plan,
            ) -> Result<Answer<Created>, Self::Error> {
                let $this = self;
                create::create(&mut $executor, plan).await
            }

            async fn ack_members(
                &mut self,
                batch: &AckBatch,
            ) -> Result<Answer<AckedBatch>, Self::Error> {
                let $this = self;
                ack::ack(&mut $executor, batch).await
            }

            async fn change_barrier(
                &mut self,
                id: &BarrierId,
                change: &Change,
            ) -> Result<Answer<Changed>, Self::Error> {
                let $this = self;
                change::change(&mut $executor, id, change).await
            }

            async fn barrier_status(
                &mut self,
                id: &BarrierId,
            ) -> Result<Option<Status>, Self::Error> {
                let $this = self;
                read::status(&mut $executor, id).await
            }

            async fn barrier_outcomes(
                &mut self,
                page: &Page,
            ) -> Result<Option<Outcomes>, Self::Error> {
                let $this = self;
                read::outcomes(&mut $executor, page).await
            }
        }
    };
}
use barrier_transaction;

/// Returns the refusal in a result, if any.
fn refusal(word: Option<String>, detail: Option<String>, id: &BarrierId) -> Option<Refusal> {
    let code = RefusalCode::from_word(&word?).unwrap_or(RefusalCode::Conflict);
    match detail {
        None if code == RefusalCode::NotFound => Some(Refusal::not_found(id)),
        detail => Some(Refusal::new(code, detail.unwrap_or_default())),
    }
}

/// Decodes the output of `encode(.., 'hex')`.
fn unhex(text: &str) -> Vec<u8> {
    hex::decode(text).unwrap_or_default()
}

fn time(micros: i64) -> Timestamp {
    Timestamp::from_microsecond(micros).unwrap_or(Timestamp::MAX)
}
