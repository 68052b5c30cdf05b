//! Connection parameters by the `mysql` client's names, from a URL's query or an option file.

use std::collections::BTreeMap;
use std::path::Path;

use percent_encoding::percent_decode_str;
use sendoff_core::{Error, Result};

use super::option_file;
use crate::driver::READING_URL;

const EXAMPLE: &str = "write mysql://user:password@host:3306/database, with special characters \
    percent-encoded";
const KNOWN: &str = "remove it, or use ssl-mode, ssl-ca, ssl-crl, ssl-cert, ssl-key, socket, \
    defaults-file, enable-cleartext-plugin or single-writer";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Name {
    Host,
    Port,
    User,
    Password,
    Socket,
    SslMode,
    SslCa,
    SslCaPath,
    SslCrl,
    SslCrlPath,
    SslCert,
    SslKey,
    SslCipher,
    TlsCiphersuites,
    TlsVersion,
    Cleartext,
    DefaultsFile,
    SingleWriter,
    TimeZone,
}

/// It has no `Debug`, since it may hold a password.
#[derive(Clone, Default)]
pub(super) struct Parameters(BTreeMap<Name, String>);

impl Parameters {
    pub(super) fn from_query(query: &str) -> Result<Self> {
        let mut parameters = Self::default();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (written, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = match normalize(written).as_str() {
                "unixsocket" | "socketpath" => Name::Socket,
                "allowcleartextpasswords" => Name::Cleartext,
                "defaultsfile" | "readdefaultfile" => Name::DefaultsFile,
                "singlewriter" => Name::SingleWriter,
                "timezone" => Name::TimeZone,
                // The application's URL may set these; they do not affect what is stored.
                "charset" | "collation" => continue,
                other => shared_name(other).ok_or_else(|| {
                    // Anything else could be part of a password.
                    let is_name = pair.contains('=')
                        && !query.contains('@')
                        && written
                            .bytes()
                            .all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b));
                    let name = if is_name { format!(" `{written}`") } else { String::new() };
                    invalid(&format!("it has an unknown parameter{name}")).advice(KNOWN)
                })?,
            };
            parameters.set(name, &percent_decode_str(value).decode_utf8_lossy());
        }
        let roots = parameters.get(Name::SslCa).or(parameters.get(Name::SslCaPath));
        if roots.is_some() && parameters.get(Name::Socket).is_none() {
            parameters.set_default(Name::SslMode, "verify_identity");
        }
        Ok(parameters)
    }

    /// Options that do not concern connecting are ignored.
    pub(super) fn from_file(path: &Path) -> Self {
        let mut parameters = Self::default();
        for (written, value) in option_file::read(path) {
            let written = normalize(&written);
            let name = match written.strip_prefix("loose").unwrap_or(&written) {
                "host" => Some(Name::Host),
                "port" => Some(Name::Port),
                "user" => Some(Name::User),
                // Without a value it makes the client prompt.
                "password" if value.is_some() => Some(Name::Password),
                // MariaDB's client has this instead of ssl-mode.
                "sslverifyservercert" if value.as_deref().and_then(parse_flag) != Some(false) => {
                    parameters.set(Name::SslMode, "verify_identity");
                    None
                }
                other => shared_name(other),
            };
            if let Some(name) = name {
                parameters.set(name, &value.unwrap_or_default());
            }
        }
        parameters
    }

    pub(super) fn get(&self, name: Name) -> Option<&str> {
        self.0.get(&name).map(String::as_str)
    }

    /// A switch, which its name alone turns on.
    pub(super) fn flag(&self, name: Name) -> Result<bool> {
        self.get(name).map_or(Some(false), parse_flag).ok_or_else(|| {
            invalid("enable-cleartext-plugin or single-writer has an unknown value")
                .advice("use true or false")
        })
    }

    pub(super) fn set(&mut self, name: Name, value: &str) {
        self.0.insert(name, value.to_owned());
    }

    pub(super) fn set_default(&mut self, name: Name, value: &str) {
        self.0.entry(name).or_insert_with(|| value.to_owned());
    }

    /// Takes those of `names` from `defaults` that are not set.
    pub(super) fn inherit(&mut self, defaults: &Self, names: &[Name]) {
        for (name, value) in defaults.0.iter().filter(|(name, _)| names.contains(name)) {
            self.set_default(*name, value);
        }
    }
}

pub(crate) fn is_parameter(name: &str) -> bool {
    Parameters::from_query(name).is_ok()
}

fn normalize(name: &str) -> String {
    name.replace(['-', '_'], "").to_ascii_lowercase()
}

/// The parameters that URLs and option files both have.
fn shared_name(normalized: &str) -> Option<Name> {
    Some(match normalized {
        "socket" => Name::Socket,
        "sslmode" => Name::SslMode,
        "sslca" => Name::SslCa,
        "sslcapath" => Name::SslCaPath,
        "sslcrl" => Name::SslCrl,
        "sslcrlpath" => Name::SslCrlPath,
        "sslcert" => Name::SslCert,
        "sslkey" => Name::SslKey,
        "sslcipher" => Name::SslCipher,
        "tlsciphersuites" => Name::TlsCiphersuites,
        "tlsversion" => Name::TlsVersion,
        "enablecleartextplugin" => Name::Cleartext,
        _ => return None,
    })
}

fn parse_flag(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "" | "1" | "on" | "true" => Some(true),
        "0" | "off" | "false" => Some(false),
        _ => None,
    }
}

pub(super) fn invalid(detail: &str) -> Error {
    Error::invalid(READING_URL, detail).advice(EXAMPLE)
}
