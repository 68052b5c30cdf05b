//! A private PostgreSQL cluster.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::folder::Folder;
use super::port::free_port;
use super::process::{Process, TIMEOUT, pause_pid, run, signal_pid};
use super::program::{Account, postgres_folder};
use super::template::create_data;

/// A private PostgreSQL cluster on a loopback port, with the superuser `postgres` and no password.
/// Dropping it stops it and removes its data.
#[derive(Debug)]
pub struct Postgres {
    // Before the folder, so that the server exits before its data is removed.
    process: Option<Process>,
    programs: PathBuf,
    account: Account,
    config: PostgresConfig,
    port: u16,
    folder: Folder,
}

/// How to run a private PostgreSQL.
#[derive(Debug, Clone)]
pub struct PostgresConfig {
    /// Whether commits are durable. On by default, as in production.
    pub fsync: bool,
    /// Additional settings, as in `postgresql.conf`.
    pub settings: Vec<(String, String)>,
    /// Names and contents of files for the data directory, such as certificates and `pg_hba.conf`.
    /// Only the server can read them.
    pub files: Vec<(String, String)>,
}

impl Default for PostgresConfig {
    fn default() -> Self {
        Self { fsync: true, settings: Vec::new(), files: Vec::new() }
    }
}

impl Postgres {
    /// Starts a new cluster with the default [`PostgresConfig`].
    ///
    /// # Errors
    /// If PostgreSQL 15 or later is not installed or does not start. The error names the Debian
    /// package or quotes the end of the log.
    pub fn start() -> io::Result<Self> {
        Self::start_with(PostgresConfig::default())
    }

    /// Starts a new cluster.
    ///
    /// # Errors
    /// Those of [`Postgres::start`].
    pub fn start_with(config: PostgresConfig) -> io::Result<Self> {
        let programs = postgres_folder()?;
        let account = Account::for_postgres()?;
        let folder = Folder::new(&account)?;
        let initialize = || initdb(&programs, account, folder.path());
        create_data(&programs, &folder.path().join("data"), initialize)?;
        for (name, text) in &config.files {
            let path = folder.path().join("data").join(name);
            fs::write(&path, text)?;
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
            account.own(&path)?;
        }
        Self { process: None, programs, account, config, port: 0, folder }.on_free_port()
    }

    /// Starts a streaming standby that reaches this server on `port`.
    pub(super) fn replicate(&self, port: u16) -> io::Result<Self> {
        let (programs, account, config) =
            (self.programs.clone(), self.account, self.config.clone());
        let folder = Folder::new(&account)?;
        let mut backup = account.command(&programs.join("pg_basebackup"));
        backup
            .args(["--pgdata=data", "--write-recovery-conf", "--checkpoint=fast", "--no-sync"])
            .arg(format!("--dbname=postgres://postgres@127.0.0.1:{port}"))
            .current_dir(folder.path());
        run(backup, "cloning a private PostgreSQL")?;
        Self { process: None, programs, account, config, port: 0, folder }.on_free_port()
    }

    fn on_free_port(mut self) -> io::Result<Self> {
        let mut tries = 0;
        while self.process.is_none() {
            self.port = free_port()?;
            match self.launch() {
                Ok(process) => self.process = Some(process),
                // Another process may have taken the port.
                Err(_) if tries < 3 => tries += 1,
                Err(error) => return Err(error),
            }
        }
        Ok(self)
    }

    /// The path of the `psql` that belongs to the servers.
    ///
    /// # Errors
    /// PostgreSQL is not installed.
    pub fn psql() -> io::Result<PathBuf> {
        super::program::psql()
    }

