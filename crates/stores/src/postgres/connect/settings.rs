//! Validated connection settings: which servers to try, and how to log in.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::{Once, OnceLock};
use std::time::Duration;

use sendoff_core::Result;
use tokio_postgres::Config;
use tokio_postgres::config::ChannelBinding;

use super::parameters::{Environment, Parameters};
use super::socket::SocketSettings;
use super::stream::AuthMethods;
use super::tls::Tls;
use super::{files, syntax};
use crate::password::PasswordCommand;
use crate::postgres::options::PostgresOptions;
use crate::rotation::{Credentials, Rotation};

/// Everything needed to connect.
pub(crate) struct Settings {
    /// The URL to display, without a password.
    pub(crate) address: String,
    /// Whether Prisma's `pgbouncer=true` is set.
    pub(crate) pgbouncer: bool,
    /// The limit for each address.
    pub(crate) timeout: Duration,
    /// Replaces any other password.
    pub(crate) password_command: OnceLock<PasswordCommand>,
    pub(crate) rotation: Rotation,
    pub(super) hosts: Vec<Host>,
    pub(super) shuffle: bool,
    pub(super) socket: SocketSettings,
    pub(super) tls: Tls,
    pub(super) auth: AuthMethods,
    wanted: Wanted,
    login: Config,
    passfile: Option<PathBuf>,
}

/// One entry of the host list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Host {
    /// A host name, an IP address or the folder of a Unix socket.
    pub(super) name: String,
    /// `hostaddr`, which replaces the DNS lookup.
    pub(super) ip: Option<IpAddr>,
    pub(super) port: u16,
}

/// `target_session_attrs`.
#[derive(Clone, Copy)]
enum Wanted {
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
    PreferStandby,
}

/// How well an acceptable server matches `target_session_attrs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fit {
    Best,
    /// Used only if no other address is better.
    Fallback,
}

impl Settings {
    pub(crate) fn read(text: &str, options: &PostgresOptions) -> Result<Self> {
        // Not `var`: a value that is not UTF-8 must be rejected, not ignored.
        let environment = |name: &str| {
            let value = std::env::var_os(name).filter(|value| !value.is_empty())?;
            Some(value.to_string_lossy().into_owned())
        };
        Self::read_in(text, options, &environment)
    }

    fn read_in(
        text: &str,
        options: &PostgresOptions,
        environment: Environment<'_>,
    ) -> Result<Self> {
        let given = syntax::parse(text)?.with_defaults(environment)?;
        // Any other value demands something that the driver cannot do.
        given.choice("gssencmode", &[("disable", ()), ("prefer", ())])?;
        given.choice("min_protocol_version", &[("3.0", ())])?;
        given.choice("replication", &["false", "off", "no", "0"].map(|word| (word, ())))?;
        let (hosts, login) = (hosts(&given)?, login(&given, options)?);
        if given.text("requirepeer").is_some() && hosts.iter().any(Host::is_unix) {
            return Err(given.invalid("requirepeer", "is not supported"));
        }
        let names: Vec<_> = hosts.iter().map(Host::to_string).collect();
        let (user, database) = user_and_database(&login);
        let timeout = given.number("connect_timeout")?.filter(|seconds| *seconds > 0);
        let shuffle =
            given.choice("load_balance_hosts", &[("disable", false), ("random", true)])?;
        let passfile = given.in_home(if cfg!(windows) { "pgpass.conf" } else { ".pgpass" });
        Ok(Self {
            address: format!("postgres://{user}@{}/{database}", names.join(",")),
            pgbouncer: given.choice("pgbouncer", &[("true", true), ("false", false)])?
                == Some(true),
            timeout: timeout.map_or(options.connect_timeout, |n| Duration::from_secs(n.into())),
            shuffle: shuffle == Some(true),
            socket: SocketSettings::read(&given, options.answer_timeout)?,
            tls: Tls::read(&given, !hosts.iter().all(Host::is_unix))?,
            auth: AuthMethods::read(&given)?,
            wanted: wanted(&given, hosts.len())?,
            passfile: given.text("passfile").map(PathBuf::from).or(passfile),
            password_command: OnceLock::new(),
            rotation: Rotation::default(),
            hosts,
            login,
        })
    }

