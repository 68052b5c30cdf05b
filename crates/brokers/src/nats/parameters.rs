//! The query parameters of a NATS URL.

use std::path::PathBuf;

use crate::broker_url::{TlsFiles, file};
use crate::naming::Naming;
use crate::other_topics::OtherTopics;
use crate::owner::Ownership;
use crate::percent;
use crate::roles::{Effect, Usage};

const NAMES: [&str; 16] = [
    "prefix",
    "create",
    "replicas",
    "check_durability",
    "domain",
    "discover",
    "tls_first",
    "id_header",
    "key_header",
    "other_topics",
    "owner",
    "credentials",
    "nkey",
    "ca",
    "cert",
    "key",
];

const WITH_CREATE: Effect = Effect::With(&["create=true"]);

pub(super) const PARAMETERS: &[Usage] = &[
    Usage::publishing_only(&["check_durability"]),
    Usage::consuming_only(&["id_header", "key_header", "other_topics", "owner"]),
    Usage { names: &["replicas"], publishing: WITH_CREATE, consuming: WITH_CREATE },
];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Parameters {
    pub(super) prefix: Option<String>,
    pub(super) create: bool,
    pub(super) replicas: Option<u8>,
    pub(super) accepts_loss: bool,
    pub(super) domain: Option<String>,
    pub(super) seeds_only: bool,
    pub(super) tls_first: bool,
    pub(super) naming: Naming,
    pub(super) other_topics: OtherTopics,
    pub(super) ownership: Ownership,
    pub(super) files: Files,
}

/// The files that a URL names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Files {
    pub(crate) identity: Option<Identity>,
    pub(crate) tls: TlsFiles,
}

/// A file with the client's secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Identity {
    /// A JWT and its seed, in the format of the NATS tools.
    Credentials(PathBuf),
    /// An nkey seed.
    Nkey(PathBuf),
}

/// Parses a URL's query.
///
/// # Errors
/// The reason, which never quotes a value.
pub(super) fn parse(query: &str, tls: bool, login: bool) -> Result<Parameters, String> {
    let mut values: [Option<String>; NAMES.len()] = Default::default();
    for pair in query.split('&') {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let Some(at) = NAMES.iter().position(|known| *known == name) else {
            return Err(format!(
                "unknown parameter; expected one of {}",
                NAMES.map(|name| format!("`{name}`")).join(", ")
            ));
        };
        if values[at].is_some() {
            return Err(format!("`{name}` is given twice"));
        }
        let value = percent::decode(value)
            .ok_or_else(|| format!("`{name}` has invalid percent-encoding"))?;
        values[at] = Some(value.into_owned());
    }
    let [
        prefix,
        create,
        replicas,
        check_durability,
        domain,
        discover,
        tls_first,
        id_header,
        key_header,
        other_topics,
        owner,
        files @ ..,
    ] = values;
    let flag = |name: &str, value: Option<String>, default: bool| {
        let parsed = value.map_or(Ok(default), |value| value.parse());
        parsed.map_err(|_| format!("`{name}` is neither `true` nor `false`"))
    };
    let tls_first = flag("tls_first", tls_first, false)?;
    if tls_first && !tls {
        return Err("`tls_first` requires tls://".to_owned());
    }
    let replicas = match replicas.map(|count| count.parse::<u8>()) {
        None => None,
        Some(Ok(count @ 1..=5)) => Some(count),
        Some(_) => return Err("`replicas` is not a number from 1 to 5".to_owned()),
    };
    let forbidden = |c: char| matches!(c, '.' | '*' | '>') || c.is_whitespace() || c.is_control();
    let invalid = |name: &str| name.is_empty() || name.len() > 255 || name.contains(forbidden);
    if domain.as_deref().is_some_and(invalid) {
        return Err("`domain` must be 1 to 255 bytes without dots, wildcards or spaces".to_owned());
    }
    Ok(Parameters {
        prefix,
        create: flag("create", create, false)?,
        replicas,
        accepts_loss: !flag("check_durability", check_durability, true)?,
        domain,
        seeds_only: !flag("discover", discover, true)?,
        tls_first,
        naming: Naming::new(id_header, key_header)?,
        other_topics: OtherTopics::parse(other_topics.as_deref())?,
        ownership: Ownership::parse(owner.as_deref())?,
        files: parse_files(files, tls, login)?,
    })
}