    /// The URL of the database `postgres`, as superuser.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_of("postgres")
    }

    /// The loopback port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The data directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Creates a database and returns its URL.
    ///
    /// # Errors
    /// Those of `CREATE DATABASE`.
    pub fn create_database(&self, name: &str) -> io::Result<String> {
        self.execute("postgres", &create_database_sql(name))?;
        Ok(self.url_of(name))
    }

    /// Runs SQL in a database with `psql`, and returns the output (unaligned, tuples only).
    ///
    /// # Errors
    /// If a statement fails. Later statements are not run.
    pub fn execute(&self, database: &str, sql: &str) -> io::Result<String> {
        psql(&self.url_of(database), sql)
    }

    /// Simulates a crash with an immediate shutdown. No checkpoint is written, so the next start
    /// recovers from the WAL.
    ///
    /// # Errors
    /// If the signal cannot be sent. A server that is already down is not an error.
    pub fn kill(&mut self) -> io::Result<()> {
        self.end(Signal::QUIT)
    }

    /// Kills the postmaster with SIGKILL. Its backends notice and exit on their own.
    ///
    /// # Errors
    /// If the signal cannot be sent. A server that is already down is not an error.
    pub fn kill_hard(&mut self) -> io::Result<()> {
        self.end(Signal::KILL)
    }

    /// Stops it cleanly, with a fast shutdown.
    ///
    /// # Errors
    /// If the signal cannot be sent. A server that is already down is not an error.
    pub fn stop(&mut self) -> io::Result<()> {
        self.end(Signal::INT)
    }

    /// Crashes it if it is running, starts it with the same port and data, and waits until it
    /// accepts connections.
    ///
    /// # Errors
    /// If it does not start. The error quotes the end of the log.
    pub fn restart(&mut self) -> io::Result<()> {
        self.kill()?;
        let begun = Instant::now();
        loop {
            match self.launch() {
                Ok(process) => {
                    self.process = Some(process);
                    return Ok(());
                }
                // Backends of a postmaster that was killed hold its shared memory for a moment.
                Err(error) if begun.elapsed() > TIMEOUT => return Err(error),
                Err(_) => thread::sleep(Duration::from_millis(50)),
            }
        }
    }

    /// Freezes every server process with SIGSTOP: connections stay open and get no replies.
    ///
    /// # Errors
    /// If the server is down or a signal cannot be sent.
    pub fn pause(&self) -> io::Result<()> {
        let process = self.running()?;
        // The postmaster first, so that it starts no backend meanwhile.
        pause_pid(process.pid())?;
        for backend in children(process.pid())? {
            pause_pid(backend)?;
        }
        Ok(())
    }

    /// Resumes a paused server.
    ///
    /// # Errors
    /// If the server is down or a signal cannot be sent.
    pub fn resume(&self) -> io::Result<()> {
        let process = self.running()?;
        for backend in children(process.pid())? {
            signal_pid(backend, Signal::CONT)?;
        }
        process.signal(Signal::CONT)
    }

    /// Kills one backend with SIGKILL. The server then terminates the others and recovers.
    ///
    /// # Errors
    /// If the server is down, `pid` is not one of its backends, or the signal cannot be sent.
    pub fn kill_backend(&self, pid: u32) -> io::Result<()> {
        if !children(self.running()?.pid())?.contains(&pid) {
            return Err(io::Error::other(format!("{pid} is no backend of the private PostgreSQL")));
        }
        signal_pid(pid, Signal::KILL)
    }

    fn running(&self) -> io::Result<&Process> {
        self.process.as_ref().ok_or_else(|| io::Error::other("the private PostgreSQL is down"))
    }

    fn end(&mut self, signal: Signal) -> io::Result<()> {
        match self.process.take() {
            Some(process) => process.end(signal),
            None => Ok(()),
        }
    }

    fn url_of(&self, database: &str) -> String {
        format!("postgres://postgres@127.0.0.1:{}/{database}", self.port)
    }

    fn launch(&self) -> io::Result<Process> {
        let data = self.data();
        let mut command = self.account.command(&self.programs.join("postgres"));
        command.arg("-D").arg(&data);
        let port = self.port.to_string();
        let fsync = if self.config.fsync { "on" } else { "off" };
        let own = [
            ("listen_addresses", "127.0.0.1"),
            ("port", &port),
            ("unix_socket_directories", ""),
            ("fsync", fsync),
            ("max_connections", "300"),
        ];
        let further = self.config.settings.iter();
        for (name, value) in
            own.into_iter().chain(further.map(|(name, value)| (name.as_str(), value.as_str())))
        {
            command.arg("-c").arg(format!("{name}={value}"));
        }
        // The account owns this folder, but may have no access to our working directory.
        command.current_dir(self.folder.path());
        let status = data.join("postmaster.pid");
        Process::start(
            command,
            self.folder.pid_file("postgres"),
            &self.folder.path().join("postgres.log"),
            |pid| accepts(&status, pid),
        )
    }
}

/// Whether the postmaster says in its pid file that it accepts connections: pid on line 1, state on
/// line 8, as `pg_ctl` reads it.
fn accepts(status: &Path, pid: u32) -> bool {
    let text = fs::read_to_string(status).unwrap_or_default();
    let mut lines = text.lines().map(str::trim);
    lines.next() == Some(pid.to_string().as_str()) && lines.nth(6) == Some("ready")
}

/// Returns the pids of a process's children.
fn children(pid: u32) -> io::Result<Vec<u32>> {
    let list = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))?;
    Ok(list.split_whitespace().filter_map(|child| child.parse().ok()).collect())
}

fn initdb(programs: &Path, account: Account, folder: &Path) -> io::Result<()> {
    let mut initdb = account.command(&programs.join("initdb"));
    initdb
        .args(["--auth=trust", "--username=postgres", "--encoding=UTF8"])
        .args(["--no-locale", "--no-sync", "--no-instructions", "--pgdata=data"])
        .current_dir(folder);
    run(initdb, "making a private PostgreSQL cluster").map(drop)
}

/// `CREATE DATABASE` with the name quoted.
pub(super) fn create_database_sql(name: &str) -> String {
    format!("CREATE DATABASE \"{}\"", name.replace('"', "\"\""))
}

/// Runs SQL with `psql`.
pub(super) fn psql(url: &str, sql: &str) -> io::Result<String> {
    let mut command = Command::new(super::program::psql()?);
    command.args(["--no-psqlrc", "--quiet", "--tuples-only", "--no-align"]).args([
        "--set",
        "ON_ERROR_STOP=1",
        "--dbname",
        url,
        "--command",
        sql,
    ]);
    run(command, "running SQL on a private PostgreSQL")
}
