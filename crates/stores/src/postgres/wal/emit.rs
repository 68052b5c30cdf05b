//! A slot without a layout, which receives the messages of `sendoff.emit`. Only such a slot does.

use sendoff_core::store::{Finding, SlotStatus};
use sendoff_core::{Error, ErrorKind, Result};
use tokio_postgres::Row;

use super::connection::OPERATION;
use super::settings::needs;
use super::slots::{INIT, Registration, registered};
use super::source::Source;
use crate::connections::Priority;
use crate::postgres::PostgresStore;
use crate::postgres::pool::Pool;
use crate::postgres::session::Use;
use crate::postgres::sql::emit as sql;
use crate::postgres::sql::wal::Change;

/// The table id that such a slot is registered with.
pub(super) const NO_TABLE: i64 = 0;

pub(super) fn table_id(facts: &Row) -> i64 {
    facts.try_get("table_id").unwrap_or(NO_TABLE)
}

/// The server needs a publication even for logical messages. Any will do.
pub(super) fn publication(facts: &Row, publication: &str) -> Finding {
    const CHECK: &str = "wal-publication";
    let missing = format!("publication {publication} does not exist");
    if facts.get::<_, Option<i64>>("publication_id").is_some() {
        Finding::ok(CHECK, "without a layout, the slot receives only emitted messages")
    } else if facts.get("creates") {
        Finding::warning(CHECK, missing, INIT)
    } else {
        needs(CHECK, missing, &Change::Publish { publication, table: None })
    }
}

/// Fails if `slot` receives emitted messages, but the function may not write them.
pub(in crate::postgres) async fn privilege(
    pool: &Pool,
    slot: &Registration,
) -> Result<Option<Finding>> {
    if slot.table_id != NO_TABLE {
        return Ok(None);
    }
    Ok(pool.read(OPERATION, sql::DENIED_OWNER, &[]).await?.first().map(|row| {
        let (owner, function): (&str, &str) = (row.get(0), row.get(1));
        Finding::failure(
            "emit-privilege",
            format!("every emit fails, because its owner {owner} may not write logical messages"),
            format!("ask a superuser: GRANT EXECUTE ON FUNCTION {function} TO {owner};"),
        )
    }))
}

impl PostgresStore {
    /// The slot that receives the messages of `sendoff.emit`, if one is set up. Only a relay of
    /// [`WalStore::without_layout`](super::WalStore::without_layout) publishes them.
    ///
    /// # Errors
    /// Database errors.
    #[doc(hidden)]
    pub async fn emit_slot(&self) -> Result<Option<SlotStatus>> {
        let mut slots = registered(&self.checks).await?.into_iter();
        Ok(slots.find(|slot| slot.table_id == NO_TABLE).map(|slot| slot.status))
    }
}

impl Source {
    /// The prefix of the logical messages to publish.
    pub(super) async fn prefix(&self) -> Result<Option<String>> {
        if self.external.is_some() {
            return Ok(self.options.prefix.clone());
        }
        let rows = self.writes.read(OPERATION, sql::SLOT, &[]).await?;
        let own = rows.iter().find(|row| row.get::<_, &str>(0) == self.options.slot);
        let missing = || {
            self.error(ErrorKind::SchemaMissing, "the slot's row in emit_slot is missing")
                .advice("run `sendoff wal drop --force`, then `sendoff wal init`")
        };
        own.map(|row| Some(row.get(1))).ok_or_else(missing)
    }

    /// Why this slot cannot receive emitted messages, if it is meant to.
    pub(super) async fn emit_conflict(
        &self,
        facts: &Row,
        slot: Option<&Registration>,
    ) -> Result<Option<Finding>> {
        if self.external.is_some() || slot.is_some() {
            return Ok(None);
        }
        let (found, next) = match self.writes.read(OPERATION, sql::SLOT, &[]).await?.first() {
            Some(other) => (
                format!("slot {} already receives the emitted messages", other.get::<_, &str>(0)),
                "name it with --slot, or drop it first",
            ),
            None if facts.get("readable") => (
                format!(
                    "slot {} exists, and without a layout its rows would be skipped",
                    self.options.slot
                ),
                "pass --layout, or choose another --slot",
            ),
            None => return Ok(None),
        };
        Ok(Some(Finding::failure("wal-slot", found, next)))
    }

    /// Runs `work` while emitters wait. Fails at once if an emitted message is uncommitted.
    pub(super) async fn without_emitters(
        &self,
        operation: &'static str,
        work: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let pool = Pool::new(&self.outbox.connector, Use::Admin, Priority::Urgent);
        // Dropping it closes its connection, which releases the lock.
        let checkout = pool.checkout(operation).await?;
        let lock = format!("{}; {}", checkout.begin(), checkout.schema().sql(sql::LOCK));
        match pool.bounded(operation, checkout.command(&lock)).await {
            Ok(()) => return work.await,
            Err(error) if error.kind() != ErrorKind::Conflict => return Err(error),
            Err(_) => drop(checkout),
        }
        let rows = self.outbox.read(operation, sql::LOCK_HOLDERS, &[]).await?;
        let holders: Vec<&str> = rows.iter().map(|row| row.get(0)).collect();
        let mut why = format!("slot {} is in use by transactions that emit", self.options.slot);
        if !holders.is_empty() {
            why = format!("{why}: {}", holders.join(", "));
        }
        Err(Error::new(ErrorKind::Locked, operation).detail(why).advice(
            "stop the emitters and end their transactions, run `sendoff relay --mode wal --once`, \
             then try again",
        ))
    }

    /// Finds roles that can publish without the grant, such as members of `pg_read_all_data`.
    pub(super) async fn forgers(&self) -> Result<Option<Finding>> {
        const CHECK: &str = "wal-publishers";
        let rows = self.outbox.read(OPERATION, sql::FORGERS, &[]).await?;
        let is_superuser: bool = self.facts().await?.get("is_superuser");
        Ok(rows.first().map(|row| {
            let (logins, functions): (Vec<&str>, &str) = (row.get(0), row.get(1));
            if logins.is_empty() {
                return Finding::ok(CHECK, "emitting needs the emitter role");
            }
            let found = format!(
                "these logins can read emit_slot, and so emit without the emitter role: {}",
                logins.join(", ")
            );
            if !is_superuser {
                return Finding::warning(CHECK, found, "have their SELECT on it revoked");
            }
            let owner: &str = row.get(2);
            let next = format!(
                "revoke their SELECT on it, or run as a superuser: \
                 GRANT EXECUTE ON FUNCTION {functions} TO {owner}; \
                 REVOKE EXECUTE ON FUNCTION {functions} FROM PUBLIC;"
            );
            Finding::warning(CHECK, found, next)
        }))
    }
}