fn parse_files(values: [Option<String>; 5], tls: bool, login: bool) -> Result<Files, String> {
    let [credentials, nkey, ca, cert, key] = values;
    let tls_files = TlsFiles::new(ca, cert, key)?;
    if !tls && tls_files != TlsFiles::default() {
        return Err("`ca`, `cert` and `key` require tls://".to_owned());
    }
    let identity = match (file("credentials", credentials)?, file("nkey", nkey)?) {
        (Some(_), Some(_)) => {
            return Err("`credentials` and `nkey` are mutually exclusive".to_owned());
        }
        (Some(path), None) => Some(Identity::Credentials(path)),
        (None, Some(path)) => Some(Identity::Nkey(path)),
        (None, None) => None,
    };
    if login && identity.is_some() {
        return Err("a user or token and a credentials file are mutually exclusive".to_owned());
    }
    Ok(Files { identity, tls: tls_files })
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use proptest::prelude::*;

    use super::{Identity, parse};

    #[test]
    fn every_parameter_is_read() {
        let parameters = parse(
            "prefix=a.b&create=true&credentials=%2Fc%20d&ca=ca.pem&cert=c&key=k",
            true,
            false,
        )
        .unwrap();
        assert_eq!(parameters.prefix.as_deref(), Some("a.b"));
        assert!(parameters.create);
        let identity = Some(Identity::Credentials(PathBuf::from("/c d")));
        assert_eq!(parameters.files.identity, identity);
        assert_eq!(parameters.files.tls.ca, Some(PathBuf::from("ca.pem")));
        assert_eq!(parameters.files.tls.client, Some((PathBuf::from("c"), PathBuf::from("k"))));
        let parameters = parse("nkey=seed", false, false).unwrap();
        assert_eq!(parameters.files.identity, Some(Identity::Nkey(PathBuf::from("seed"))));
        assert!(!parse("create=false", false, false).unwrap().create);
    }

    #[test]
    fn conflicting_parameters_are_refused_without_quoting_values() {
        for (query, tls, login, reason) in [
            ("", true, false, "unknown parameter; expected one of `prefix`, `create`"),
            ("hush", true, false, "unknown parameter"),
            ("password=hush", true, false, "unknown parameter"),
            ("ca=hush&ca=hush", true, false, "`ca` is given twice"),
            ("ca=hush%", true, false, "`ca` has invalid percent-encoding"),
            ("ca=", true, false, "`ca` needs a file path"),
            ("ca=hush%00", true, false, "`ca` needs a file path"),
            ("ca=hush", false, false, "require tls://"),
            ("cert=hush&key=hush", false, false, "require tls://"),
            ("cert=hush", true, false, "must be given together"),
            ("key=hush", true, false, "must be given together"),
            ("nkey=hush&credentials=hush", true, false, "mutually exclusive"),
            ("nkey=hush", false, true, "mutually exclusive"),
            ("tls_first=true", false, false, "requires tls://"),
            ("discover=hush", false, false, "neither `true` nor `false`"),
            ("replicas=0", false, false, "from 1 to 5"),
            ("replicas=6", false, false, "from 1 to 5"),
            ("domain=", false, false, "`domain` must be"),
            ("domain=hush.>", false, false, "`domain` must be"),
            ("create=hush", false, false, "neither `true` nor `false`"),
        ] {
            let error = parse(query, tls, login).unwrap_err();
            assert!(error.contains(reason), "{query}: {error}");
            assert!(!error.contains("hush"), "{query}: {error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn any_query_is_read_or_refused(
            query in "((prefix|create|nkey|ca|cert|key|credentials)=[a-z%0-9/]{0,6}&?){0,4}|\\PC{0,30}",
            tls: bool,
            login: bool,
        ) {
            if let Ok(parameters) = parse(&query, tls, login) {
                prop_assert!(tls || parameters.files.tls.ca.is_none());
                prop_assert!(!(login && parameters.files.identity.is_some()));
            }
        }
    }
}
