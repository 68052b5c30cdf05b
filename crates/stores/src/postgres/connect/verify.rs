//! Verifies the server's certificate.
//!
//! webpki does the work, but rejects three things that the recipes in PostgreSQL's manual produce
//! and libpq accepts: a self-signed CA certificate as the server's own, X.509 version 1, and a host
//! name in the common name. These are handled here, and only for roots from a file.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, ServerName, SignatureVerificationAlgorithm,
    UnixTime,
};
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio_rustls::rustls;
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::oid::db::rfc4519::CN;
use x509_cert::der::oid::db::rfc5280::ID_KP_SERVER_AUTH;
use x509_cert::der::{Decode, Encode, EncodeValue};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{
    BasicConstraints, ExtendedKeyUsage, KeyUsage, NameConstraints, SubjectAltName,
};
use x509_cert::spki::AlgorithmIdentifierOwned;
use x509_cert::{Certificate, Version};

/// The limit on intermediates above a version 1 certificate.
const INTERMEDIATES_MAX: u8 = 6;

/// The trusted roots.
#[derive(Debug)]
pub(super) struct Trust {
    /// `None` if no root may issue certificates.
    webpki: Option<Arc<WebPkiServerVerifier>>,
    /// The roots, if they come from a file.
    private: Vec<CertificateDer<'static>>,
    has_crls: bool,
}

impl Trust {
    pub(super) fn public(roots: Vec<CertificateDer<'static>>) -> Option<Self> {
        let webpki = Some(webpki(roots, Vec::new()).ok()?);
        Some(Self { webpki, private: Vec::new(), has_crls: false })
    }

    pub(super) fn private(
        roots: Vec<CertificateDer<'static>>,
        crls: Vec<CertificateRevocationListDer<'static>>,
    ) -> Result<Self, VerifierBuilderError> {
        // Unlike OpenSSL, webpki would accept a root that has expired or is not a CA.
        let issuers = roots.iter().filter(|root| {
            parse(root).is_none_or(|root| {
                let is_leaf = basic_constraints(&root).is_some_and(|basic| !basic.ca);
                !is_leaf && check_dates(&root, UnixTime::now()).is_ok()
            })
        });
        let has_crls = !crls.is_empty();
        let webpki = match webpki(issuers.cloned().collect(), crls) {
            Err(VerifierBuilderError::NoRootAnchors) => None,
            built => Some(built?),
        };
        Ok(Self { webpki, private: roots, has_crls })
    }

    /// webpki applies name constraints only to the names that it matches itself.
    fn allows_libpq_names(&self, intermediates: &[CertificateDer<'_>]) -> bool {
        let unconstrained = |der: &CertificateDer<'_>| {
            parse(der).is_some_and(|ca| ca.tbs_certificate.get::<NameConstraints>() == Ok(None))
        };
        !self.private.is_empty() && self.private.iter().chain(intermediates).all(unconstrained)
    }
}

fn webpki(
    roots: Vec<CertificateDer<'static>>,
    crls: Vec<CertificateRevocationListDer<'static>>,
) -> Result<Arc<WebPkiServerVerifier>, VerifierBuilderError> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(roots);
    WebPkiServerVerifier::builder_with_provider(store.into(), ring::default_provider().into())
        .with_crls(crls)
        .enforce_revocation_expiration()
        .build()
}

