//! Receivers that refuse the client's certificate, and certificates that are replaced.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use sendoff_conformance::servers::Authority;
use sendoff_core::backend::Options;
use sendoff_core::publisher::PublishClass::Unreachable;
use sendoff_core::store::Grade;
use tokio::io::{copy, copy_bidirectional, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{RootCertStore, ServerConfig, SupportedProtocolVersion};

use crate::webhook::receiver::{Receiver, message};

/// Terminates TLS for `port`, and returns the URL. An unknown issuer gets an alert. A certificate
/// other than `allowed` is refused as Node.js does it, by closing after the handshake.
async fn gateway(
    version: &'static SupportedProtocolVersion,
    authority: &Authority,
    allowed: &str,
    port: u16,
) -> String {
    let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    #[allow(deprecated, reason = "the product uses ring too")]
    let provider = Arc::new(ring::default_provider());
    let mut roots = RootCertStore::empty();
    roots.add(der(authority.pem())).unwrap();
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
    let key = PrivateKeyDer::from_pem_slice(allowed.as_bytes()).unwrap();
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(vec![der(allowed)], key);
    let (acceptor, allowed) = (TlsAcceptor::from(Arc::new(config.unwrap())), der(allowed));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/", listener.local_addr().unwrap());
    tokio::spawn(async move {
        loop {
            match acceptor.accept(listener.accept().await.unwrap().0).into_fallible().await {
                Ok(mut client) if client.get_ref().1.peer_certificates().unwrap()[0] == allowed => {
                    let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
                    tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
                }
                Ok(_) => {}
                // A reset could overtake the alert.
                Err((_, mut client)) => drop(copy(&mut client, &mut sink()).await),
            }
        }
    });
    url
}

fn pair(authority: &Authority) -> String {
    let certified = authority.certify(&["127.0.0.1"]).unwrap();
    certified.certificate + &certified.key
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let wait = async {
        while !holds().await {
            sleep(Duration::from_millis(100)).await;
        }
    };
    assert!(timeout(Duration::from_secs(60), wait).await.is_ok(), "waited in vain: {what}");
}

#[tokio::test]
async fn a_refusal_is_an_outage_until_the_files_are_replaced() {
    let cases = [(&TLS12, true), (&TLS12, false), (&TLS13, true), (&TLS13, false)];
    join_all(cases.map(async |(version, alerts)| {
        let (authority, other) = (Authority::new().unwrap(), Authority::new().unwrap());
        let (allowed, receiver) = (pair(&authority), Receiver::start());
        let url = gateway(version, &authority, &allowed, receiver.port()).await;
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, pem: &str| {
            std::fs::write(folder.path().join(name), pem).unwrap();
            folder.path().join(name).display().to_string()
        };
        let refused = pair(if alerts { &other } else { &authority });
        let options = Options::default()
            .set("webhook.ca_file", &write("ca", other.pem()))
            .set("webhook.cert_file", &write("pair", &refused));
        let drivers = sendoff_brokers::target_drivers();
        let with_old_ca = drivers.open(&url, &options).unwrap();
        write("ca", authority.pem());
        let (target, driver) =
            (drivers.open(&url, &options).unwrap(), drivers.driver(&url).unwrap());
        let doctor =
            async || driver.examine(&url, &options, Duration::ZERO).await.unwrap()[0].grade;

        until("the refusal is recognized", async || {
            let error = target.publish(&message("1")).await.unwrap_err();
            assert!(error.class() == Unreachable || !alerts, "{version:?}: {error}");
            error.class() == Unreachable && error.detail().contains("TLS handshake")
        })
        .await;
        until("doctor fails", async || doctor().await == Grade::Failure).await;

        write("pair", &allowed);
        until("doctor passes", async || doctor().await == Grade::Ok).await;
        for target in [target, with_old_ca] {
            until("it reloads", async || target.publish(&message("1")).await.is_ok()).await;
        }
        assert_eq!(receiver.arrived().len(), 2);
    }))
    .await;
}

#[cfg(all(feature = "nats", feature = "rabbitmq", feature = "redis"))]
#[tokio::test]
async fn a_refusal_is_an_outage_for_brokers_too() {
    let (authority, receiver) = (Authority::new().unwrap(), Receiver::start());
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("ca"), authority.pem()).unwrap();
    std::fs::write(folder.path().join("pair"), pair(&Authority::new().unwrap())).unwrap();
    let files = format!("ca={0}/ca&cert={0}/pair&key={0}/pair", folder.path().display());
    let (drivers, options) = (sendoff_brokers::target_drivers(), Options::default());
    for version in [&TLS12, &TLS13] {
        for (scheme, rest) in [("tls", "S?tls_first=true&"), ("amqps", "?"), ("rediss", "0?")] {
            let url = gateway(version, &authority, &pair(&authority), receiver.port()).await;
            let url = url.replace("https", scheme) + rest + &files;
            let target = drivers.open(&url, &options).unwrap();
            until(&url, async || {
                let error = target.publish(&message("1")).await.unwrap_err();
                assert_eq!(error.class(), Unreachable, "{url}: {error}");
                error.detail().contains("cert")
            })
            .await;
            let findings =
                drivers.driver(&url).unwrap().examine(&url, &options, Duration::ZERO).await;
            assert_eq!(findings.unwrap()[0].grade, Grade::Failure, "{url}");
        }
    }
}
