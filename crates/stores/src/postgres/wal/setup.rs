//! Creates, adopts and drops a slot and its publication.

use sendoff_core::store::doctor::Limits;
use sendoff_core::store::{Finding, OutboxAdmin, SchemaState};
use sendoff_core::{Error, ErrorKind, Result};
use tokio_postgres::Row;

use super::backlog::{Backlog, Recovery};
use super::checks::failure;
use super::connection::Connection;
use super::options::{WalDrop, WalInit, WalOptions};
use super::settings::needs;
use super::slots::Registration;
use super::source::Source;
use super::store::WalStore;
use super::{emit, snapshot, tables};
use crate::connections::Priority;
use crate::postgres::error::from_driver;
use crate::postgres::pool::Pool;
use crate::postgres::session::Use;
use crate::postgres::sql::wal::Change;
use crate::postgres::sql::{COMMIT, emit as emit_sql, wal as sql};

const OPERATION: &str = "setting up the replication slot";
const DROPPING: &str = "dropping the replication slot";

impl WalStore {
    /// Migrates the outbox, and creates the publication and slot or adopts existing ones. It is
    /// safe to repeat. Creating a slot waits for open transactions.
    ///
    /// The setup is complete unless a finding is a [failure](sendoff_core::store::Grade::Failure),
    /// which says what an administrator has to do.
    ///
    /// # Errors
    /// Database errors, or [`ErrorKind::Invalid`] if an existing slot cannot be adopted.
    pub async fn init(&self, init: WalInit) -> Result<Vec<Finding>> {
        let (source, limits) = (&self.shared.source, Limits::default());
        let mut copies = init.snapshot && source.external.is_some();
        // Outside a recovery, the layout has probably been forgotten.
        if init.snapshot && !copies && !init.accept_gap {
            return Err(Error::invalid(OPERATION, "a snapshot needs a table")
                .advice("pass --layout, or omit --snapshot if you use emit"));
        }
        let facts = source.facts().await?;
        let mut findings = source.prerequisites(&facts).await?;

        let is_undecided = !init.snapshot && !init.skip_existing && failure(&findings).is_none();
        if is_undecided && Box::pin(source.starts_anew(&facts, init.accept_gap)).await? {
            findings.extend(Box::pin(source.existing_rows(&facts)).await?);
            // Rows can still arrive before the slot exists.
            copies = true;
        }

        if failure(&findings).is_none()
            && source.outbox.schema().await?.state == SchemaState::Missing
        {
            match source.outbox.migrate().await {
                Err(error)
                    if error.kind() == ErrorKind::Denied && !facts.get::<_, bool>("creates") =>
                {
                    let change =
                        Change::Create { role: facts.get("role"), database: facts.get("database") };
                    findings.push(needs(
                        "wal-privileges",
                        "cannot migrate Sendoff's schema",
                        &change,
                    ));
                }
                migrated => drop(migrated?),
            }
        }
        if failure(&findings).is_some() {
            return Ok(findings);
        }
        let slot = source.registration().await?;
        let gap = slot.as_ref().and_then(|slot| slot.status.gap.as_ref());
        let mut notes = Vec::new();
        if source.conflicts(&facts, slot.as_ref()).await?.is_empty()
            && (gap.is_none() || init.accept_gap)
        {
            if gap.is_some() || !slot.as_ref().is_some_and(|slot| slot.is_complete) {
                notes.extend(Box::pin(source.set_up(&facts, slot.as_ref(), copies, init)).await?);
            } else if copies {
                let found = "the slot was set up earlier, so no rows were copied now";
                notes.push(Finding::warning(
                    "wal-snapshot",
                    found,
                    "to copy them, drop the slot first",
                ));
            }
            if init.snapshot && !copies {
                notes.push(Finding::ok("wal-snapshot", "emitted messages leave no rows to copy"));
            }
            notes.extend(
                gap.map(|gap| Finding::warning("wal-gap", gap, "send them again if needed")),
            );
            Box::pin(source.watch_tables()).await?;
            source.enable_failover().await?;
        }
        Ok([source.examine(&limits).await?, notes].concat())
    }

