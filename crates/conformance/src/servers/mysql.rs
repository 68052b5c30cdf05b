//! A private MariaDB or MySQL server.

use std::fs;
use std::io::{self, Read};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use super::authority::Authority;
use super::folder::Folder;
use super::mysql_client::mysql_execute;
use super::port::free_port;
use super::process::{Process, run};
use super::program::Account;
use super::template::create_data;

/// Small buffers, since many of these servers run side by side.
const DEFAULTS: [&str; 3] =
    ["--innodb-buffer-pool-size=64M", "--innodb-log-buffer-size=4M", "--max-connections=1000"];

/// A private server on a loopback port, with the user `root` and no password. Dropping it stops it
/// and removes its data.
///
/// It is Debian's MariaDB unless `SENDOFF_TEST_MYSQL_SERVER` is the path of a `mysqld`.
#[derive(Debug)]
pub struct MySql {
    // Before the folder, so that the server ends before its data is removed.
    process: Option<Process>,
    program: PathBuf,
    is_mariadb: bool,
    options: Vec<String>,
    port: u16,
    folder: Folder,
}

impl MySql {
    /// Starts a server.
    ///
    /// # Errors
    /// The server is not installed or does not start.
    pub fn start() -> io::Result<Self> {
        Self::start_with(&[])
    }

    /// Starts a server with more options, such as `--max-allowed-packet=1M`.
    ///
    /// # Errors
    /// Those of [`MySql::start`].
    pub fn start_with(options: &[&str]) -> io::Result<Self> {
        Self::start_at(server_program()?, free_port()?, options)
    }

    pub(super) fn start_at(program: PathBuf, port: u16, options: &[&str]) -> io::Result<Self> {
        let mut server = Self::initialize(program, port, options)?;
        server.restart()?;
        Ok(server)
    }

    /// Starts a server that offers TLS with a certificate from `authority` for `names`.
    /// [`MySql::execute`] does not work with `--require-secure-transport` on MariaDB.
    ///
    /// # Errors
    /// Those of [`MySql::start`].
    pub fn start_with_tls(
        authority: &Authority,
        names: &[&str],
        options: &[&str],
    ) -> io::Result<Self> {
        let mut server = Self::initialize(server_program()?, free_port()?, options)?;
        let certified = authority.certify(names)?;
        let files =
            [("ca", authority.pem()), ("cert", &certified.certificate), ("key", &certified.key)];
        for (name, pem) in files {
            let path = server.folder.path().join(format!("{name}.pem"));
            fs::write(&path, pem)?;
            server.options.push(format!("--ssl-{name}={}", path.display()));
        }
        server.restart()?;
        Ok(server)
    }

    fn initialize(program: PathBuf, port: u16, options: &[&str]) -> io::Result<Self> {
        let mut version = Command::new(&program);
        version.arg("--version");
        let is_mariadb = run(version, "reading the MySQL server's version")?.contains("MariaDB");
        let own: &[&str] = if is_mariadb {
            &["--innodb-log-file-size=16M"]
        } else {
            &["--innodb-redo-log-capacity=32M", "--mysqlx=OFF"]
        };
        let options = [&DEFAULTS, own, options].concat().into_iter().map(str::to_owned).collect();
        let folder = Folder::new(&Account::Own)?;
        let server = Self { process: None, program, is_mariadb, options, port, folder };

        let mut command;
        if is_mariadb {
            command = server.command(Path::new("mariadb-install-db"));
            command.args(["--auth-root-authentication-method=normal", "--skip-test-db"]);
            command.arg("--skip-name-resolve");
        } else {
            command = server.command(&server.program);
            command.arg("--initialize-insecure");
        }
        command.args(DEFAULTS).args(own);
        let initialize = || run(command, "initializing a private MySQL").map(drop);
        // MySQL's data includes the server's UUID, which must be unique.
        if is_mariadb {
            create_data(&server.program, &server.folder.path().join("data"), initialize)?;
        } else {
            initialize()?;
        }
        Ok(server)
    }

    fn command(&self, program: &Path) -> Command {
        let folder = self.folder.path().display();
        let mut command = Command::new(program);
        command.arg("--no-defaults").arg(format!("--datadir={folder}/data"));
        // Servers that share a temporary folder delete each other's temporary tables.
        command.arg(format!("--tmpdir={folder}"));
        command.args(rustix::process::geteuid().is_root().then_some("--user=root"));
        command
    }

    /// The URL of the system database `mysql`, as `root`.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_of("mysql")
    }

    fn url_of(&self, database: &str) -> String {
        format!("mysql://root@127.0.0.1:{}/{database}", self.port)
    }

    /// The loopback port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Whether this is MariaDB rather than MySQL.
    #[must_use]
    pub fn is_mariadb(&self) -> bool {
        self.is_mariadb
    }

    /// The CA certificate of a server from [`MySql::start_with_tls`].
    #[must_use]
    pub fn ca_file(&self) -> PathBuf {
        self.folder.path().join("ca.pem")
    }

    /// Creates a database and returns its URL.
    ///
    /// # Errors
    /// Those of `CREATE DATABASE`.
    pub fn create_database(&self, name: &str) -> io::Result<String> {
        self.execute("mysql", &format!("CREATE DATABASE `{}`", name.replace('`', "``")))?;
        Ok(self.url_of(name))
    }

    /// Runs SQL in a database; see [`mysql_execute`].
    ///
    /// # Errors
    /// A statement fails.
    pub fn execute(&self, database: &str, sql: &str) -> io::Result<String> {
        mysql_execute(&self.url_of(database), sql)
    }

    /// Kills it with SIGKILL, if it is running.
    ///
    /// # Errors
    /// The signal cannot be sent.
    pub fn kill(&mut self) -> io::Result<()> {
        self.process.take().map_or(Ok(()), |process| process.end(Signal::KILL))
    }

    /// Kills it, starts it on the same port and data, and waits until it has recovered.
    ///
    /// # Errors
    /// It does not start.
    pub fn restart(&mut self) -> io::Result<()> {
        self.kill()?;
        let folder = self.folder.path();
        let mut command = self.command(&self.program);
        command.arg("--bind-address=127.0.0.1").arg(format!("--port={}", self.port));
        command.arg(format!("--socket={}/socket", folder.display())).args(&self.options);
        let (pid_file, log) = (self.folder.pid_file("mysql"), folder.join("mysql.log"));
        self.process = Some(Process::start(command, pid_file, &log, |_| greet(self.port).is_ok())?);
        Ok(())
    }
}

impl Drop for MySql {
    fn drop(&mut self) {
        // A clean shutdown takes seconds, and the data is about to be removed.
        drop(self.kill());
    }
}

fn server_program() -> io::Result<PathBuf> {
    let chosen = std::env::var_os("SENDOFF_TEST_MYSQL_SERVER").filter(|path| !path.is_empty());
    let program = chosen.map_or_else(|| PathBuf::from("/usr/sbin/mariadbd"), PathBuf::from);
    if program.is_file() {
        return Ok(program);
    }
    let advice = "on Debian install the package `mariadb-server-core`";
    Err(io::Error::new(io::ErrorKind::NotFound, format!("no {}; {advice}", program.display())))
}

/// The server listens during recovery, but sends its handshake only afterwards.
fn greet(port: u16) -> io::Result<()> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    stream.read_exact(&mut [0; 4])
}
