//! Runs a page's blocks in order, in one shell.

use std::fmt::Write as _;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use sendoff_conformance::servers;

use crate::docs::output;
use crate::docs::page::{Action, Block, Page};

/// The time limit for a page.
const PAGE_SECONDS_MAX: &str = "150";

/// Makes any failure end the page, and kills its background jobs on exit.
const PROLOGUE: &str = "set -euo pipefail\ntrap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n";

/// The client takes no URL, so this splits it.
const MYSQL_CLIENT: &str = r#"[[ $MYSQL_URL =~ ://([^:@]*):?([^@]*)@(.*):([0-9]+)/([^?]*) ]]
MYSQL_PWD=${BASH_REMATCH[2]} mariadb --no-defaults --protocol=tcp -u "${BASH_REMATCH[1]}" \
    -h "${BASH_REMATCH[3]}" -P "${BASH_REMATCH[4]}" "${BASH_REMATCH[5]}""#;

/// Runs the page. The error shows the failed block and its output.
pub(crate) fn run(page: &Page) -> Result<(), String> {
    let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
    let session = Session::prepare(page, folder.path())
        .map_err(|error| format!("{}: preparing the session: {error}", page.path))?;
    let status = session.command().status().map_err(|error| format!("running bash: {error}"))?;
    for (number, block) in page.blocks.iter().enumerate().filter(|(_, block)| block.runs()) {
        let printed = fs::read_to_string(session.block_file(number, "out")).ok();
        let later_began =
            (number + 1..page.blocks.len()).any(|later| session.block_file(later, "out").exists());
        let ended_well = status.success() || later_began;
        let as_expected = match (&block.expected, &printed) {
            (Some(expected), Some(printed)) => output::matches(expected, printed),
            (_, printed) => printed.is_some(),
        };
        if !ended_well || !as_expected {
            let code = status.code().unwrap_or(-1);
            let what = if ended_well {
                "did not print what the page says".to_owned()
            } else {
                format!("ended with {code} (124: it took longer than {PAGE_SECONDS_MAX} s)")
            };
            return Err(session.failure(page, number, block, &what));
        }
    }
    if status.success() { Ok(()) } else { Err(format!("{}: ended with {status}", page.path)) }
}

/// A page's directories. The reader's commands run in `work`, and the others are the test's.
struct Session {
    blocks: PathBuf,
    work: PathBuf,
    programs: PathBuf,
    /// The folder of a `python3` that has psycopg.
    python: PathBuf,
    rabbitmq: Option<servers::VirtualHost>,
    redis: Option<servers::Redis>,
    database: String,
    mysql: Option<String>,
    nats: String,
    /// A private server with logical replication.
    wal: Option<servers::Postgres>,
    kafka: String,
}

/// Topic names are global to the shared broker, so each page publishes to a topic of its own.
fn kafka_url() -> std::io::Result<String> {
    let kafka = servers::kafka()?;
    Ok(format!("{}/{}", kafka.url(), kafka.fresh_topic(1, &[])?))
}

impl Session {
    fn prepare(page: &Page, folder: &Path) -> io::Result<Self> {
        let uses =
            |word: &str| page.blocks.iter().any(|block| block.runs() && block.text.contains(word));
        let postgres = uses("DATABASE_URL")
            || page.blocks.iter().any(|block| block.action == Action::Postgres);
        let settings = vec![("wal_level".to_owned(), "logical".to_owned())];
        let logical = servers::PostgresConfig { settings, ..Default::default() };
        let session = Self {
            wal: uses("WAL_DATABASE_URL")
                .then(|| servers::Postgres::start_with(logical))
                .transpose()?,
            blocks: folder.join("blocks"),
            work: folder.join("work"),
            programs: folder.join("programs"),
            python: servers::python("psycopg")?.with_file_name(""),
            rabbitmq: uses("AMQP_URL").then(servers::rabbitmq).transpose()?,
            redis: uses("REDIS_URL").then(servers::Redis::start).transpose()?,
            database: if postgres { servers::fresh_database()? } else { String::new() },
            mysql: uses("MYSQL_URL").then(servers::fresh_mysql_database).transpose()?,
            kafka: if uses("KAFKA_URL") { kafka_url()? } else { String::new() },
            nats: if uses("NATS_URL") { servers::nats()? } else { String::new() },
        };
        for made in [&session.blocks, &session.work, &session.programs] {
            fs::create_dir(made)?;
        }
        symlink(env!("CARGO_BIN_EXE_sendoff"), session.programs.join("sendoff"))?;
        let mut script = PROLOGUE.to_owned();
        for (number, block) in page.blocks.iter().enumerate() {
            session.add(&mut script, number, block)?;
        }
        fs::write(session.blocks.join("session.sh"), script)?;
        Ok(session)
    }

