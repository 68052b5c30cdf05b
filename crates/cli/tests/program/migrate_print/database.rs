//! A database of any kind, and its comparison with one that `migrate` created.

use std::path::PathBuf;
use std::process::Command;

use sendoff_conformance::servers::{fresh_database, fresh_mysql_database, mysql_execute};
use url::Url;

use crate::program::folder::{Folder, Process, RunOutput};

pub(super) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Postgres,
    MySql,
    Sqlite,
}

impl Kind {
    pub(super) const ALL: [Self; 3] = [Self::Postgres, Self::MySql, Self::Sqlite];

    fn scheme(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::MySql => "mysql",
            Self::Sqlite => "sqlite",
        }
    }

    pub(super) fn print(self, more: &[&str]) -> String {
        let store = format!("{}:", self.scheme());
        Folder::new().run(&[&["migrate", "--print", "--store", &store][..], more].concat()).ok().out
    }

    /// The committed files, in order.
    pub(super) fn files(self) -> Vec<String> {
        let path = |version: u32| format!("{ROOT}/schema/{}/{version:04}.sql", self.scheme());
        (1..).map_while(|version| std::fs::read_to_string(path(version)).ok()).collect()
    }
}

/// A database, and a folder whose configuration names it.
pub(super) struct Database {
    pub(super) kind: Kind,
    pub(super) url: String,
    pub(super) folder: Folder,
}

impl Database {
    pub(super) fn new(kind: Kind) -> Self {
        let url = match kind {
            Kind::Postgres => fresh_database().unwrap(),
            Kind::MySql => fresh_mysql_database().unwrap(),
            Kind::Sqlite => "sqlite:shop.db".to_owned(),
        };
        Self::at(kind, url, "")
    }

    pub(super) fn at(kind: Kind, url: String, settings: &str) -> Self {
        let folder = Folder::new();
        folder.write("sendoff.toml", format!("store = '{url}'\nto = 'file:out.jsonl'\n{settings}"));
        Self { kind, url, folder }
    }

    pub(super) fn migrated(kind: Kind) -> Self {
        let database = Self::new(kind);
        database.folder.run(&["migrate"]).ok();
        database
    }

    /// A shell in the folder, with the database's address in `URL` and in `DB_*`.
    pub(super) fn shell(&self, script: &str) -> Command {
        let url = Url::parse(&self.url).unwrap();
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail", "-c", script]).current_dir(self.folder.path(""));
        command.env("URL", &self.url).env("DB_NAME", url.path().trim_start_matches('/'));
        command.env("DB_HOST", url.host_str().unwrap_or_default());
        command.env("DB_PORT", url.port().map(|port| port.to_string()).unwrap_or_default());
        command
            .env("DB_USER", url.username())
            .env("DB_PASSWORD", url.password().unwrap_or_default());
        command
    }

    pub(super) fn run(&self, script: &str) -> RunOutput {
        Process::spawn(self.shell(script)).wait()
    }

    /// Runs SQL with the database's client. Returns its output, or its error.
    pub(super) fn try_sql(&self, sql: &str) -> Result<String, String> {
        let client = match self.kind {
            Kind::Postgres => r#"psql -XqAt -v ON_ERROR_STOP=1 "$URL" <input.sql"#,
            Kind::MySql => return mysql_execute(&self.url, sql).map_err(|error| error.to_string()),
            Kind::Sqlite => "sqlite3 -bail shop.db <input.sql",
        };
        self.folder.write("input.sql", sql);
        let output = self.run(client);
        if output.code == 0 { Ok(output.out) } else { Err(output.err) }
    }

    pub(super) fn sql(&self, sql: &str) -> String {
        self.try_sql(sql).unwrap()
    }

    pub(super) fn schema_only_dump(&self) -> String {
        let script = match self.kind {
            Kind::Postgres => r#"pg_dump --schema-only "$URL""#.to_owned(),
            Kind::MySql => {
                let dump = match std::env::var_os("SENDOFF_TEST_MYSQL_SERVER").map(PathBuf::from) {
                    Some(mysqld) if !self.sql("SELECT VERSION()").contains("MariaDB") => {
                        let program = mysqld.with_file_name("mysqldump");
                        format!("{} --no-defaults --set-gtid-purged=OFF", program.display())
                    }
                    _ => "mariadb-dump --no-defaults".to_owned(),
                };
                format!(
                    "MYSQL_PWD=$DB_PASSWORD {dump} -h$DB_HOST -P$DB_PORT -u$DB_USER -d $DB_NAME"
                )
            }
            Kind::Sqlite => "sqlite3 shop.db '.schema --nosys'".to_owned(),
        };
        self.run(&script).ok().out
    }