    /// Undoes [`init`](Self::init), except for the outbox. Returns whether the slot was set up.
    ///
    /// # Errors
    /// [`ErrorKind::Locked`] if the slot is being read or an open transaction has emitted,
    /// [`ErrorKind::Invalid`] if messages would be lost, or a database error.
    pub async fn drop_slot(&self, how: WalDrop) -> Result<bool> {
        let source = &self.shared.source;
        let Some(slot) = source.registration().await? else { return Ok(false) };
        let (name, facts) = (&slot.status.slot, source.facts().await?);
        if slot.status.active {
            let error =
                Error::new(ErrorKind::Locked, DROPPING).detail(format!("slot {name} is in use"));
            return Err(error.advice("stop its readers first"));
        }
        if how != WalDrop::KeepSlot && facts.get("readable") {
            let may_lose = how == WalDrop::IfDrained && !facts.get::<_, bool>("invalidated");
            if may_lose {
                Box::pin(source.drop_if_drained(&slot)).await?;
            } else {
                source.outbox.read(DROPPING, sql::DROP_SLOT, &[name]).await?;
            }
        }
        let users = super::slots::registered(&source.outbox.admin).await?;
        if how != WalDrop::KeepSlot
            && slot.owns_publication
            && facts.get::<_, Option<i64>>("publication_id") == Some(slot.publication_id)
            && users.iter().filter(|user| user.publication_id == slot.publication_id).count() == 1
        {
            source.apply(DROPPING, &Change::Unpublish { publication: &slot.publication }).await?;
        }
        source.outbox.read(DROPPING, sql::UNREGISTER, &[name]).await?;
        Ok(true)
    }
}

fn check_adoption(options: &WalOptions, is_usable: bool, copies: bool) -> Result<()> {
    let WalOptions { slot, publication, .. } = options;
    let (why, advice) = if !is_usable {
        (
            format!("but is invalidated or has no publication {publication}"),
            "name its publication with --publication, or choose another --slot",
        )
    } else if copies {
        ("and a snapshot needs a new slot".to_owned(), "omit --snapshot, or drop the slot first")
    } else {
        return Ok(());
    };
    Err(Error::invalid(OPERATION, format!("slot {slot} exists, {why}")).advice(advice))
}

impl Source {
    /// Whether `init` would create a table's first slot, rather than adopt one or recover from a gap.
    async fn starts_anew(&self, facts: &Row, accepts_gap: bool) -> Result<bool> {
        if self.external.is_none() {
            return Ok(false);
        }

        let earlier = match self.registration().await {
            Err(error) if error.kind() == ErrorKind::SchemaMissing => None,
            earlier => earlier?,
        };

        Ok(match earlier {
            Some(earlier) => !earlier.is_complete && !accepts_gap,
            None => !facts.get::<_, bool>("has_slot"),
        })
    }

    async fn apply(&self, operation: &'static str, change: &Change<'_>) -> Result<()> {
        let pool = &self.outbox.admin;
        pool.bounded(operation, async {
            let checkout = pool.checkout(operation).await?;
            checkout.command(&format!("{}; {}; {COMMIT}", checkout.begin(), change.sql())).await
        })
        .await
    }

    async fn command(&self, connection: &Connection, command: &str) -> Result<()> {
        let failed = |error| from_driver(OPERATION, self.outbox.connector.address(), error);
        let run = async {
            tokio::select! {
                done = connection.client.batch_execute(command) => done.map_err(failed),
                never = Box::pin(self.log_blockers(connection.pid)) => match never {},
            }
        };
        self.outbox.admin.bounded(OPERATION, run).await
    }