    /// Rates a server, or returns why it is not acceptable.
    pub(crate) fn fit(&self, standby: bool, read_only: bool) -> Result<Fit, &'static str> {
        match self.wanted {
            Wanted::ReadWrite | Wanted::Primary if standby => Err("the server is a standby"),
            Wanted::ReadWrite if read_only => Err("the server is read-only"),
            Wanted::ReadOnly if !read_only => Err("the server is not read-only"),
            Wanted::Standby if !standby => Err("the server is not a standby"),
            Wanted::Any | Wanted::Primary if read_only => Ok(Fit::Fallback),
            Wanted::PreferStandby if !standby => Ok(Fit::Fallback),
            _ => Ok(Fit::Best),
        }
    }

    pub(crate) fn credentials(&self) -> Credentials {
        let (user, _) = user_and_database(&self.login);
        Credentials { user: user.to_owned(), password: self.login.get_password().map(Vec::from) }
    }

    /// Rereads the password file, so that a password can be rotated without a restart.
    pub(super) fn login(&self, host: &Host) -> Config {
        let mut login = self.login.clone();
        if let Some(command) = self.password_command.get() {
            login.password(command.password());
        } else if let Some(Credentials { user, password }) = self.rotation.current() {
            // The database's name defaults to the user's, and must not change with it.
            let (_, database) = user_and_database(&self.login);
            login.dbname(database).user(user).password(password.unwrap_or_default());
        } else if login.get_password().is_none()
            && let Some(file) = self.passfile.as_deref().and_then(read_passfile)
        {
            let name = if host.name == default_host() { "localhost" } else { &host.name };
            let (user, database) = user_and_database(&self.login);
            let wanted = [name, &host.port.to_string(), database, user];
            if let Some(password) = files::password(&file, wanted) {
                login.password(password);
            }
        }
        login
    }
}

fn user_and_database(login: &Config) -> (&str, &str) {
    let user = login.get_user().unwrap_or_default();
    (user, login.get_dbname().unwrap_or(user))
}

fn read_passfile(path: &Path) -> Option<Vec<u8>> {
    static WARNING: Once = Once::new();
    let metadata = path.metadata().ok()?;
    #[cfg(unix)]
    let private = std::os::unix::fs::MetadataExt::mode(&metadata) & 0o077 == 0;
    #[cfg(not(unix))]
    let private = true;
    if private && metadata.is_file() {
        return sendoff_core::text::read_file_bytes(path).ok();
    }
    WARNING.call_once(|| {
        tracing::warn!(
            file = %path.display(),
            "ignoring the password file: it must be a regular file with permissions 0600 or less"
        );
    });
    None
}

fn login(given: &Parameters, options: &PostgresOptions) -> Result<Config> {
    use ChannelBinding::{Disable, Prefer, Require};
    let user = given.text("user").map(str::to_owned).or_else(|| whoami::username().ok());
    let name = given.text("application_name").or(given.text("fallback_application_name"));
    let bindings = [("disable", Disable), ("prefer", Prefer), ("require", Require)];
    let mut login = Config::new();
    login
        .user(user.ok_or_else(|| given.invalid("user", "is not set"))?)
        .application_name(name.unwrap_or(&options.application_name))
        .channel_binding(given.choice("channel_binding", &bindings)?.unwrap_or(Prefer));
    if let Some(database) = given.text("dbname") {
        login.dbname(database);
    }
    if let Some(password) = given.bytes("password") {
        login.password(password);
    }
    if let Some(options) = given.text("options") {
        login.options(options);
    }
    Ok(login)
}

fn wanted(given: &Parameters, hosts: usize) -> Result<Wanted> {
    // Several hosts are a primary and its standbys, whose rows may be stale.
    let any = if hosts > 1 { Wanted::ReadWrite } else { Wanted::Any };
    let choices = [
        ("any", any),
        ("read-write", Wanted::ReadWrite),
        ("read-only", Wanted::ReadOnly),
        ("primary", Wanted::Primary),
        ("standby", Wanted::Standby),
        ("prefer-standby", Wanted::PreferStandby),
    ];
    Ok(given.choice("target_session_attrs", &choices)?.unwrap_or(any))
}

fn hosts(given: &Parameters) -> Result<Vec<Host>> {
    let (names, ips, ports) = (given.list("host"), given.list("hostaddr"), given.list("port"));
    let count = names.len().max(ips.len()).max(1);
    if !names.is_empty() && !ips.is_empty() && names.len() != ips.len() {
        return Err(given.invalid("hostaddr", "must have one entry per host"));
    }
    if ports.len() > 1 && ports.len() != count {
        return Err(given.invalid("port", "must have one entry, or one per host"));
    }
    let host = |at: usize| {
        let [name, ip, port] = [names.get(at), ips.get(at), ports.get(at).or(ports.first())]
            .map(|entry| entry.copied().filter(|entry| !entry.is_empty()));
        let port = port.map_or(Some(5432), |port| port.trim().parse().ok().filter(|n| *n > 0));
        let parsed = ip.map(str::parse).transpose();
        let host = Host {
            name: name.or(ip).unwrap_or_else(|| default_host()).to_owned(),
            ip: parsed.map_err(|_| given.invalid("hostaddr", "must be an IP address"))?,
            port: port.ok_or_else(|| {
                given.invalid("port", "must be a number from 1 to 65535").advice(syntax::FORMS)
            })?,
        };
        let is_name = host.name.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
        let without_zone = host.name.split('%').next().unwrap_or_default();
        if is_name || host.name.starts_with('/') || without_zone.parse::<Ipv6Addr>().is_ok() {
            return Ok(host);
        }
        Err(given
            .invalid("host", "must be a host name, an IP address or an absolute path")
            .advice(syntax::FORMS))
    };
    (0..count).map(host).collect()
}

