//! Parses `scheme://[user[:password]@]host[:port][,host[:port]...][/path][?name=value&...]`.
//!
//! Errors are reasons for the caller to wrap. They never quote the URL, which may hold a secret.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;

use crate::endpoint::Endpoint;
use crate::percent;

/// The percent-decoded parts of a URL. Not `Debug`, because of the password.
pub(crate) struct BrokerUrl {
    pub(crate) scheme: &'static str,
    /// `None` if empty, as in `redis://:password@host`.
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    /// Never empty.
    pub(crate) endpoints: Vec<Endpoint>,
    /// Without the leading slash.
    pub(crate) path: String,
    pub(crate) parameters: Parameters,
}

impl BrokerUrl {
    /// `schemes` lists each accepted scheme with its default port.
    pub(crate) fn parse(url: &str, schemes: &[(&'static str, u16)]) -> Result<Self, String> {
        let (given, rest) = url.split_once("://").unwrap_or_default();
        let Some(&(scheme, port)) = schemes.iter().find(|(scheme, _)| *scheme == given) else {
            let names: Vec<_> = schemes.iter().map(|(scheme, _)| format!("{scheme}://")).collect();
            return Err(format!("it does not begin with {}", names.join(" or ")));
        };
        let (authority, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        if rest.contains('@') || url.contains('#') {
            return Err("a `/`, `?`, `@` or `#` in the user, password or parameters must be \
                        percent-encoded (%2F, %3F, %40, %23)"
                .to_owned());
        }
        let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').map_or((login, None), |(a, b)| (a, Some(b)));
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let endpoints = hosts.split(',').map(|host| Endpoint::parse(host, port));
        Ok(Self {
            scheme,
            user: Some(decode(user, "the user")?).filter(|user| !user.is_empty()),
            password: password.map(|password| decode(password, "the password")).transpose()?,
            endpoints: endpoints.collect::<Result<Vec<_>, _>>()?,
            path: decode(path.strip_prefix('/').unwrap_or(path), "the path")?,
            parameters: Parameters::from_query(query)?,
        })
    }

    /// `host:port,host:port`
    pub(crate) fn hosts(&self) -> String {
        Endpoint::join(&self.endpoints)
    }
}

fn decode(text: &str, what: &str) -> Result<String, String> {
    let decoded = percent::decode(text).map(Cow::into_owned);
    decoded.ok_or_else(|| format!("invalid percent-encoding in {what}"))
}

/// The parameters that have not been taken yet.
pub(crate) struct Parameters {
    values: BTreeMap<String, String>,
    /// The names asked for, to list in an error.
    known: Vec<String>,
}

impl Parameters {
    pub(crate) fn from_query(query: &str) -> Result<Self, String> {
        let mut values = BTreeMap::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if values.insert(name.to_owned(), decode(value, "a parameter")?).is_some() {
                return Err("a parameter is given twice".to_owned());
            }
        }
        Ok(Self { values, known: Vec::new() })
    }

    pub(crate) fn take(&mut self, name: &str) -> Option<String> {
        self.known.push(format!("`{name}`"));
        self.values.remove(name)
    }

    pub(crate) fn parse<T: FromStr>(&mut self, name: &str) -> Result<Option<T>, String> {
        let parsed = self.take(name).map(|value| value.parse::<T>()).transpose();
        parsed.map_err(|_| format!("`{name}` has an invalid value"))
    }

    /// Takes all parameters whose names start with `prefix`, and removes it from them.
    pub(crate) fn take_prefixed(&mut self, prefix: &str) -> Vec<(String, String)> {
        self.known.push(format!("`{prefix}*`"));
        let mut taken = Vec::new();
        self.values.retain(|name, value| {
            let rest = name.strip_prefix(prefix);
            taken.extend(rest.map(|rest| (rest.to_owned(), value.clone())));
            rest.is_none()
        });
        taken
    }

    /// Takes `ca`, `cert` and `key`.
    pub(crate) fn tls_files(&mut self) -> Result<TlsFiles, String> {
        TlsFiles::new(self.take("ca"), self.take("cert"), self.take("key"))
    }

    /// Refuses parameters that were not taken.
    pub(crate) fn finish(&self) -> Result<(), String> {
        if self.values.is_empty() {
            return Ok(());
        }
        Err(format!("unknown parameter; expected one of {}", self.known.join(", ")))
    }
}

/// The files that TLS is set up from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TlsFiles {
    /// Certificates to trust instead of the system's.
    pub(crate) ca: Option<PathBuf>,
    /// The client's certificate and its key.
    pub(crate) client: Option<(PathBuf, PathBuf)>,
}

impl TlsFiles {
    pub(crate) fn new(
        ca: Option<String>,
        cert: Option<String>,
        key: Option<String>,
    ) -> Result<Self, String> {
        let ca = file("ca", ca)?;
        match (file("cert", cert)?, file("key", key)?) {
            (Some(cert), Some(key)) => Ok(Self { ca, client: Some((cert, key)) }),
            (None, None) => Ok(Self { ca, client: None }),
            _ => Err("`cert` and `key` must be given together".to_owned()),
        }
    }
}

/// The value of a parameter that names a file.
pub(crate) fn file(name: &str, path: Option<String>) -> Result<Option<PathBuf>, String> {
    match path {
        Some(path) if path.is_empty() || path.contains('\0') => {
            Err(format!("`{name}` needs a file path"))
        }
        path => Ok(path.map(PathBuf::from)),
    }
}

#[cfg(test)]
mod tests {
    use super::BrokerUrl;

    fn parse(url: &str) -> Result<BrokerUrl, String> {
        BrokerUrl::parse(url, &[("q", 1), ("qs", 2)])
    }

    #[test]
    fn a_url_is_split_and_decoded() {
        let mut url = parse("qs://:p%40,s@a,[::1]:7/%2F?n=3&x.y=z&ca=/etc/ca.pem").unwrap();
        assert_eq!((url.scheme, url.path.as_str()), ("qs", "/"));
        assert_eq!(url.hosts(), "a:2,[::1]:7");
        assert_eq!((url.user.as_deref(), url.password.as_deref()), (None, Some("p@,s")));
        assert_eq!(url.parameters.parse::<u8>("n"), Ok(Some(3)));
        assert_eq!(url.parameters.take_prefixed("x."), [("y".to_owned(), "z".to_owned())]);
        assert!(url.parameters.finish().unwrap_err().ends_with("`n`, `x.*`"));
        assert_eq!(url.parameters.tls_files().unwrap().ca, Some("/etc/ca.pem".into()));
        assert_eq!(url.parameters.finish(), Ok(()));
    }

    #[test]
    fn errors_give_the_reason_and_no_secret() {
        for (url, reason) in [
            ("q:hush", "q:// or qs://"),
            ("q://me:1/hush@a", "percent-encoded"),
            ("q://me:1?hush@a", "percent-encoded"),
            ("q://me:hush%@a", "in the password"),
            ("q://me:hush", "port"),
            ("q://me:hush@a,", "no host"),
            ("q://a?hush&hush", "twice"),
        ] {
            let error = parse(url).err().unwrap();
            assert!(error.contains(reason) && !error.contains("hush"), "{url}: {error}");
        }
    }
}