    async fn set_up(
        &self,
        facts: &Row,
        earlier: Option<&Registration>,
        copies: bool,
        init: WalInit,
    ) -> Result<Vec<Finding>> {
        let WalOptions { slot, publication, .. } = &self.options;
        let exists: bool = facts.get("has_slot");
        let is_new = !exists || facts.get::<_, bool>("invalidated");
        let publishes = facts.get::<_, Option<i64>>("publication_id").is_none();
        if exists && earlier.is_none() {
            check_adoption(&self.options, !is_new && !publishes, copies)?;
        }
        let connection = Connection::open(&self.outbox.connector).await?;
        if exists && is_new {
            self.outbox.read(OPERATION, sql::DROP_SLOT, &[slot]).await?;
        }
        let others = self.other_facts(facts).await?;
        let (all, names) =
            (Vec::from_iter([facts].into_iter().chain(&others)), tables::names(facts, &others));
        if publishes {
            self.apply(OPERATION, &Change::Publish { publication, table: names.as_deref() })
                .await?;
        }
        let table_id = emit::table_id(facts);
        let registration =
            [slot as _, publication as _, &publishes as _, &table_id as _, &is_new as _];
        if is_new {
            // Recorded first, so that an interrupted setup is reported and can start again.
            self.outbox.read(OPERATION, sql::REGISTER, &registration).await?;
            if self.external.is_none() {
                self.outbox.read(OPERATION, emit_sql::REGISTER, &[slot]).await?;
            }
            for command in sql::create_slot(slot, facts.get("has_failover")) {
                self.command(&connection, &command).await?;
            }
        }
        let (mut backlog, mut recovery) = (None, Recovery::default());
        if let Some(earlier) = earlier.filter(|_| !is_new) {
            let backlog = backlog.insert(Backlog::new(self, facts, earlier.table_id).await?);
            recovery = Box::pin(backlog.plan(facts.get("slot_lsn"))).await?;
        }
        let mut notes = Vec::from_iter(recovery.finding());
        if self.external.is_some()
            && !copies
            && (is_new || earlier.is_some_and(|earlier| !earlier.is_complete))
        {
            notes.push(match init.skip_existing {
                true => Finding::ok("wal-snapshot", "existing rows were skipped"),
                false => self.skipped_rows(&all, &connection.client).await,
            });
        }
        // The catalog is read during this transaction, which must leave it the working connection.
        let pool = Pool::new(&self.outbox.connector, Use::Admin, Priority::Urgent);
        let mut checkout = pool.checkout(OPERATION).await?;
        checkout.command(&checkout.begin()).await?;
        if let Some(backlog) = &backlog {
            Box::pin(backlog.store(&recovery, &mut checkout)).await?;
        }
        if copies {
            notes.push(snapshot::copy(self, &all, &connection.client, &mut checkout).await?);
        }
        if !is_new {
            checkout.query_in_transaction(sql::REGISTER, &registration).await?;
        }
        let (lsn, list) = (recovery.resume_lsn, self.watch_list(&others));
        checkout.query_in_transaction(sql::COMPLETE, &[slot, &is_new, &lsn, &list]).await?;
        checkout.command(COMMIT).await?;
        checkout.keep();
        Ok(notes)
    }

    /// Extends gap detection to the tables that have matched since the setup.
    async fn watch_tables(&self) -> Result<()> {
        let list = self.watch_list(&self.other_facts(&self.facts().await?).await?);
        self.outbox.read(OPERATION, sql::WATCH, &[&self.options.slot, &list]).await.map(drop)
    }

    /// Makes an adopted slot a failover slot, if nothing is reading it.
    async fn enable_failover(&self) -> Result<()> {
        let facts = self.facts().await?;
        if ["has_failover", "failover", "active"].map(|name| facts.get::<_, bool>(name))
            == [true, false, false]
        {
            let connection = Connection::open(&self.outbox.connector).await?;
            self.command(&connection, &sql::enable_failover(&self.options.slot)).await?;
        }
        Ok(())
    }

    async fn drop_if_drained(&self, slot: &Registration) -> Result<()> {
        let check_and_drop = Box::pin(async {
            self.check_drained(slot).await?;
            self.outbox.read(DROPPING, sql::DROP_SLOT, &[&slot.status.slot]).await.map(drop)
        });
        if self.external.is_some() {
            return check_and_drop.await;
        }
        // Reading a backlog can take long, and a refusal should delay no emitter.
        self.check_drained(slot).await?;
        self.without_emitters(DROPPING, check_and_drop).await
    }

    async fn check_drained(&self, slot: &Registration) -> Result<()> {
        let name = &slot.status.slot;
        if self.unless_stalled(Box::pin(self.may_have_unread(slot))).await? {
            let why = format!("slot {name} may have unpublished messages");
            return Err(Error::invalid(DROPPING, why).advice(
                "run `sendoff relay --mode wal --once` first, or pass --force to lose them",
            ));
        }
        Ok(())
    }

    async fn may_have_unread(&self, slot: &Registration) -> Result<bool> {
        if !slot.is_complete || slot.status.gap.is_some() {
            return Ok(true);
        }
        let facts = self.verify().await?;
        let backlog = Backlog::new(self, &facts, slot.table_id).await?;
        Ok(!backlog.is_empty(slot.confirmed_lsn).await?)
    }
}
