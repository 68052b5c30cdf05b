//! Diagnostic checks, in particular of settings that lose commits.

use std::collections::HashMap;

use async_trait::async_trait;
use sendoff_core::store::doctor::{
    BeginWith, COUNT_MAX, Limits, judge_schema, judge_stats, judge_versions,
};
use sendoff_core::store::{Doctor, Finding, OutboxAdmin};
use sendoff_core::time::Clock;
use sendoff_core::{ErrorKind, Result};

use super::connection::{Connection, last};
use super::error::RECREATE_TRIGGER;
use super::sql::health as sql;
use super::sql::sequence as counter_sql;
use super::sql::trigger::Keys;
use super::store::MySqlStore;
use super::{backlog, browse, trigger};
use crate::server_checks::{clock, unreadable};
use crate::sql::sequence;

#[async_trait]
impl Doctor for MySqlStore {
    async fn examine(&self, limits: &Limits) -> Vec<Finding> {
        let mut findings = Vec::new();
        if let Err(error) = examine(self, limits, &mut findings).await {
            findings.push(unreadable(&error));
        }
        findings
    }
}

async fn examine(store: &MySqlStore, limits: &Limits, findings: &mut Vec<Finding>) -> Result<()> {
    let mut connection = store.admin.get("checking the store").await?;
    findings.extend(server(&mut connection, store.admin.address.as_str()).await?);
    let schema = judge_schema(&store.schema().await?);
    let is_usable = schema.next.is_none();
    findings.push(schema);
    if !is_usable {
        return Ok(());
    }
    let engines = engines(&mut connection).await?;
    // Another engine could not roll the test back.
    if engines.next.is_none() {
        findings.push(test_send(store).await?);
    }
    findings.extend([engines, transactions(&mut connection, limits).await?]);
    findings.push(counters(&mut connection).await?);
    let quarantined = browse::quarantined(&mut connection, 0, 3, COUNT_MAX).await?;
    let holders = browse::holders(&mut connection, 3, COUNT_MAX).await?;
    let begin = BeginWith {
        quarantined: quarantined.into_iter().map(|one| one.id).collect(),
        holding: holders.into_iter().map(|one| one.id).collect(),
    };
    let stats = backlog::stats(&mut connection, COUNT_MAX).await?;
    findings.extend(judge_stats(&stats, stats.pending >= COUNT_MAX.into(), &begin, limits));
    let relays = store.activity().await?.relays.unwrap_or_default();
    let versions: Vec<_> = relays.into_iter().map(|relay| relay.version).collect();
    findings.push(judge_versions(&versions, env!("CARGO_PKG_VERSION")));
    Ok(())
}

async fn counters(connection: &mut Connection) -> Result<Finding> {
    let mut behind = Vec::new();
    for counter in &counter_sql::ALL {
        let [is_behind] = last(connection.batch(counter_sql::is_behind(counter)).await?);
        if is_behind.row().bool(0) {
            behind.push((counter.name, counter_sql::advance(counter)));
        }
    }
    Ok(sequence::finding(behind))
}

/// The checks of the server itself, which also apply to external tables.
pub(super) async fn server(connection: &mut Connection, address: &str) -> Result<Vec<Finding>> {
    let before = Clock::system().now();
    let [now, settings, cipher] = last(connection.batch(sql::server()).await?);
    let clock = clock(now.row().integer(0), before, Clock::system().now());
    let settings = Settings(settings.rows.iter().map(|row| (row.text(0), row.text(1))).collect());
    let tls = if cipher.row().text(1).is_empty() { "without" } else { "with" };
    let reachable = format!("{address} is reachable {tls} TLS");
    let reachable = match settings.get("read_only") {
        "OFF" => Finding::ok("reachable", reachable),
        _ => Finding::failure("reachable", reachable + ", but read-only", "connect to the primary"),
    };
    let mut findings = vec![reachable, version(settings.get("version")), settings.packet()];
    findings.extend(settings.durability());
    findings.push(clock);
    Ok(findings)
}

fn version(version: &str) -> Finding {
    // Before 8.0.16, MySQL ignores CHECK constraints.
    let (name, oldest) =
        if version.contains("MariaDB") { ("MariaDB", [10, 11, 0]) } else { ("MySQL", [8, 0, 16]) };
    let number = version.split('-').next().unwrap_or_default();
    let parts: Vec<u32> = number.split('.').map_while(|part| part.parse().ok()).collect();
    let found = format!("{name} {number}");
    if parts.as_slice() >= oldest.as_slice() {
        return Finding::ok("server", found);
    }
    let next = format!("upgrade to {name} {}.{}.{} or later", oldest[0], oldest[1], oldest[2]);
    Finding::failure("server", format!("{found} is not supported"), next)
}

