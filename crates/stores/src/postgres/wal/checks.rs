//! Checks the table, publication and slot, and names the statement that fixes each.

use async_trait::async_trait;
use sendoff_core::store::doctor::{Limits, judge_schema};
use sendoff_core::store::{Doctor, Finding, Grade, OutboxAdmin};
use sendoff_core::{ErrorKind, Result};
use tokio_postgres::Row;

use super::connection::OPERATION;
use super::emit::{self, NO_TABLE};
use super::settings::{needs, role, server};
use super::slots::{INIT, Registration};
use super::source::{External, Source};
use super::store::WalStore;
use super::tables;
use crate::external::refusal::missing_source;
use crate::postgres::sql::wal as sql;
use crate::postgres::sql::wal::Change;
use crate::server_checks::unreadable;

const TABLE: &str = "wal-table";
const FIX: &str = "fix the table or the layout";

pub(super) fn failure(findings: &[Finding]) -> Option<&Finding> {
    findings.iter().find(|finding| finding.grade == Grade::Failure)
}

fn is(facts: &Row, name: &str) -> bool {
    facts.get(name)
}

/// The slot's name is taken by one that no relay of this database can read.
fn unreadable_slot(facts: &Row, slot: &str) -> Option<Finding> {
    let why = match facts.get::<_, Option<&str>>("other_database") {
        Some(other) => {
            format!("belongs to database {other}, and a server's databases share slot names")
        }
        None if is(facts, "has_slot") && !is(facts, "readable") => {
            "is physical, temporary or two-phase, or uses another plugin".to_owned()
        }
        None => return None,
    };
    Some(Finding::failure(
        "wal-slot",
        format!("slot {slot} {why}"),
        "choose another name with --slot",
    ))
}

/// `all` names every table that a new publication needs.
fn publication(facts: &Row, publication: &str, table: &str, all: &str) -> Finding {
    const CHECK: &str = "wal-publication";
    let it = |what: &str| format!("publication {publication} {what}");
    let set = |name, value| Change::Parameter { publication, name, value };
    if facts.get::<_, Option<i64>>("publication_id").is_none() {
        match is(facts, "owns") && is(facts, "creates") {
            true => Finding::warning(CHECK, it("does not exist"), INIT),
            false => needs(
                CHECK,
                it("does not exist"),
                &Change::Publish { publication, table: Some(all) },
            ),
        }
    } else if !is(facts, "inserts") {
        needs(CHECK, it("omits inserts"), &set("publish", facts.get("operations")))
    } else if is(facts, "by_partition") {
        // A change would name only its partition, which may be gone by the time it is read.
        needs(
            CHECK,
            it("publishes partitions separately"),
            &set("publish_via_partition_root", "true"),
        )
    } else if facts.get::<_, Option<Vec<&str>>>("published").is_none() {
        needs(CHECK, it(&format!("omits {table}")), &Change::AddTable { publication, table })
    } else if is(facts, "filtered") {
        Finding::warning(
            CHECK,
            it("has a row filter"),
            "check that the other rows need no publishing",
        )
    } else {
        Finding::ok(CHECK, it(&format!("has the inserts into {table}")))
    }
}

impl Source {
    /// The checks that need neither a slot nor Sendoff's schema.
    pub(super) async fn prerequisites(&self, facts: &Row) -> Result<Vec<Finding>> {
        let mut findings = vec![server(facts, self.options.spill_bytes), role(facts)];
        findings.extend(unreadable_slot(facts, &self.options.slot));
        let Some(external) = &self.external else {
            findings.push(emit::publication(facts, &self.options.publication));
            return Ok(findings);
        };
        findings.extend(self.examine_patterns().await?);
        let others = self.other_facts(facts).await?;
        let Some(names) = tables::names(facts, &others) else {
            let found = format!("table {} does not exist", external.layout.table());
            findings.extend(
                self.options.tables.is_empty().then(|| Finding::failure(TABLE, found, FIX)),
            );
            return Ok(findings);
        };
        findings.extend(self.examine_table(external, facts, &names).await?);
        for facts in &others {
            let mut more = self.examine_table(external, facts, &names).await?;
            more.retain(|new| {
                new.grade != Grade::Ok && findings.iter().all(|it| it.found != new.found)
            });
            findings.extend(more);
        }

        findings.extend(Box::pin(self.shared_ids(external, facts, &others)).await?);
        Ok(findings)
    }

    /// Fails if tables that share a source each number their own rows.
    async fn shared_ids(
        &self,
        external: &External,
        first: &Row,
        others: &[Row],
    ) -> Result<Option<Finding>> {
        if others.is_empty() || external.layout.has_source() {
            return Ok(None);
        }

        // Tables with the same default draw their ids from one sequence.
        let mut defaults = Vec::new();
        for facts in std::iter::once(first).chain(others) {
            let projection = external.project(self.columns(facts.get("table_id")).await?);

            // Such a reader has no source column, and Kafka does not look at its records' ids.
            let id = projection.numbered_id().filter(|_| !projection.is_mapped_by_reader());
            defaults.extend(id.map(|id| id.default.clone()));
        }

        let can_collide = defaults.windows(2).any(|pair| pair[0].is_none() || pair[0] != pair[1]);
        Ok(can_collide.then(|| {
            Finding::failure(
                "source",
                "several tables number their own rows under one source, so their messages could be \
                 dropped as each other's duplicates",
                "set `source` in [layout] to a column that tells the tables apart, or give their ids \
                 one sequence",
            )
        }))
    }