/// libpq's default is fixed when it is built: Linux distributions replace upstream's `/tmp`.
fn default_host() -> &'static str {
    match std::env::consts::OS {
        "linux" => "/var/run/postgresql",
        "windows" => "localhost",
        _ => "/tmp",
    }
}

impl Host {
    pub(super) fn is_unix(&self) -> bool {
        self.ip.is_none() && self.name.starts_with('/')
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name.contains(':') && !self.is_unix() {
            write!(f, "[{}]:{}", self.name, self.port)
        } else {
            write!(f, "{}:{}", self.name, self.port)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Settings> {
        let environment = |name: &str| (name == "HOME").then(|| "/nonexistent".to_owned());
        Settings::read_in(text, &PostgresOptions::default(), &environment)
    }

    #[test]
    fn the_address_has_no_password() {
        for (text, address, password) in [
            ("postgres://u:s3cret@h:6432/d?options=-csearch_path%3Dx", "h:6432/d", &b"s3cret"[..]),
            ("postgres://u:a/b?c%ff%@[::1],h:1", "[::1]:5432,h:1/u", b"a/b?c\xff%"),
            ("postgres://h:1?user=u&password=a@b", "h:1/u", b"a@b"),
            ("postgres://u:p@/d?host=a&port=1&host=b&port=2", "a:1,b:2/d", b"p"),
            ("postgres://u:p@/d", &format!("{}:5432/d", default_host()), b"p"),
            (r"host = h user=u password='a \' b'", "h:5432/u", b"a ' b"),
        ] {
            let settings = read(text).unwrap();
            assert_eq!(settings.address, format!("postgres://u@{address}"));
            assert_eq!(settings.login.get_password(), Some(password), "{text}");
        }
    }

    #[test]
    fn a_malformed_string_is_rejected_without_being_quoted() {
        for text in [
            "mysql://u:s3cret@h/d",
            "postgres://u:s3cret@h:port/d",
            "postgres://u:p@s3cret@h/d",
            "postgres://u:p@secret/secret@h/d",
            "postgres://u:p@x?secret=secret@h/d",
            "postgres://u:s3cret@h/d?sslmode=verify-full&sslrootcert=/no/such/file",
            "postgres://u:s3cret@h/d?s3cret=1",
            "postgres://h/d?password=a&secret=b",
            "postgres://h/d&password=secret",
            "host=h user= password=secret",
            "host=u:secret@h",
            "password=a secret=b",
            "password='secret",
        ] {
            let error = read(text).err().expect(text);
            assert_eq!(error.kind(), sendoff_core::ErrorKind::Invalid, "{text}");
            assert!(!format!("{error} {error:?}").contains("cret"), "{error:?}");
        }
    }

    #[test]
    fn an_error_names_the_parameter_or_the_fix() {
        for (query, word) in [
            ("sslmode=VERIFY-FULL", "verify-full"),
            ("sslmode=", "verify-full"),
            ("sslmode=verify-ca&sslrootcert=", "sslrootcert"),
            ("sslmode=require&sslcert=/c", "sslcert"),
            ("sslnegotiation=direct", "sslmode=require"),
            ("sslcertmode=require", "sslcertmode"),
            ("gssencmode=require", "gssencmode"),
            ("require_auth=md5,!none", "require_auth"),
            ("schema=shop", "postgres.schema"),
            ("sslaccept=strict", "`sslaccept`"),
        ] {
            let error = read(&format!("postgres://u:s3cret@h/d?{query}")).err().expect(query);
            assert!(error.to_string().contains(word), "{query}: {error}");
            assert!(!format!("{error:?}").contains("s3cret"));
        }
    }

    #[test]
    fn the_string_overrides_the_timeout_and_the_pooler() {
        let set = read("postgres://u@h?connect_timeout=7&pgbouncer=true").unwrap();
        assert_eq!((set.timeout.as_secs(), set.pgbouncer), (7, true));
        let unset = read("postgres://u@h?connect_timeout=0").unwrap();
        assert_eq!((unset.timeout.as_secs(), unset.pgbouncer), (5, false));
    }
}