    /// Sendoff's objects, privileges and rows, without comments, the times of migrations and the random id.
    pub(super) fn snapshot(&self) -> Vec<String> {
        let (objects, versions) = match self.kind {
            Kind::Postgres => {
                let dump = r#"pg_dump -N public --exclude-table-data='*.(schema_version|outbox_identity)' "$URL""#;
                let table = "SELECT oid::regclass FROM pg_class WHERE relname = 'schema_version'";
                (self.run(dump).ok().out, self.sql(table))
            }
            Kind::MySql => (self.mysql_objects(), "sendoff_schema_version".to_owned()),
            Kind::Sqlite => {
                let dump = self.sql(
                    ".dump sendoff%\nSELECT * FROM sqlite_sequence WHERE name LIKE 'sendoff%';",
                );
                (dump, "sendoff_schema_version".to_owned())
            }
        };
        let versions = self.sql(&format!(
            "SELECT version, checksum FROM {versions} ORDER BY version;
             SELECT usable_from FROM {versions} ORDER BY version DESC LIMIT 1;"
        ));
        let noise = [
            "--",
            "\\restrict",
            "\\unrestrict",
            "INSERT INTO sendoff_schema_version",
            "INSERT INTO sendoff_outbox_identity",
        ];
        let lines = objects.lines().chain(versions.lines()).map(str::trim);
        let lines = lines
            .filter(|line| !line.is_empty() && !noise.iter().any(|start| line.starts_with(start)));
        lines.map(str::to_owned).collect()
    }

    fn mysql_objects(&self) -> String {
        let mut sql = "SELECT trigger_name, action_timing, event_manipulation, action_statement
            FROM information_schema.triggers WHERE trigger_schema = DATABASE() ORDER BY 1;"
            .to_owned();
        for table in self.sql("SHOW TABLES LIKE 'sendoff%'").lines() {
            sql.push_str(&format!("SHOW CREATE TABLE {table};"));
            if !["sendoff_schema_version", "sendoff_outbox_identity"].contains(&table) {
                sql.push_str(&format!("SELECT * FROM {table};"));
            }
        }
        self.sql(&sql)
    }

    /// Checks that messages are sent once and relayed, and that `migrate` has nothing to do.
    pub(super) fn assert_works(&self) {
        let send = ["send", "--topic", "t", "--id", "one", "--json", "body"];
        self.folder.run(&send).ok();
        assert_eq!(self.folder.run(&send).error()["kind"], "duplicate");
        assert_eq!(self.folder.arrived("t").len(), 1);
        let again = self.folder.run(&["migrate"]).ok();
        assert!(again.out.contains("already"), "{again:?}");
    }

    /// The findings of `doctor` that are not ok, from the checks whose names have this prefix.
    pub(super) fn warnings(&self, prefix: &str) -> String {
        let report = self.folder.run(&["doctor", "--json"]).json();
        let findings = report["findings"].as_array().unwrap().iter();
        findings
            .filter(|it| it["grade"] != "ok" && it["check"].as_str().unwrap().starts_with(prefix))
            .map(ToString::to_string)
            .collect()
    }

    /// Also compares `doctor`'s grades, some of which depend on the server's settings.
    pub(super) fn assert_works_like(&self, expected: &Self) {
        let grades = |database: &Self| -> Vec<String> {
            let report = database.folder.run(&["doctor", "--json"]).json();
            let findings = report["findings"].as_array().unwrap().iter();
            let checks = ["schema", "privileges", "journal-mode", "send"];
            findings
                .filter(|found| {
                    checks.iter().any(|check| found["check"].as_str().unwrap().contains(check))
                })
                .map(|found| format!("{} {}", found["check"], found["grade"]))
                .collect()
        };
        self.assert_works();
        let found = grades(self);
        assert!(found.contains(&r#""schema" "ok""#.to_owned()), "{found:?}");
        assert_eq!(found, grades(expected));
    }
}