    fn block_file(&self, number: usize, ending: &str) -> PathBuf {
        self.blocks.join(format!("{number}.{ending}"))
    }

    /// Writes a block's text and adds the line that runs it.
    fn add(&self, script: &mut String, number: usize, block: &Block) -> io::Result<()> {
        let text = self.block_file(number, "text");
        fs::write(&text, &block.text)?;
        let text = text.display();
        if let Action::File(name) = &block.action {
            let _ = writeln!(script, "cp '{text}' '{name}'");
        }
        if !block.runs() {
            return Ok(());
        }
        // Redirect with `exec`, so that the block runs in this shell and its exports persist.
        let out = self.block_file(number, "out");
        let _ = writeln!(script, "exec >'{}'", out.display());
        let _ = match &block.action {
            Action::Shell => writeln!(script, ". '{text}'"),
            Action::Python => writeln!(script, "python3 '{text}'"),
            Action::Postgres => {
                writeln!(script, "psql \"$DATABASE_URL\" -X -q -v ON_ERROR_STOP=1 -f '{text}'")
            }
            Action::MySql => writeln!(script, "{MYSQL_CLIENT} <'{text}'"),
            Action::Sqlite => writeln!(script, "sqlite3 -batch -bail shop.db <'{text}'"),
            Action::File(_) | Action::Output | Action::Nothing => Ok(()),
        };
        Ok(())
    }

    fn command(&self) -> Command {
        let path = std::env::var("PATH").unwrap_or_default();
        // `timeout` starts a process group of its own, which a signal to an interrupted test would miss.
        let mut command = Command::new("setpriv");
        command
            .args(["--pdeathsig", "TERM"])
            .args(["timeout", "--kill-after=5", PAGE_SECONDS_MAX, "bash"])
            .arg(self.blocks.join("session.sh"))
            .current_dir(&self.work)
            .stdin(std::process::Stdio::null())
            .env("PATH", format!("{}:{}:{path}", self.programs.display(), self.python.display()))
            .envs(self.rabbitmq.as_ref().map(|host| ("AMQP_URL", host.url())))
            .envs(self.redis.as_ref().map(|redis| ("REDIS_URL", redis.url())))
            .envs(self.mysql.as_ref().map(|url| ("MYSQL_URL", url)))
            .env("CHECKOUT", super::root())
            .env("KAFKA_URL", &self.kafka)
            .env("DATABASE_URL", &self.database)
            .envs(self.wal.as_ref().map(|server| ("WAL_DATABASE_URL", server.url())))
            // As if the reader had installed the Python client.
            .env("PYTHONPATH", super::root().join("clients/python/src"))
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .env("NATS_URL", &self.nats);
        // A reader has only the `SENDOFF_*` variables that the page sets.
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("SENDOFF_")) {
            command.env_remove(name);
        }
        command
    }

    fn failure(&self, page: &Page, number: usize, block: &Block, what: &str) -> String {
        let printed = fs::read_to_string(self.block_file(number, "out")).unwrap_or_default();
        let mut text = format!("{}:{}: this block {what}\n\n{}", page.path, block.line, block.text);
        if let Some(expected) = &block.expected {
            let _ = write!(text, "\n--- what the page says\n{expected}");
        }
        let _ = write!(text, "\n--- what it printed (standard error stands above)\n{printed}");
        text
    }
}
