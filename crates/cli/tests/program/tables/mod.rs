//! Taking over an existing table with `sendoff import table` and `sendoff relay --dry-run`.

mod dry_run;
mod hidden;
mod import;
mod refusals;
mod shapes;

use std::process::Command;

use rusqlite::types::Value;
use sendoff_conformance::servers::{Postgres, fresh_database, fresh_mysql_database, mysql_execute};

use crate::program::folder::{Folder, RunOutput};

const KINDS: [&str; 3] = ["sqlite", "postgres", "mysql"];

/// A new database, and a folder to run the program in.
struct Database {
    folder: Folder,
    url: String,
}

impl Database {
    fn new(kind: &str, sql: &str) -> Self {
        let url = match kind {
            "postgres" => fresh_database().unwrap(),
            "mysql" => fresh_mysql_database().unwrap(),
            _ => "sqlite:shop.db".to_owned(),
        };
        let database = Self { folder: Folder::new(), url };
        database.execute(sql);
        database
    }

    fn execute(&self, sql: &str) {
        match self.url.starts_with("sqlite") {
            true => self.folder.database().execute_batch(sql).unwrap(),
            false => drop(self.query(sql)),
        }
    }

    /// Returns the values of a query's only column, separated by spaces.
    fn query(&self, sql: &str) -> String {
        let lines = if self.url.starts_with("mysql") {
            mysql_execute(&self.url, sql).unwrap()
        } else if self.url.starts_with("postgres") {
            let mut psql = Command::new(Postgres::psql().unwrap());
            let output = psql.args([&self.url, "-XqAtc", sql]).output().unwrap();
            assert!(output.status.success(), "{sql}: {output:?}");
            String::from_utf8(output.stdout).unwrap()
        } else {
            let database = self.folder.database();
            let mut statement = database.prepare(sql).unwrap();
            let rows = statement.query_map([], |row| row.get(0)).unwrap();
            let line = |value| match value {
                Value::Integer(number) => format!("{number}\n"),
                Value::Text(text) => text + "\n",
                other => format!("{other:?}\n"),
            };
            rows.map(Result::unwrap).map(line).collect()
        };
        lines.lines().collect::<Vec<_>>().join(" ")
    }

    fn import(&self, table: &str, more: &[&str]) -> RunOutput {
        let arguments = ["import", "table", table, "--store", &self.url, "--to", "file:out.jsonl"];
        self.folder.run(&[&arguments, more].concat())
    }

    /// Runs a command on this database, whose URL the imported file may leave out.
    fn run(&self, arguments: &[&str]) -> RunOutput {
        self.folder.run_with(arguments, &[("SENDOFF_STORE", &self.url)])
    }
}
