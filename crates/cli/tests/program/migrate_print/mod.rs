//! `migrate --print` and the `schema` folder, applied with each database's own client.

mod data_only;
mod database;
mod identity;
mod mysql;
mod postgres;
mod privileges;
mod tools;

use std::process::Command;

use database::{Database, Kind, ROOT};
use sendoff_conformance::servers::{MYSQL_URL, POSTGRES_URL};

use crate::program::folder::{Folder, Process};

#[test]
fn the_schema_folder_is_current() {
    let folder = Folder::new();
    let script =
        r#""$0"/scripts/write-schema "$1" new && diff -ru -x README.md -x queries "$0"/schema new"#;
    let mut command = Command::new("bash");
    command.args(["-c", script, ROOT, env!("CARGO_BIN_EXE_sendoff")]).current_dir(folder.path(""));
    let output = Process::spawn(command).wait();
    let (diff, errors) = (&output.out, &output.err);
    assert_eq!(output.code, 0, "{diff}{errors}\nrun `scripts/write-schema target/debug/sendoff`");
    for kind in Kind::ALL {
        let files = kind.files();
        for from in 0..files.len() {
            assert_eq!(kind.print(&["--from", &from.to_string()]), files[from..].concat());
        }
        assert!(!files.concat().contains("${"), "Flyway and Liquibase would see a placeholder");
    }
}

#[test]
fn the_current_schema_files_match_migrated_databases() {
    let folder = Folder::new();
    let script = r#""$0"/scripts/write-current-schema "$1" new && diff -ru "$0"/crates/stores/current-schema new"#;
    let mut command = Command::new("bash");
    command.args(["-c", script, ROOT, env!("CARGO_BIN_EXE_sendoff")]).current_dir(folder.path(""));
    command.env(POSTGRES_URL, Database::new(Kind::Postgres).url);
    command.env(MYSQL_URL, Database::new(Kind::MySql).url);

    let output = Process::spawn(command).wait();
    assert_eq!(
        output.code, 0,
        "{}{}\nregenerate the files as CONTRIBUTING.md says",
        output.out, output.err
    );
}

#[test]
fn printing_opens_nothing_and_bad_requests_are_refused() {
    let folder = Folder::new();
    let print = |arguments: &str| {
        folder
            .run(&["migrate", "--json"].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>())
    };
    let files = Kind::Sqlite.files();
    let all = print("--print --store sqlite:shop.db").ok().json();
    assert_eq!(
        all,
        serde_json::json!({ "from": 0, "version": files.len(), "sql": files.concat() })
    );
    assert!(!folder.path("shop.db").exists());
    assert_eq!(
        print(&format!("--print --store sqlite: --from {}", files.len())).ok().json()["sql"],
        ""
    );
    for (arguments, complaint) in [
        ("--print", "no store is configured"),
        #[cfg(feature = "dynamodb")]
        ("--print --store dynamodb:", "no SQL schema"),
        ("--print --store postgres: --from 99", "there is no version 99"),
        ("--print --store postgres: --schema pg_x", "reserved"),
        ("--print --store mysql: --schema shop", "--schema does not apply"),
        ("--print --store postgres: --layout babelqueue", "external tables"),
        ("--from 1 --store sqlite:shop.db", "--print"),
    ] {
        let output = print(arguments);
        assert_eq!((output.code, output.out.as_str()), (2, ""), "{arguments}: {output:?}");
        assert!(output.err.contains(complaint), "{arguments}: {output:?}");
    }
}

/// Installs, upgrades and reloads the schema with the database's command-line client.
fn works_with_the_client(kind: Kind) {
    let expected = Database::migrated(kind);
    let (expected_snapshot, printed) = (expected.snapshot(), kind.print(&[]));

    let new = Database::new(kind);
    new.sql(&printed);
    assert_eq!(new.snapshot(), expected_snapshot);
    new.assert_works_like(&expected);

    let upgraded = Database::new(kind);
    upgraded.sql(&kind.files()[..2].concat());
    assert_eq!(upgraded.folder.run(&["status"]).code, 5);
    upgraded.sql(&kind.print(&["--from", "2"]));
    assert_eq!(upgraded.snapshot(), expected_snapshot);

    // A schema-only dump lacks the version rows, lanes and settings. Either remedy restores them.
    let dump = upgraded.schema_only_dump();
    let rerun = |sql: &str| {
        let is_new = |line: &&str| kind != Kind::Sqlite || !line.starts_with("ALTER TABLE");
        sql.lines().filter(is_new).collect::<Vec<_>>().join("\n")
    };
    for has_program in [true, false] {
        let loaded = Database::new(kind);
        loaded.sql(&dump);
        let refused = loaded.folder.run(&["relay", "--once"]);
        assert_eq!(refused.code, 5, "{refused:?}");
        assert!(refused.err.contains("schema-only dump; run `sendoff migrate`"), "{refused:?}");
        if has_program {
            loaded.folder.run(&["migrate"]).ok();
        } else {
            loaded.sql(&rerun(&printed));
        }
        loaded.assert_works();
    }

    // PostgreSQL refuses the next version instead.
    if kind != Kind::Postgres {
        let loaded = Database::new(kind);
        loaded.sql(&dump);
        loaded.sql(&rerun(kind.files().last().unwrap()));
        assert_eq!(loaded.folder.run(&["relay", "--once"]).code, 5);
        loaded.folder.run(&["migrate"]).ok();
        loaded.assert_works();
    }
}

#[test]
fn psql_applies_it() {
    works_with_the_client(Kind::Postgres);
}

#[test]
fn mysql_applies_it() {
    works_with_the_client(Kind::MySql);
}

#[test]
fn sqlite3_applies_it() {
    works_with_the_client(Kind::Sqlite);
}

#[test]
fn each_sqlite_piece_is_one_statement_that_runs_in_a_transaction() {
    let database = Database::new(Kind::Sqlite);
    let mut connection = database.folder.database();
    let transaction = connection.transaction().unwrap();
    for statement in Kind::Sqlite.print(&[]).split_terminator("-- end of statement\n") {
        transaction.execute(statement, []).unwrap_or_else(|error| panic!("{error}: {statement}"));
    }
    transaction.commit().unwrap();
    drop(connection);
    database.assert_works();
}
