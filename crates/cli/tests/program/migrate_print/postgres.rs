//! Printed migrations on PostgreSQL: other schemas, wrong versions and open transactions.

use std::io::Write;

use sendoff_conformance::servers::{Postgres, PostgresConfig, fresh_database};

use super::database::{Database, Kind};
use crate::program::folder::{Process, until};

#[test]
fn another_schema_is_created_in_the_callers_transaction() {
    let name = r#"Shop "2"; sendoff"#;
    let settings = format!("[postgres]\nschema = '{name}'\n");
    let [expected, database] =
        [(); 2].map(|()| Database::at(Kind::Postgres, fresh_database().unwrap(), &settings));
    expected.folder.run(&["migrate"]).ok();
    let printed = Kind::Postgres.print(&["--schema", name]);
    let script = format!(
        "SET standard_conforming_strings = off; BEGIN; SET LOCAL lock_timeout = '7s';
         {printed}SHOW lock_timeout; SHOW standard_conforming_strings; COMMIT;"
    );
    assert_eq!(database.sql(&script), "7s\noff\n");
    assert_eq!(database.snapshot(), expected.snapshot());
    database.assert_works_like(&expected);
}

#[test]
fn applied_versions_are_skipped_and_gaps_are_refused() {
    let (database, files) = (Database::new(Kind::Postgres), Kind::Postgres.files());
    database.sql(&files[0]);
    let error = database.try_sql(&files[2]).unwrap_err();
    assert!(error.contains("version 3 of the Sendoff schema to version 1"), "{error}");

    // Later versions replace functions of these two, which must not come back.
    database.folder.run(&["migrate"]).ok();
    let before = database.snapshot();
    database.sql(&files[..2].concat());
    assert_eq!(database.snapshot(), before);
}

#[test]
fn an_upgrade_lets_senders_pass_while_it_waits_for_a_transaction() {
    let (database, files) = (Database::new(Kind::Postgres), Kind::Postgres.files());
    database.sql(&files[..2].concat());
    let psql =
        || Process::spawn_with_input(database.shell(r#"psql -XqAt -v ON_ERROR_STOP=1 "$URL""#));
    let (sender, mut open) = psql();
    writeln!(open, "BEGIN; SELECT sendoff.send('t', id => 'slow');").unwrap();
    until("the sender's transaction is open", || sender.out().contains("slow"));

    database.folder.write("upgrade.sql", files[2..].concat());
    let upgrade =
        Process::spawn(database.shell(r#"psql -Xq -v ON_ERROR_STOP=1 "$URL" <upgrade.sql"#));
    let waiting = "SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND wait_event IN ('relation', 'PgSleep');";
    until("the upgrade waits", || database.sql(waiting) == "1\n");
    database.sql("SELECT sendoff.send('t', id => 'quick');");

    writeln!(open, "COMMIT;").unwrap();
    drop(open);
    sender.wait().ok();
    upgrade.wait().ok();
    assert_eq!(database.folder.arrived("t").len(), 2);
}

#[test]
fn replication_continues_if_the_subscriber_is_upgraded_first() {
    let settings = vec![("wal_level".to_owned(), "logical".to_owned())];
    let server = Postgres::start_with(PostgresConfig { settings, ..Default::default() }).unwrap();
    let (from, to) =
        (Database::at(Kind::Postgres, server.url(), ""), Database::new(Kind::Postgres));
    for database in [&from, &to] {
        database.sql(&(Kind::Postgres.files()[..12].concat() + "CREATE TABLE orders (n int)"));
    }
    from.sql("CREATE PUBLICATION p FOR ALL TABLES");
    to.sql(&format!(
        "CREATE SUBSCRIPTION s CONNECTION '{}' PUBLICATION p WITH (copy_data = false)",
        from.url
    ));
    for database in [&to, &from] {
        database.folder.run(&["migrate"]).ok();
    }
    from.sql("INSERT INTO orders VALUES (1)");
    until("the order is replicated", || to.sql("TABLE orders") == "1\n");
    to.sql("DROP SUBSCRIPTION s");
}
