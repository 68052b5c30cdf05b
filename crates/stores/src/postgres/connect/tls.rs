//! libpq's TLS parameters, its rule for host names, and its channel binding.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Once;

use openssl::asn1::Asn1Object;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::ssl::SslVersion;
use openssl::x509::X509Ref;
use sendoff_core::Result;
use tokio_postgres::tls::{ChannelBinding, TlsStream};
use x509_cert::Certificate;
use x509_cert::der::{Decode, Reader, SliceReader, TagMode, TagNumber};
use x509_cert::spki::AlgorithmIdentifierOwned;

use super::parameters::Parameters;
use super::socket::Socket;
use crate::tls::{Dialect, Names, Settings, Stream};

static LIBPQ: Dialect = Dialect {
    roots: "sslrootcert",
    crls: "sslcrl or sslcrldir",
    certificate: "sslcert",
    key: "sslkey",
    reads_der: false,
    protocols: b"\x0apostgresql",
    has_host,
};

/// `sslmode`, weakest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

macro_rules! warn_once {
    ($($event:tt)*) => {{
        static WARNING: Once = Once::new();
        WARNING.call_once(|| tracing::warn!($($event)*));
    }};
}

const MODES: [(&str, Mode); 6] = [
    ("disable", Mode::Disable),
    ("allow", Mode::Allow),
    ("prefer", Mode::Prefer),
    ("require", Mode::Require),
    ("verify-ca", Mode::VerifyCa),
    ("verify-full", Mode::VerifyFull),
];

pub(super) struct Tls {
    pub(super) mode: Mode,
    /// `sslnegotiation=direct`.
    pub(super) direct: bool,
    pub(super) settings: Settings,
}

impl Tls {
    /// `tcp` is false if all hosts are Unix sockets, which never use TLS.
    pub(super) fn read(given: &Parameters, tcp: bool) -> Result<Self> {
        let system = given.text("sslrootcert") == Some("system");
        let default = if system { Mode::VerifyFull } else { Mode::Prefer };
        let mut mode = given.choice("sslmode", &MODES)?.unwrap_or(default);
        if system && mode != Mode::VerifyFull {
            // Anyone can get a publicly trusted certificate, so the name must be checked too.
            warn_once!("this sslmode is too weak for sslrootcert=system; using verify-full");
            mode = Mode::VerifyFull;
        }
        let direct = given.choice("sslnegotiation", &[("postgres", false), ("direct", true)])?;
        if direct == Some(true) && mode < Mode::Require {
            return Err(given.invalid("sslnegotiation", "needs sslmode=require or stronger"));
        }
        let required = tcp && mode >= Mode::Require;
        let folder = given.in_home(if cfg!(windows) { "" } else { ".postgresql" });
        // If TLS is required, a misspelt path must not turn a check off, as it does in libpq.
        let file = |name, default| match given.text(name) {
            Some(path) => Some(PathBuf::from(path)).filter(|path| required || path.exists()),
            None => Some(folder.as_ref()?.join::<&str>(default)).filter(|path| path.exists()),
        };
        let send = given.choice("sslcertmode", &[("disable", false), ("allow", true)])?;
        let (version_min, version_max) = versions(given)?;
        let root_file = file("sslrootcert", "root.crt").filter(|_| !system);
        let ignores_roots = root_file.is_some() && !required;
        let mut settings = Settings {
            // With a weaker mode, libpq would fall back to plaintext if the check failed.
            root_file: root_file.filter(|_| required),
            check_host: mode == Mode::VerifyFull,
            certificate: file("sslcert", "postgresql.crt").filter(|_| send != Some(false)),
            key: file("sslkey", "postgresql.key"),
            key_password: given.text("sslpassword").unwrap_or_default().to_owned(),
            sni: given.text("sslsni").is_none_or(|value| value.starts_with('1')),
            version_min,
            version_max,
            ..Settings::new(&LIBPQ)
        };
        if settings.root_file.is_some() {
            settings.crl_folder = given.text("sslcrldir").map(PathBuf::from);
            if settings.crl_folder.is_none() || given.text("sslcrl").is_some() {
                settings.crl_file = file("sslcrl", "root.crl");
            }
        } else if required && mode == Mode::VerifyCa {
            return Err(given
                .invalid("sslmode", "is verify-ca, but there is no root certificate file")
                .advice("set sslrootcert, or use sslmode=verify-full for the system's roots"));
        } else {
            settings.system_roots = settings.check_host;
        }
        if required {
            settings.check()?;
        }
        if tcp && mode != Mode::Disable {
            warn_where_libpq_refuses(&settings, system, ignores_roots);
        }
        Ok(Self { mode, direct: direct == Some(true), settings })
    }
}

