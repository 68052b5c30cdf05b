//! No statement on a hot path reads more when the backlog is larger, whatever the statistics say.
//!
//! The same traffic runs beside a small and a large backlog, and the database counts what each
//! statement reads. A new statement is therefore covered as soon as the traffic reaches it.

mod application;
mod meter;
mod unswept;
mod workload;

use sendoff_conformance::cases::scaled;

use self::meter::Costs;
use self::workload::{Role, Workload};
use super::database::{Kind, Server, Session};

const SMALL_BACKLOG: usize = 100;

/// The tables that grow with a backlog.
const TABLES: [&str; 11] = [
    "sendoff_outbox",
    "sendoff_message_key",
    "sendoff_outbox_delivery",
    "sendoff_outbox_fanned_out",
    "sendoff_outbox_outcome",
    "sendoff_outbox_result",
    "sendoff_outbox_abort",
    "sendoff_inbox",
    "sendoff_barrier_result",
    "sendoff_barrier_member",
    "sendoff_barrier",
];

/// When the tables were last analyzed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Analyzed {
    Never,
    WhileNew,
    /// The tables were filled, emptied and vacuumed, so their indexes still have many pages.
    WhileEmptied,
    /// The tables had a few rows, so every index looks selective.
    WhileSmall,
    WhileFull,
}

async fn analyze(session: &mut Session) {
    let sql = match session {
        Session::Postgres(_) => "VACUUM ANALYZE".to_owned(),
        Session::MySql(_) => format!("ANALYZE TABLE {}, sendoff_barrier_state", TABLES.join(", ")),
        Session::Sqlite(_) => "ANALYZE".to_owned(),
    };
    session.run(&sql).await;
}

/// Describes the statements that cost more than they did beside the small backlog.
///
/// Some work is not paid per message, such as a periodic sweep or the first visit to a dead index
/// entry. A statement therefore counts only if it costs more in three measurements in a row.
async fn grown(workload: &mut Workload<'_>, small: &Costs) -> Vec<String> {
    let mut grown = workload.measure().await.above(small);
    for _ in 0..2 {
        if !grown.is_empty() {
            let again = workload.measure().await.above(small);
            grown.retain(|statement, _| again.contains_key(statement));
        }
    }
    grown.into_values().collect()
}

async fn check(server: &Server, role: Role, analyzed: Analyzed) -> Vec<String> {
    let database = server.migrated_database().await;
    // PostgreSQL counts pages, and a page of an index holds hundreds of rows.
    let large =
        if database.kind == Kind::Postgres { scaled(4_000, 10_000) } else { scaled(800, 2_500) };
    let mut session = database.session().await;
    let mut workload = Workload::new(&database, role).await;
    if analyzed == Analyzed::WhileEmptied {
        workload.add_backlog(large).await;
        let mysql_only = (database.kind == Kind::MySql).then_some("sendoff_barrier_state");
        for table in TABLES.into_iter().chain(mysql_only) {
            session.run(&format!("DELETE FROM {table}")).await;
        }
    }
    if analyzed == Analyzed::WhileSmall {
        workload.add_backlog(1).await;
    }
    if matches!(analyzed, Analyzed::WhileNew | Analyzed::WhileEmptied | Analyzed::WhileSmall) {
        analyze(&mut session).await;
    }
    // The connections cache their plans while the tables are almost empty.
    workload.reconnect().await;
    workload.add_backlog(workload::ROUNDS).await;
    let first = workload.measure().await;

    workload.add_backlog(SMALL_BACKLOG).await;
    // A function's first call on a connection also reads the catalog, and a pool may open one at any time.
    let small = workload.measure().await.max(first);
    small.assert_covers(if role == Role::Worker { &TABLES } else { &TABLES[..2] });
    workload.add_backlog(large).await;
    if analyzed == Analyzed::WhileFull {
        analyze(&mut session).await;
    }
    let mut failures = Vec::new();
    for plans in ["cached plans", "new plans"].into_iter().take(scaled(1, 2)) {
        for statement in grown(&mut workload, &small).await {
            failures.push(format!("{role:?}, analyzed {analyzed:?}, {plans}: {statement}"));
        }
        workload.reconnect().await;
    }
    failures
}

async fn check_all(server: &Server) {
    use Analyzed::{Never, WhileEmptied, WhileFull, WhileNew, WhileSmall};
    let mut failures = Vec::new();
    for role in scaled(vec![Role::Worker], vec![Role::Worker, Role::Relay]) {
        for analyzed in
            scaled(vec![WhileEmptied], vec![Never, WhileNew, WhileEmptied, WhileSmall, WhileFull])
        {
            failures.extend(Box::pin(check(server, role, analyzed)).await);
        }
    }
    assert!(failures.is_empty(), "costs grew with the backlog:\n{}", failures.join("\n"));
}

#[tokio::test]
async fn pages_read_on_postgres_do_not_grow_with_the_backlog() {
    let server = Server::postgres(&[
        ("autovacuum", "off"),
        ("shared_preload_libraries", "pg_stat_statements"),
        ("pg_stat_statements.track", "all"),
    ]);
    check_all(&server).await;
}

#[tokio::test]
async fn rows_read_on_mysql_do_not_grow_with_the_backlog() {
    let server = Server::mysql(&[
        "--innodb-stats-auto-recalc=0",
        "--slow-query-log=1",
        "--long-query-time=0",
        "--log-output=NONE",
        // Rows that the storage engine filters out would not count as examined.
        "--optimizer-switch=index_condition_pushdown=off",
    ]);
    check_all(&server).await;
}

#[tokio::test]
async fn steps_run_on_sqlite_do_not_grow_with_the_backlog() {
    check_all(&Server::Sqlite(tempfile::tempdir().unwrap())).await;
}
