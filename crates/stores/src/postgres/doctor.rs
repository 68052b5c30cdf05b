//! The `doctor` checks. They are read-only.

use async_trait::async_trait;
use sendoff_core::store::doctor::{
    BeginWith, COUNT_MAX, Limits, judge_schema, judge_stats, judge_versions,
};
use sendoff_core::store::{Doctor, Finding, OutboxAdmin};
use sendoff_core::text::counted;
use sendoff_core::{ErrorKind, Result};
use tokio_postgres::Row;

use super::migrations::{RELATIONS, VERSION};
use super::server::examine_server;
use super::session::cell;
use super::sql::ownership;
use super::store::PostgresStore;
use super::wal::{emit, slots};
use super::{admin, sql};
use crate::server_checks::unreadable;
use crate::sql::sequence;
use crate::sql::time::micros;

const OPERATION: &str = "checking the store";

/// The size of the `message_key` table above which the check warns.
const MESSAGE_KEY_BYTES_MAX: i64 = 8 << 30;

#[async_trait]
impl Doctor for PostgresStore {
    async fn examine(&self, limits: &Limits) -> Vec<Finding> {
        let mut findings = Vec::new();
        if let Err(error) = self.examine_all(limits, &mut findings).await {
            findings.push(unreadable(&error));
        }
        findings
    }
}

impl PostgresStore {
    async fn examine_all(&self, limits: &Limits, findings: &mut Vec<Finding>) -> Result<()> {
        findings.extend(examine_server(&self.admin, &self.connector).await?);
        let functions = ownership::functions(VERSION);
        let wide = self.read(OPERATION, ownership::TOO_WIDE, &[&RELATIONS, &functions]).await?;
        findings.extend(too_wide(&wide));
        for row in &self.read(OPERATION, sql::EXAMINE_RIGHTS, &[&RELATIONS, &functions]).await? {
            findings.extend(rights(row));
            if !row.get::<_, bool>(2) {
                return Ok(());
            }
        }
        let schema = judge_schema(&self.schema().await?);
        let is_usable = schema.next.is_none();
        findings.push(schema);
        if !is_usable {
            return Ok(());
        }
        if !self.read(OPERATION, sql::EXAMINE_LOST_PARTITIONS, &[]).await?.is_empty() {
            findings.push(Finding::warning(
                "kept-restore",
                "partitions of `kept` are missing, with any retained messages that they held",
                "a data-only restore loads them only from a dump made with --load-via-partition-root",
            ));
        }
        if let Some(row) = self.read(OPERATION, sql::UNGUARDED_WRITERS, &[]).await?.first() {
            findings.push(Finding::warning(
                "barrier-commands",
                format!(
                    "{} is no coordinator, but its messages can change any barrier",
                    row.get::<_, &str>(0)
                ),
                "run your `sendoff roles` command again with --barrier-commands coordinator",
            ));
        }
        findings.extend(
            self.read(OPERATION, sql::EXAMINE_WAKE_ON_SEND, &[]).await?.iter().map(wake_on_send),
        );
        findings.push(self.examine_sequences().await?);
        let age = micros(limits.old_transaction);
        findings
            .push(transactions(&self.read(OPERATION, sql::EXAMINE_TRANSACTIONS, &[&age]).await?));
        let standbys = self.read_by_index(OPERATION, sql::EXAMINE_STANDBYS, &[&age]).await?;
        findings.extend(standbys.iter().map(standby_snapshot));
        for row in &self.read(OPERATION, sql::EXAMINE_TABLES, &[&RELATIONS]).await? {
            findings.extend(tables(row));
        }
        let begin = self.read_by_index(OPERATION, sql::EXAMINE_PROBLEM_IDS, &[]).await?;
        let begin = begin.first().map_or_else(BeginWith::default, |row| BeginWith {
            quarantined: row.get(0),
            holding: row.get(1),
        });
        let limit = i64::from(COUNT_MAX);
        for row in &self.read_by_index(OPERATION, sql::STATS_CAPPED, &[&limit]).await? {
            findings.extend(judge_stats(&admin::stats(row), row.get(12), &begin, limits));
        }
        for row in &self.read(OPERATION, sql::EXAMINE_RELAYS, &[&limit]).await? {
            let versions: Vec<Option<String>> = row.get(0);
            findings.push(judge_versions(&versions, env!("CARGO_PKG_VERSION")));
            findings.push(unpartitioned(row.get(1)));
        }
        findings.extend(
            self.read(OPERATION, sql::EXAMINE_PUBLICATIONS, &[]).await?.iter().map(publication),
        );
        for slot in slots::registered(&self.admin).await? {
            findings.push(slot.finding(limits));
            findings.extend(emit::privilege(&self.admin, &slot).await?);
        }
        Ok(())
    }

    async fn examine_sequences(&self) -> Result<Finding> {
        let read = async {
            let checkout = self.admin.checkout(OPERATION).await?;
            checkout.command(&format!("{}; {}", checkout.begin(), sql::BY_INDEX)).await?;
            let (mut behind, schema) = (Vec::new(), self.connector.schema());
            for one in &sql::sequence::ALL {
                let query = sql::sequence::is_behind(one, schema);
                let answer = checkout.client().simple_query(&query).await;
                if cell(&answer.map_err(|error| checkout.failed(error))?, 0, 0) == "t" {
                    behind.push((one.name, sql::sequence::advance(one, schema)));
                }
            }
            checkout.command(sql::COMMIT).await?;
            checkout.keep();
            Ok(sequence::finding(behind))
        };
        match self.admin.bounded(OPERATION, read).await {
            Err(error) if error.kind() == ErrorKind::Denied => {
                let next = "grant this role SELECT on the schema's sequences";
                Ok(Finding::warning(sequence::CHECK, format!("not checked: {error}"), next))
            }
            result => result,
        }
    }
}