/// Earlier releases accepted all of these.
fn warn_where_libpq_refuses(settings: &Settings, asks_for_system: bool, ignores_roots: bool) {
    if ignores_roots {
        warn_once!("this sslmode ignores the root certificate file; use verify-full");
    }
    if settings.system_roots && !asks_for_system {
        warn_once!(
            "there is no root certificate file, so the system's roots are trusted; set \
                 sslrootcert to the server's CA, or to `system`"
        );
    }
    #[cfg(unix)]
    if let (Some(_), Some(key)) = (&settings.certificate, &settings.key)
        && key.metadata().is_ok_and(|file| std::os::unix::fs::MetadataExt::mode(&file) & 0o037 != 0)
    {
        warn_once!(file = %key.display(), "other users have access to sslkey; use chmod 600");
    }
}

fn versions(given: &Parameters) -> Result<(SslVersion, SslVersion)> {
    let minor = |name, default| {
        let text = given.text(name).unwrap_or(default);
        let known = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"];
        let found = known.iter().position(|version| version.eq_ignore_ascii_case(text));
        found.ok_or_else(|| given.invalid(name, "must be a version such as TLSv1.3"))
    };
    let min = minor("ssl_min_protocol_version", "TLSv1.2")?.max(2);
    let max = minor("ssl_max_protocol_version", "TLSv1.3")?;
    if max < min {
        return Err(given.invalid("ssl_max_protocol_version", "is below the minimum version"));
    }
    let version = |minor| if minor == 2 { SslVersion::TLS1_2 } else { SslVersion::TLS1_3 };
    Ok((version(min), version(max)))
}

/// The common name counts only if no alternative name is of the host's type.
fn has_host(names: &Names, host: &str) -> bool {
    let is_address = host.parse::<IpAddr>().is_ok();
    let use_common = if is_address { names.addresses.is_empty() } else { names.dns.is_empty() };
    names.include(host, use_common, 1)
}

impl TlsStream for Stream<Socket> {
    fn channel_binding(&self) -> ChannelBinding {
        let leaf = self.inner.ssl().peer_certificate();
        let hash = leaf.and_then(|leaf| leaf.digest(binding_digest(&leaf)?).ok());
        hash.map_or_else(ChannelBinding::none, |hash| {
            ChannelBinding::tls_server_end_point(hash.to_vec())
        })
    }
}

/// The hash function of the certificate's signature, but at least SHA-256 (RFC 5929).
fn binding_digest(certificate: &X509Ref) -> Option<MessageDigest> {
    let digest = match certificate.signature_algorithm().object().nid() {
        // It is the algorithm's first parameter, which the `openssl` crate does not expose.
        Nid::RSASSAPSS => {
            let parsed = Certificate::from_der(&certificate.to_der().ok()?).ok()?;
            let parameters = parsed.signature_algorithm().parameters.as_ref()?;
            let mut reader = SliceReader::new(parameters.value()).ok()?;
            let hash: Option<AlgorithmIdentifierOwned> =
                reader.context_specific(TagNumber(0), TagMode::Explicit).ok()?;
            match hash {
                Some(hash) => Asn1Object::from_str(&hash.oid.to_string()).ok()?.nid(),
                None => Nid::SHA1,
            }
        }
        other => other.signature_algorithms()?.digest,
    };
    let is_weak = [Nid::MD5, Nid::SHA1].contains(&digest);
    MessageDigest::from_nid(if is_weak { Nid::SHA256 } else { digest })
}
