//! Parses `mysql:` URLs, including their TLS parameters, and opens connections.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use mysql_async::{ClientIdentity, Conn, DriverError, Opts, OptsBuilder, SslOpts};
use percent_encoding::percent_decode_str;
use sendoff_core::{Error, Result};
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};

use crate::driver::READING_URL;

const EXAMPLE: &str = "write mysql://user:password@host:3306/database, with special characters \
    percent-encoded";

/// The protocol's limit. The server's `max_allowed_packet` limits only what it receives.
const PACKET_BYTES_MAX: usize = 1 << 30;

/// Where the database is, and how to connect to it.
#[derive(Clone)]
pub(super) struct Address {
    options: Opts,
    /// Whether to connect without TLS if the server does not offer it.
    allows_plain: bool,
    /// Without credentials.
    display: String,
}

/// The URL's parameters, named as in the `mysql` client and sqlx.
#[derive(Default)]
struct Parameters {
    mode: Option<String>,
    ca: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    socket: Option<String>,
}

impl Address {
    pub(super) fn parse(url: &str) -> Result<Self> {
        let (base, query) = url.split_once('?').unwrap_or((url, ""));
        // The driver's error could quote the password.
        let malformed = || invalid("it is malformed");
        let (scheme, rest) = base.split_once("://").ok_or_else(malformed)?;
        if !["mysql", "mariadb"].contains(&scheme.to_ascii_lowercase().as_str()) {
            return Err(invalid("its scheme is not mysql or mariadb"));
        }
        // With an unencoded slash, part of the password would be shown as the database.
        if url.contains('#') || rest.split_once('/').is_some_and(|(_, path)| path.contains('@')) {
            return Err(malformed());
        }
        let base = Opts::from_url(&format!("mysql://{rest}")).map_err(|_| malformed())?;
        let database = base.db_name().ok_or_else(|| invalid("it names no database"))?;
        let parameters = Parameters::parse(query)?;
        let display = match &parameters.socket {
            Some(socket) => format!("mysql://localhost/{database}?socket={socket}"),
            None => format!("mysql://{}:{}/{database}", base.ip_or_hostname(), base.tcp_port()),
        };
        let (tls, allows_plain) = parameters.tls()?;
        let options = OptsBuilder::from_opts(base)
            .ssl_opts(tls)
            .socket(parameters.socket)
            .prefer_socket(false)
            .tcp_keepalive(Some(Duration::from_secs(30)))
            .client_found_rows(true)
            .max_allowed_packet(Some(PACKET_BYTES_MAX))
            .stmt_cache_size(128);
        Ok(Self { options: options.into(), allows_plain, display })
    }

    pub(super) fn as_str(&self) -> &str {
        &self.display
    }

    pub(super) async fn connect(&self) -> mysql_async::Result<Conn> {
        // The driver uses the default provider, and panics if the program links two and chose none.
        if self.options.ssl_opts().is_some() && CryptoProvider::get_default().is_none() {
            let _ = ring::default_provider().install_default();
        }
        match Conn::new(self.options.clone()).await {
            Err(mysql_async::Error::Driver(DriverError::NoClientSslFlagFromServer))
                if self.allows_plain =>
            {
                Conn::new(OptsBuilder::from_opts(self.options.clone()).ssl_opts(None)).await
            }
            result => result,
        }
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.display)
    }
}

impl Parameters {
    fn parse(query: &str) -> Result<Self> {
        let mut parameters = Self::default();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = percent_decode_str(value).decode_utf8_lossy().into_owned();
            match name.replace(['-', '_'], "").to_ascii_lowercase().as_str() {
                "sslmode" => parameters.mode = Some(value.to_ascii_lowercase().replace('-', "_")),
                "sslca" => parameters.ca = Some(value.into()),
                "sslcert" => parameters.cert = Some(value.into()),
                "sslkey" => parameters.key = Some(value.into()),
                "socket" => parameters.socket = Some(value),
                // The application's URL may set these; they do not affect what is stored.
                "charset" | "collation" | "timezone" => {}
                _ => {
                    // Anything else could be part of a password.
                    let is_name =
                        pair.contains('=') && name.bytes().all(|b| b.is_ascii_alphabetic());
                    let name = if is_name { format!(" `{name}`") } else { String::new() };
                    return Err(invalid(&format!("it has an unknown parameter{name}"))
                        .advice("use ssl-mode, ssl-ca, ssl-cert, ssl-key or socket"));
                }
            }
        }
        Ok(parameters)
    }

    /// The TLS options, and whether a server without TLS is acceptable.
    fn tls(&self) -> Result<(Option<SslOpts>, bool)> {
        let default = match (&self.ca, &self.cert, &self.socket) {
            (Some(_), ..) => "verify_identity",
            (None, Some(_), _) => "required",
            (None, None, Some(_)) => "disabled",
            (None, None, None) => "preferred",
        };
        let mode = self.mode.as_deref().unwrap_or(default);
        let refuse = |detail, advice| Err(invalid(detail).advice(advice));
        let mut tls = match mode {
            "disabled" => return Ok((None, true)),
            "preferred" | "required" if self.ca.is_some() => {
                return refuse("this ssl-mode would ignore ssl-ca", "use ssl-mode=verify_identity");
            }
            "preferred" | "required" => SslOpts::default().with_danger_accept_invalid_certs(true),
            "verify_identity" => SslOpts::default(),
            _ => {
                return refuse(
                    "its ssl-mode is not supported",
                    "use disabled, preferred, required or verify_identity",
                );
            }
        };
        // The driver's error would not name the file.
        let files = [&self.ca, &self.cert, &self.key];
        if let Some(missing) = files.into_iter().flatten().find(|file| !file.is_file()) {
            let detail = format!("the file {} does not exist", missing.display());
            return Err(invalid(&detail).advice("check ssl-ca, ssl-cert and ssl-key"));
        }
        if let Some(ca) = &self.ca {
            tls = tls.with_root_certs(vec![ca.clone().into()]).with_disable_built_in_roots(true);
        }
        let identity = match (self.cert.clone(), self.key.clone()) {
            (Some(cert), Some(key)) => Some(ClientIdentity::new(cert.into(), key.into())),
            (None, None) => None,
            _ => return refuse("it has only one of ssl-cert and ssl-key", "give both"),
        };
        Ok((Some(tls.with_client_identity(identity)), mode == "preferred"))
    }
}

fn invalid(detail: &str) -> Error {
    Error::invalid(READING_URL, detail).advice(EXAMPLE)
}
