//! libpq's parameters, and their defaults from the service file and the environment.
//!
//! Errors never quote a value: in a malformed string, any value may be part of the password.

use std::collections::BTreeMap;
use std::path::PathBuf;

use sendoff_core::{Error, Result};

use super::files;

pub(super) const OPERATION: &str = "parsing the PostgreSQL URL";

/// The parameters that have an effect, each with its environment variable if it has one.
const KNOWN: &[(&str, &str)] = &[
    ("application_name", "PGAPPNAME"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("dbname", "PGDATABASE"),
    ("fallback_application_name", ""),
    ("gssencmode", "PGGSSENCMODE"),
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("keepalives", ""),
    ("keepalives_count", ""),
    ("keepalives_idle", ""),
    ("keepalives_interval", ""),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS"),
    ("min_protocol_version", "PGMINPROTOCOLVERSION"),
    ("options", "PGOPTIONS"),
    ("passfile", "PGPASSFILE"),
    ("password", "PGPASSWORD"),
    ("pgbouncer", ""),
    ("port", "PGPORT"),
    ("replication", ""),
    ("require_auth", "PGREQUIREAUTH"),
    ("requirepeer", "PGREQUIREPEER"),
    ("service", "PGSERVICE"),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("sslcert", "PGSSLCERT"),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("sslkey", "PGSSLKEY"),
    ("sslmode", "PGSSLMODE"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("sslpassword", ""),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslsni", "PGSSLSNI"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("tcp_user_timeout", ""),
    ("user", "PGUSER"),
];

/// Parameters of libpq, then of ORMs, that neither select the database nor restrict a connection.
const IGNORED: &str = "client_encoding gssdelegation gsslib krbsrvname max_protocol_version \
    sslcompression sslkeylogfile \
    charset connection_limit encoding pool pool_max_conns pool_min_conns pool_size pool_timeout \
    prepared_statements prepareThreshold serverVersion socket_timeout statement_cache_size \
    statement-cache-capacity";

/// How ORMs select the application's schema, which need not be the outbox's.
const SCHEMA: [&str; 3] = ["schema", "currentSchema", "search_path"];

/// Whether the name has an effect.
pub(crate) fn is_parameter(name: &str) -> bool {
    KNOWN.iter().any(|(known, _)| *known == name)
}

pub(super) fn is_known(name: &str) -> bool {
    is_parameter(name) || IGNORED.split(' ').chain(SCHEMA).chain(["ssl"]).any(|known| known == name)
}

/// Looks up an environment variable.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Values by name. All but the password are UTF-8.
#[derive(Default)]
pub(super) struct Parameters {
    values: BTreeMap<&'static str, Vec<u8>>,
    /// Where a value came from, if not from the connection string.
    origins: BTreeMap<&'static str, String>,
    home: Option<PathBuf>,
}

impl Parameters {
    /// Sets a parameter. Returns false if the name is unknown.
    pub(super) fn set(&mut self, name: &str, value: &[u8]) -> Result<bool> {
        let (name, value): (_, &[u8]) = match (name, value) {
            ("ssl", b"true") | ("requiressl", [b'1', ..]) => ("sslmode", b"require"),
            ("requiressl", _) => ("sslmode", b"prefer"),
            ("keepalives_retries", _) => ("keepalives_count", value),
            (_, b"public") if SCHEMA.contains(&name) => return Ok(true),
            _ if SCHEMA.contains(&name) => {
                return Err(self.invalid(name, "is not supported").advice(
                    "remove it; postgres.schema selects the outbox's schema, and \
                     options=-csearch_path%3DNAME the schema of your own tables",
                ));
            }
            other => other,
        };
        let Some((name, _)) = KNOWN.iter().find(|(known, _)| *known == name) else {
            return Ok(IGNORED.split(' ').any(|ignored| ignored == name));
        };
        if value.contains(&0) || (*name != "password" && str::from_utf8(value).is_err()) {
            return Err(self.invalid(name, "is not valid text"));
        }
        if swallows_password(name, value) {
            return Err(self.invalid(name, "seems to contain a password or a URL").advice(
                "separate parameters with & in a URL and with spaces otherwise; write an empty \
                 value as ''",
            ));
        }
        self.values.insert(name, value.to_vec());
        Ok(true)
    }

    /// Fills in what is unset: first from the service, then from the environment.
    pub(super) fn with_defaults(mut self, environment: Environment<'_>) -> Result<Self> {
        self.home = if cfg!(windows) {
            environment("APPDATA").map(|folder| PathBuf::from(folder).join("postgresql"))
        } else {
            environment("HOME").map(PathBuf::from).or_else(std::env::home_dir)
        };
        if let Some(service) = environment("PGSERVICE") {
            self.set_default("service", &service, "PGSERVICE")?;
        }
        if let Some(service) = self.text("service").map(str::to_owned) {
            self.read_service(&service, environment)?;
        }
        let variables = KNOWN.iter().filter(|(_, variable)| !variable.is_empty());
        for (name, variable) in variables.chain(&[("requiressl", "PGREQUIRESSL")]) {
            if let Some(value) = environment(variable) {
                self.set_default(name, &value, variable)?;
            }
        }
        Ok(self)
    }

    fn set_default(&mut self, name: &str, value: &str, origin: &str) -> Result<bool> {
        if self.values.contains_key(name) {
            return Ok(true);
        }
        // `set` may translate the name to one that has a value already.
        let mut default = Self::default();
        let known = default.set(name, value.as_bytes()).map_err(|error| error.subject(origin))?;
        for (name, value) in default.values {
            self.values.entry(name).or_insert_with(|| {
                self.origins.insert(name, origin.to_owned());
                value
            });
        }
        Ok(known)
    }

    fn read_service(&mut self, service: &str, environment: Environment<'_>) -> Result<()> {
        const OPERATION: &str = "reading the PostgreSQL service file";
        let user = environment("PGSERVICEFILE")
            .map(PathBuf::from)
            .or_else(|| self.in_home(".pg_service.conf").filter(|path| path.exists()));
        // libpq's folder is fixed when it is built. These are Debian's and Red Hat's.
        let folders = environment("PGSYSCONFDIR").map_or_else(
            || ["/etc/postgresql-common", "/etc/sysconfig/pgsql", "/etc"].map(String::from).into(),
            |folder| vec![folder],
        );
        let system = folders.iter().map(|folder| PathBuf::from(folder).join("pg_service.conf"));
        for path in user.into_iter().chain(system.filter(|path| path.exists())) {
            let file = sendoff_core::text::read_file_bytes(&path).map_err(|error| {
                Error::invalid(OPERATION, format!("{}: {error}", path.display()))
            })?;
            let file = String::from_utf8_lossy(&file);
            let Some(lines) = files::service(&file, service) else { continue };
            for (number, line) in lines {
                let origin = format!("{}:{number}", path.display());
                let (name, value) = line.split_once('=').unwrap_or_default();
                if name == "service" || !self.set_default(name, value, &origin)? {
                    return Err(Error::invalid(OPERATION, format!("{origin}: invalid line"))
                        .advice(
                            "write parameter=value without spaces; services cannot be nested",
                        ));
                }
            }
            return Ok(());
        }
        Err(self
            .invalid("service", "is not defined in any service file")
            .advice("define it in ~/.pg_service.conf, or set PGSERVICEFILE"))
    }

    /// A path in the folder where libpq looks for the user's files.
    pub(super) fn in_home(&self, name: &str) -> Option<PathBuf> {
        Some(self.home.as_ref()?.join(name))
    }

    /// An empty value selects the built-in default.
    pub(super) fn bytes(&self, name: &str) -> Option<&[u8]> {
        self.values.get(name).map(Vec::as_slice).filter(|value| !value.is_empty())
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.bytes(name)?).ok()
    }

    pub(super) fn list(&self, name: &str) -> Vec<&str> {
        self.text(name).map_or_else(Vec::new, |text| text.split(',').collect())
    }

    /// Negative numbers are read as zero.
    pub(super) fn number(&self, name: &str) -> Result<Option<u32>> {
        let parse = |text: &str| text.trim().parse::<i32>().map(|n| n.max(0).unsigned_abs());
        self.text(name).map(parse).transpose().map_err(|_| self.invalid(name, "must be an integer"))
    }

    pub(super) fn choice<T: Copy>(&self, name: &str, choices: &[(&str, T)]) -> Result<Option<T>> {
        let Some(value) = self.values.get(name) else { return Ok(None) };
        let found = choices.iter().find(|(word, _)| word.as_bytes() == value);
        found.map(|(_, choice)| Some(*choice)).ok_or_else(|| {
            let words: Vec<_> = choices.iter().map(|(word, _)| *word).collect();
            self.invalid(name, "has an unsupported value")
                .advice(format!("use one of: {}", words.join(", ")))
        })
    }

    pub(super) fn invalid(&self, name: &str, problem: &str) -> Error {
        let origin = self.origins.get(name).map(|origin| format!(" (from {origin})"));
        Error::invalid(OPERATION, format!("{name}{} {problem}", origin.unwrap_or_default()))
    }
}

/// Catches `user= password=x` and `host=h;password=x`, which logs and the server would repeat.
fn swallows_password(name: &str, value: &[u8]) -> bool {
    let free_text = name.ends_with("password")
        || name.ends_with("application_name")
        || (name == "options" && value.trim_ascii().starts_with(b"-"));
    !free_text && (has_password(value) || value.windows(3).any(|three| three == b"://"))
}

pub(super) fn has_password(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text).to_lowercase().replace(' ', "");
    ["password=", "passwd=", "pass=", "pwd="].iter().any(|sign| text.contains(sign))
}