    async fn examine_table(
        &self,
        external: &External,
        facts: &Row,
        all: &str,
    ) -> Result<Vec<Finding>> {
        let (table, mut columns) = (facts.get("name"), self.columns(facts.get("table_id")).await?);
        if let Some(published) = facts.get::<_, Option<Vec<String>>>("published") {
            columns.retain(|column| published.contains(&column.definition.name));
        }

        let projection = external.project(columns);
        let shape = match projection.check(&[]) {
            Err(why) => Finding::failure(TABLE, format!("{table}: {why}"), FIX),
            Ok(())
                if projection.numbered_id().is_some()
                    && external.layout.has_only_default_source() =>
            {
                missing_source(&external.layout)
            }
            Ok(()) if is(facts, "logged") => {
                Finding::ok(TABLE, format!("{table} matches the layout"))
            }
            Ok(()) => needs(TABLE, format!("{table} is unlogged"), &Change::Logged { table }),
        };
        let published = publication(facts, &self.options.publication, table, all);
        Ok([vec![shape, published], self.coverage(facts).await?].concat())
    }

    /// Failures to do with Sendoff's schema: privileges, and a slot that serves something else.
    pub(super) async fn conflicts(
        &self,
        facts: &Row,
        slot: Option<&Registration>,
    ) -> Result<Vec<Finding>> {
        let mut findings = Vec::from_iter(self.emit_conflict(facts, slot).await?);
        if !self.writes.read(OPERATION, sql::MAY_STORE, &[]).await?.iter().any(|row| row.get(0)) {
            let (role, schema) = (facts.get("role"), self.outbox.connector.schema());
            let found = format!("{role} may not store messages or checkpoints");
            findings.push(needs("wal-privileges", found, &Change::Store { role, schema }));
        }
        if let Some(Registration { status, publication, table_id, .. }) = slot
            && (*publication != self.options.publication
                || (*table_id == NO_TABLE) != self.external.is_none()
                || (status.gap.is_none() && *table_id != emit::table_id(facts)))
        {
            let found = format!("slot {} was set up for another table or publication", status.slot);
            findings.push(Finding::failure(
                "wal-slot",
                found,
                "use its settings, or another --slot",
            ));
        }
        Ok(findings)
    }

    /// Returns the facts if a relay can read the slot.
    pub(super) async fn verify(&self) -> Result<Row> {
        let slot = self.intact().await;
        if slot.as_ref().is_err_and(|error| error.kind() == ErrorKind::SchemaMissing) {
            self.record_gap(false).await;
        }
        let (slot, facts) = (slot?, self.facts().await?);
        let findings =
            [self.prerequisites(&facts).await?, self.conflicts(&facts, Some(&slot)).await?]
                .concat();
        match failure(&findings) {
            Some(Finding { found, next, .. }) => Err(self
                .error(ErrorKind::SchemaMissing, found)
                .advice(next.as_deref().unwrap_or(INIT))),
            None => Ok(facts),
        }
    }

    pub(super) async fn examine(&self, limits: &Limits) -> Result<Vec<Finding>> {
        let facts = self.facts().await?;
        let mut findings = self.prerequisites(&facts).await?;
        findings.extend(self.attached_rows(&facts).await?);
        for other in self.other_facts(&facts).await? {
            findings.extend(self.attached_rows(&other).await?);
        }
        let mut slot = None;
        if judge_schema(&self.outbox.schema().await?).grade != Grade::Failure {
            slot = self.registration().await?;
            findings.extend(self.conflicts(&facts, slot.as_ref()).await?);
        }
        if slot.is_some()
            && is(&facts, "has_slot")
            && is(&facts, "has_failover")
            && !is(&facts, "failover")
        {
            let next = "run `sendoff wal init` while nothing reads the slot";
            findings.push(Finding::warning(
                "wal-failover",
                "the slot would not survive a failover",
                next,
            ));
        }
        if slot.is_some()
            && let Some(wait) = self.wait().await?
        {
            findings.push(Finding::warning("wal-wait", wait.stall.detail, wait.stall.advice));
        }
        match slot {
            Some(slot) => {
                findings.extend(emit::privilege(&self.outbox.admin, &slot).await?);
                findings.push(slot.finding(limits));
            }
            // Running `init` would not help.
            None if unreadable_slot(&facts, &self.options.slot).is_some() => {}
            None => {
                let found = format!("slot {} is not set up", self.options.slot);
                findings.push(Finding::failure("wal-slot", found, INIT));
            }
        }
        Ok(findings)
    }
}

impl WalStore {
    /// Checks that a relay can read the slot without missing messages.
    ///
    /// # Errors
    /// [`ErrorKind::SchemaMissing`] with the reason and its remedy, or a database error.
    pub async fn verify(&self) -> Result<()> {
        if self.outbox().schema().await?.version == 0 {
            return Err(self
                .shared
                .source
                .error(ErrorKind::SchemaMissing, "WAL mode is not set up")
                .advice(INIT));
        }
        self.shared.source.verify().await.map(drop)
    }
}

/// Checks replication only. [`WalStore::outbox`] has the other checks.
#[async_trait]
impl Doctor for WalStore {
    async fn examine(&self, limits: &Limits) -> Vec<Finding> {
        let source = &self.shared.source;
        let all =
            async { Ok([source.examine(limits).await?, source.examine_access().await?].concat()) };
        all.await.unwrap_or_else(|error: sendoff_core::Error| vec![unreadable(&error)])
    }
}