/// Checks the certificate as far as `sslmode` asks, and the handshake's signature always.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) trust: Option<Arc<Trust>>,
    pub(super) check_name: bool,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Whether a version 1 certificate leads to a root through intermediates in the order sent.
    fn chains_to_root(
        &self,
        leaf: &Certificate,
        intermediates: &[CertificateDer<'_>],
        roots: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> bool {
        let roots: Vec<_> = roots.iter().filter_map(parse).collect();
        let (mut child, mut intermediates) = (leaf.clone(), intermediates.iter());
        for depth in 0..=INTERMEDIATES_MAX {
            let issued = |ca: &Certificate| {
                check_dates(ca, now).is_ok() && is_unrestricted(ca) && self.signed(ca, &child)
            };
            if roots.iter().any(|root| (is_v1(root) || may_issue(root, depth)) && issued(root)) {
                return true;
            }
            match intermediates.next().and_then(parse) {
                Some(ca) if may_issue(&ca, depth) && issued(&ca) => child = ca,
                _ => break,
            }
        }
        false
    }

    fn signed(&self, issuer: &Certificate, child: &Certificate) -> bool {
        let Ok(message) = child.tbs_certificate.to_der() else { return false };
        child.tbs_certificate.issuer == issuer.tbs_certificate.subject
            && self.algorithms.all.iter().any(|algorithm| {
                is_algorithm(&child.tbs_certificate.signature, &algorithm.signature_alg_id())
                    && verifies(*algorithm, issuer, &message, child.signature.raw_bytes())
            })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        use CertificateError::{NotValidForName, NotValidForNameContext, UnknownIssuer};
        let Some(trust) = &self.trust else { return Ok(ServerCertVerified::assertion()) };
        let leaf = parse(der);
        let pinned = trust.private.contains(der) && leaf.as_ref().is_some_and(is_self_issued);
        // Only webpki checks revocation, so CRLs rule the exceptions out.
        if let Some(leaf) = leaf.as_ref().filter(|leaf| !trust.has_crls && (pinned || is_v1(leaf)))
        {
            check_dates(leaf, now)?;
            if !is_unrestricted(leaf) {
                return Err(CertificateError::InvalidPurpose.into());
            }
            if !pinned && !self.chains_to_root(leaf, intermediates, &trust.private, now) {
                return Err(UnknownIssuer.into());
            }
        } else {
            let webpki = trust.webpki.as_ref().ok_or(UnknownIssuer)?;
            match webpki.verify_server_cert(der, intermediates, name, ocsp, now) {
                // The name is checked last, so the chain is valid.
                Err(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {
                }
                verified => return verified,
            }
        }
        let named = || leaf.is_some_and(|leaf| has_name(&leaf, &name.to_str()));
        if !self.check_name || (named() && trust.allows_libpq_names(intermediates)) {
            return Ok(ServerCertVerified::assertion());
        }
        Err(NotValidForName.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(leaf) = parse(der).filter(is_v1) else {
            return crypto::verify_tls12_signature(message, der, signed, &self.algorithms);
        };
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        schemes
            .flat_map(|(_, algorithms)| *algorithms)
            .any(|algorithm| verifies(*algorithm, &leaf, message, signed.signature()))
            .then(HandshakeSignatureValid::assertion)
            .ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(leaf) = parse(der).filter(is_v1) else {
            return crypto::verify_tls13_signature(message, der, signed, &self.algorithms);
        };
        let key = leaf.tbs_certificate.subject_public_key_info.to_der();
        let key = key.map_err(|_| CertificateError::BadEncoding)?.into();
        crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn parse(der: &CertificateDer<'_>) -> Option<Certificate> {
    Certificate::from_der(der).ok()
}

fn is_v1(certificate: &Certificate) -> bool {
    certificate.tbs_certificate.version == Version::V1
}

fn is_self_issued(certificate: &Certificate) -> bool {
    certificate.tbs_certificate.issuer == certificate.tbs_certificate.subject
}

fn check_dates(certificate: &Certificate, now: UnixTime) -> Result<(), CertificateError> {
    let validity = certificate.tbs_certificate.validity;
    if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
        return Err(CertificateError::NotValidYet);
    }
    if now.as_secs() > validity.not_after.to_unix_duration().as_secs() {
        return Err(CertificateError::Expired);
    }
    Ok(())
}

fn basic_constraints(certificate: &Certificate) -> Option<BasicConstraints> {
    Some(certificate.tbs_certificate.get().ok()??.1)
}

/// Whether this is a CA that may have `depth` intermediates below it.
fn may_issue(ca: &Certificate, depth: u8) -> bool {
    let usage = ca.tbs_certificate.get::<KeyUsage>();
    usage.is_ok_and(|usage| usage.is_none_or(|(_, usage)| usage.key_cert_sign()))
        && basic_constraints(ca)
            .is_some_and(|basic| basic.ca && basic.path_len_constraint.is_none_or(|n| depth <= n))
}

/// Whether it is valid for servers, and has no restriction that this module cannot check.
fn is_unrestricted(certificate: &Certificate) -> bool {
    certificate.tbs_certificate.extensions.iter().flatten().all(|extension| {
        let id = extension.extn_id;
        if id == ExtendedKeyUsage::OID {
            let usage = ExtendedKeyUsage::from_der(extension.extn_value.as_bytes());
            return usage.is_ok_and(|usage| usage.0.contains(&ID_KP_SERVER_AUTH));
        }
        [BasicConstraints::OID, KeyUsage::OID, SubjectAltName::OID].contains(&id)
            || (!extension.critical && id != NameConstraints::OID)
    })
}

fn verifies(
    algorithm: &dyn SignatureVerificationAlgorithm,
    signer: &Certificate,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = &signer.tbs_certificate.subject_public_key_info;
    is_algorithm(&key.algorithm, &algorithm.public_key_alg_id())
        && algorithm
            .verify_signature(key.subject_public_key.raw_bytes(), message, signature)
            .is_ok()
}

fn is_algorithm(id: &AlgorithmIdentifierOwned, expected: &[u8]) -> bool {
    let mut encoded = Vec::new();
    id.encode_value(&mut encoded).is_ok() && encoded == expected
}

/// libpq's rule: the common name counts only if no alternative name is of the host's type.
fn has_name(leaf: &Certificate, host: &str) -> bool {
    let Ok(names) = leaf.tbs_certificate.get::<SubjectAltName>() else { return false };
    let ip = host.parse().ok().map(|ip| match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    });
    let matches = |pattern: &[u8]| match (pattern.strip_prefix(b"*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest.as_bytes()),
        _ => pattern.eq_ignore_ascii_case(host.as_bytes()),
    };
    let mut use_common_name = true;
    for name in names.iter().flat_map(|(_, names)| &names.0) {
        match name {
            GeneralName::DnsName(name) if matches(name.as_bytes()) => return true,
            GeneralName::IpAddress(own) if ip.as_deref() == Some(own.as_bytes()) => return true,
            GeneralName::DnsName(_) => use_common_name &= ip.is_some(),
            GeneralName::IpAddress(_) => use_common_name &= ip.is_none(),
            _ => {}
        }
    }
    let mut subject = leaf.tbs_certificate.subject.0.iter().flat_map(|part| part.0.iter());
    use_common_name
        && subject.find(|part| part.oid == CN).is_some_and(|cn| matches(cn.value.value()))
}
