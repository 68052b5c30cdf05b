//! Admissions: rows that record a handled message, written in the same transaction as its effects.

use std::sync::PoisonError;
use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::step::Handled;

use crate::dynamodb::rows::{Key, Row};
use crate::dynamodb::store::{CachedRetention, DynamoDbStore, later};

const OPERATION: &str = "admitting a message";
/// How long a host caches the retention period.
const READ_EVERY: Duration = Duration::from_secs(60);

fn admission_key(handled: &Handled) -> Key {
    let Handled { consumer, source, id } = handled;
    Key::new(format!("h/{consumer}"), format!("{}/{source}/{id}", source.len()))
}

impl DynamoDbStore {
    /// Returns whether the message has an unexpired admission.
    pub(in crate::dynamodb) async fn is_admitted(&self, handled: &Handled) -> Result<bool> {
        let row = self.table.get(OPERATION, &admission_key(handled)).await?;
        Ok(row.is_some_and(|row| row.is_live(self.now())))
    }

    /// Builds the row that admits a message.
    pub(in crate::dynamodb) async fn admission(&self, handled: &Handled) -> Result<Row> {
        let expiry = later(self.now(), self.cached_retention().await?);
        Ok(Row::at(&admission_key(handled)).with_expiry(expiry))
    }

    /// Returns the inbox's retention period, which is cached for a minute.
    pub(super) async fn cached_retention(&self) -> Result<Duration> {
        let now = self.clock.since_boot();
        let known = *self.retention.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cached) = known.filter(|cached| cached.good_until > now) {
            return Ok(cached.keep_for);
        }
        let keep_for = self.read_retention().await?;
        self.cache_retention(keep_for);
        Ok(keep_for)
    }

    pub(super) fn cache_retention(&self, keep_for: Duration) {
        let good_until = self.clock.since_boot() + READ_EVERY;
        let cached = Some(CachedRetention { keep_for, good_until });
        *self.retention.lock().unwrap_or_else(PoisonError::into_inner) = cached;
    }
}