fn wake_on_send(row: &Row) -> Finding {
    const CHECK: &str = "wake-on-send";
    match row.get::<_, Option<&str>>(0) {
        None => Finding::ok(CHECK, "a sender's commit wakes the relays"),
        Some(settings) => Finding::warning(
            CHECK,
            format!("it is on, but this role's sends wake no relay because of {settings}"),
            "notify after the commit instead, or rely on polling",
        ),
    }
}

fn rights(row: &Row) -> [Finding; 2] {
    // It reads everything, pauses and discards, but was never given a relay's grants.
    let is_operator = row.get(2) && row.get(3);
    let of = |check, column: usize, next: &str| {
        let missing: Vec<String> = row.get(column);
        if missing.is_empty() {
            return Finding::ok(check, "no privileges are missing");
        } else if is_operator {
            return Finding::ok(check, "not granted, and an operator role does not need them");
        }
        Finding::warning(check, format!("this role has no {}", missing.join(", no ")), next)
    };
    [
        of(
            "privileges-to-send",
            0,
            "grant sender privileges with `sendoff roles --writer ROLE --apply`",
        ),
        of(
            "privileges-to-relay",
            1,
            "fine for a send-only role, though later checks need read access; grant relay \
             privileges with `sendoff roles --relay ROLE --apply`",
        ),
    ]
}

fn too_wide(rows: &[Row]) -> Option<Finding> {
    let first = rows.first()?;
    let (privilege, grantee): (&str, &str) = (first.get(0), first.get(1));
    let more = match rows.len() {
        1 => String::new(),
        all => format!(", one of {all} privileges that are too wide"),
    };
    Some(Finding::warning(
        "privileges-too-wide",
        format!("{grantee} has {privilege}{more}"),
        format!(
            "run `sendoff migrate` as the owner. It keeps grants made by hand; to remove this one, \
             run: REVOKE {privilege} FROM {grantee}"
        ),
    ))
}

fn transactions(rows: &[Row]) -> Finding {
    const CHECK: &str = "old-transactions";
    if rows.is_empty() {
        return Finding::ok(CHECK, "no old transaction is open");
    }
    let descriptions: Vec<String> = rows
        .iter()
        .map(|row| match (row.get::<_, String>(0), row.get::<_, Option<i64>>(1)) {
            (who, Some(seconds)) => format!("{who} for {seconds} s"),
            (who, None) => who,
        })
        .collect();
    Finding::warning(
        CHECK,
        format!("open: {}", descriptions.join("; ")),
        "have their owners end them with pg_terminate_backend(pid), ROLLBACK PREPARED or \
         pg_drop_replication_slot(name): they prevent vacuum",
    )
}

fn standby_snapshot(row: &Row) -> Finding {
    Finding::warning(
        "standby-snapshot",
        format!(
            "the standby {} holds an old snapshot through hot_standby_feedback",
            row.get::<_, &str>(0)
        ),
        "look for a long query, a dump or replication lag on that standby; until its snapshot ends, \
         dead rows stay and deliveries get slower",
    )
}

fn tables(row: &Row) -> [Finding; 3] {
    let (off, bloated): (Vec<String>, Vec<String>) = (row.get(0), row.get(1));
    let (bytes, pairs): (i64, i64) = (row.get(2), row.get(3));
    let vacuum = if off.is_empty() {
        Finding::ok("table-vacuum", "autovacuum is enabled for every table")
    } else {
        Finding::warning(
            "table-vacuum",
            format!("autovacuum is off for {}", off.join(", ")),
            "have the owner run ALTER TABLE ... RESET (autovacuum_enabled) on each of them",
        )
    };
    let bloat = if bloated.is_empty() {
        Finding::ok("bloat", "no table has many dead rows")
    } else {
        Finding::warning(
            "bloat",
            format!("many dead rows in {}", bloated.join(", ")),
            "check for old transactions and disabled autovacuum, then have the owner VACUUM the table",
        )
    };
    let found = format!("{} MiB, about {} message ids", bytes >> 20, pairs);
    let keys = if bytes <= MESSAGE_KEY_BYTES_MAX {
        Finding::ok("message-key", found)
    } else {
        Finding::warning(
            "message-key",
            found,
            "shorten `horizon` and check that a worker or relay is running cleanup",
        )
    };
    [vacuum, bloat, keys]
}

fn publication(row: &Row) -> Finding {
    let (name, owner): (&str, &str) = (row.get(0), row.get(1));
    Finding::warning(
        "kept-publication",
        format!(
            "a logical subscriber of the publication {name} stalls at each new partition of `kept`"
        ),
        format!(
            "run as its owner, {owner}: ALTER PUBLICATION {name} SET (publish_via_partition_root); \
             this applies to all its partitioned tables, so refresh its subscriptions with copy_data = false"
        ),
    )
}

fn unpartitioned(rows: i64) -> Finding {
    if rows == 0 {
        return Finding::ok("kept", "all retained messages are in time partitions");
    }
    let prefix = if rows >= COUNT_MAX.into() { "at least " } else { "" };
    Finding::warning(
        "kept",
        format!(
            "the default partition has {prefix}{}",
            counted(rows.unsigned_abs(), "retained message")
        ),
        "check that a worker or relay is running cleanup; they are deleted once all have expired",
    )
}