/// The server's global variables.
struct Settings(HashMap<String, String>);

impl Settings {
    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    fn durability(&self) -> Vec<Finding> {
        const LOSS: &str = "a crash can lose commits whose messages were already published";
        let evaluate = |check, name: &str, is_bad: bool, harm: &str, good: &str| {
            let found = format!("{name} is {}", self.get(name));
            if !is_bad {
                return Finding::ok(check, found);
            }
            Finding::warning(check, format!("{found}: {harm}"), format!("set {name} = {good}"))
        };
        let (flush, doublewrite) = ("innodb_flush_log_at_trx_commit", "innodb_doublewrite");
        let is_torn = ["OFF", "DETECT_ONLY"].contains(&self.get(doublewrite));
        let mut findings = vec![
            evaluate("flush-log", flush, ["0", "2"].contains(&self.get(flush)), LOSS, "1"),
            evaluate(
                "doublewrite",
                doublewrite,
                is_torn,
                "a power failure can corrupt pages",
                "ON",
            ),
        ];
        if self.get("log_bin") == "ON" {
            let is_unsynced = self.get("sync_binlog") != "1";
            let is_statement = self.get("binlog_format") == "STATEMENT";
            let refused = "the server refuses the relay's writes at READ COMMITTED";
            findings.push(evaluate("sync-binlog", "sync_binlog", is_unsynced, LOSS, "1"));
            findings.push(evaluate("binlog-format", "binlog_format", is_statement, refused, "ROW"));
        }
        findings
    }

    fn packet(&self) -> Finding {
        let bytes: usize = self.get("max_allowed_packet").parse().unwrap_or(0);
        let found = format!("max_allowed_packet limits a message to {} KiB", bytes >> 10);
        if bytes >= 4 << 20 {
            return Finding::ok("max-allowed-packet", found);
        }
        Finding::warning(
            "max-allowed-packet",
            found,
            "set it to at least 4M for the relay's batches",
        )
    }
}

/// Only a send shows that the trigger works: the catalog hides it from most users, and it runs with
/// its definer's privileges.
async fn test_send(store: &MySqlStore) -> Result<Finding> {
    const CHECK: &str = "send";
    let mut connection = store.checks.get("testing a send").await?;
    let is_off = trigger::keys(&mut connection).await? == Keys::Outbox;
    Ok(match trigger::test_send(&mut connection).await? {
        Ok(true) => Finding::ok(CHECK, "a test send succeeded and was rolled back"),
        Ok(false) if is_off => Finding::ok(
            CHECK,
            "a test send succeeded; mysql.trigger is off, so an id is unique only until it is published",
        ),
        Ok(false) => Finding::failure(
            CHECK,
            "the trigger is missing, so ids are not unique",
            RECREATE_TRIGGER,
        ),
        Err(error) if trigger::blames_definer(&error) => {
            Finding::failure(CHECK, error.to_string(), RECREATE_TRIGGER)
        }
        Err(error) if error.kind() == ErrorKind::Denied => {
            let next = "to send or relay, grant the privileges to read and change rows";
            Finding::warning(CHECK, "not checked: this user cannot insert", next)
        }
        Err(error) => {
            Finding::failure(CHECK, error.to_string(), "fix the server's settings: sends fail")
        }
    })
}

async fn engines(connection: &mut Connection) -> Result<Finding> {
    let rows = connection.rows(sql::OTHER_ENGINES.to_owned()).await?;
    let tables: Vec<String> = rows.iter().map(|row| row.text(0)).collect();
    if tables.is_empty() {
        return Ok(Finding::ok("engine", "all tables use InnoDB"));
    }
    let found = format!("{} may not support transactions", tables.join(", "));
    Ok(Finding::failure(
        "engine",
        found,
        "have an administrator run ALTER TABLE ... ENGINE = InnoDB",
    ))
}

async fn transactions(connection: &mut Connection, limits: &Limits) -> Result<Finding> {
    const CHECK: &str = "old-transactions";
    let rows = match connection.rows(sql::old_transactions(limits.old_transaction.as_secs())).await
    {
        Err(error) if error.kind() == ErrorKind::Denied => {
            return Ok(Finding::ok(CHECK, "not checked: this needs the PROCESS privilege"));
        }
        rows => rows?,
    };
    if rows.is_empty() {
        return Ok(Finding::ok(CHECK, "no old transaction is open"));
    }
    let ids: Vec<String> = rows.iter().map(|row| row.text(0)).collect();
    let next =
        "have their users or an administrator end them: they keep deleted rows from being purged";
    Ok(Finding::warning(CHECK, format!("open on the connections {}", ids.join(", ")), next))
}
