//! The `doctor` checks of the server itself, which also apply to external tables.

use sendoff_core::Result;
use sendoff_core::store::Finding;
use sendoff_core::time::{Clock, Timestamp};
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;

use super::options::Pooler;
use super::pool::Pool;
use super::provider::{Hosting, NEON};
use super::session::Connector;
use super::sql;
use crate::server_checks::clock;

const OPERATION: &str = "checking the store";

pub(super) async fn examine_server(pool: &Pool, connector: &Connector) -> Result<Vec<Finding>> {
    let begun = Clock::system().now();
    let rows = pool.read(OPERATION, sql::EXAMINE_SERVER, &[]).await?;
    let address = connector.address();
    let mut findings = vec![match rows.first().and_then(|row| row.get::<_, Option<String>>(7)) {
        None => Finding::ok("reachable", format!("{address} is reachable")),
        Some(why) => Finding::failure(
            "reachable",
            format!("{address} is reachable but read-only: {why}"),
            "connect to the primary, or check the setting on the server, database and role",
        ),
    }];
    if connector.is_pooled() {
        findings.push(pooler(pool, connector.options().pooler).await?);
    }
    for row in &rows {
        findings.extend(server(row, begun, Clock::system().now()));
    }
    Ok(findings)
}

async fn pooler(pool: &Pool, setting: Pooler) -> Result<Finding> {
    const CHECK: &str = "pooler";

    if setting == Pooler::Prepared && !pool.bounded(OPERATION, renames_statements(pool)).await? {
        return Ok(Finding::warning(
            CHECK,
            "postgres.pooler is \"prepared\", but no pooler seems to keep prepared statements; \
             behind one in transaction mode, relays and workers fail with SQLSTATE 26000 or 42P05",
            "remove postgres.pooler, or use PgBouncer 1.21 or later with max_prepared_statements",
        ));
    }

    let mut detail =
        "connected through a pooler, so no session state is used, and LISTEN works only \
                      at postgres.listen_url"
            .to_owned();

    if setting != Pooler::Prepared {
        detail += "; if it is in session mode, postgres.pooler = \"session\" is faster; if it is \
                   PgBouncer 1.21 or later with max_prepared_statements, so is \"prepared\"";
    }
    Ok(Finding::ok(CHECK, detail))
}

/// A pooler that keeps prepared statements renames them, because its clients' names would collide.
async fn renames_statements(pool: &Pool) -> Result<bool> {
    let checkout = pool.checkout(OPERATION).await?;
    checkout.command(&checkout.begin()).await?;

    let statement = match checkout.client().prepare(sql::HEARTBEAT).await {
        Err(error) if error.code() == Some(&SqlState::DUPLICATE_PSTATEMENT) => return Ok(false),
        prepared => prepared.map_err(|error| checkout.failed(error))?,
    };
    let had_our_name =
        checkout.deallocate_type_queries().await.map_err(|error| checkout.failed(error))?;

    drop(statement);
    checkout.command(sql::COMMIT).await?;
    checkout.keep();
    Ok(!had_our_name)
}

fn server(row: &Row, before: Timestamp, after: Timestamp) -> Vec<Finding> {
    let text = |column: usize| row.get::<_, String>(column);
    let (version, encoding) = (text(0), text(1));
    let hosting = Hosting::of(row);
    let mut findings = vec![
        // Connecting already rejects an old server or an encoding that would alter text.
        Finding::ok("server", format!("PostgreSQL {version}, encoding {encoding}")),
        synchronous_commit(&text(2)),
    ];
    // Neon's storage service makes commits durable, not the server's own disk.
    if !hosting.is(NEON) {
        findings.extend([
            switch(&hosting, "fsync", &text(3), "an OS crash can lose or corrupt data"),
            switch(&hosting, "full-page-writes", &text(4), "an OS crash can corrupt pages"),
        ]);
    }
    findings.extend([autovacuum(&hosting, &text(5)), clock(row.get(6), before, after)]);
    findings
}

fn synchronous_commit(value: &str) -> Finding {
    const CHECK: &str = "synchronous-commit";
    if value != "off" {
        return Finding::ok(CHECK, format!("synchronous_commit is {value} in this session"));
    }
    Finding::warning(
        CHECK,
        "synchronous_commit is off: a crash can lose commits whose messages were already published",
        "set synchronous_commit = on for every role and database that sends",
    )
}

fn switch(hosting: &Hosting, check: &'static str, value: &str, impact: &str) -> Finding {
    let setting = check.replace('-', "_");
    if value == "on" {
        return Finding::ok(check, format!("{setting} is on"));
    }
    let next = hosting.set(&setting, "on");
    Finding::failure(check, format!("{setting} is {value}: {impact}"), next)
}

fn autovacuum(hosting: &Hosting, value: &str) -> Finding {
    if value == "on" {
        return Finding::ok("autovacuum", "autovacuum is on");
    }
    Finding::warning(
        "autovacuum",
        "autovacuum is off: dead rows pile up in the outbox",
        hosting.set("autovacuum", "on"),
    )
}
