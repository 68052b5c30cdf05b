//! Passwords, ACL users and TLS.

use sendoff_conformance::servers::{Authority, Redis, free_port};
use sendoff_core::consumer::Subscription;
use sendoff_core::{ErrorKind, Publisher};

use super::server::{decoded, expect_outage, message, publisher, subscribe, take};

async fn expect_round_trip(url: &str) {
    publisher(url).publish(&message("t", 1)).await.unwrap();
    let subscription = subscribe(url);
    assert_eq!(subscription.redelivers_for().await.unwrap(), None);
    let delivery = take(&subscription, 1).await.remove(0);
    assert_eq!(decoded(&delivery), Ok(&message("t", 1)));
    subscription.acknowledge(&delivery.receipt).await.unwrap();
    assert_eq!(subscription.outstanding().await.unwrap().messages, 0);
}

#[tokio::test]
async fn only_the_right_password_is_accepted() {
    let user = "user app on >hush@ ~t +@stream +eval +exists +info";
    let server = Redis::start_with(&["requirepass hush", user]).unwrap();
    let url = |login: &str| format!("redis://{login}127.0.0.1:{}?stream=t", server.port());
    for wrong in ["", ":hush2@", "app:hush@"] {
        expect_outage(&publisher(&url(wrong)), "check the user and password").await;
        assert_eq!(subscribe(&url(wrong)).next(1).await.unwrap_err().kind(), ErrorKind::Denied);
    }
    expect_round_trip(&url("app:hush%40@")).await;
    expect_round_trip(&url(":hush@")).await;
}

#[tokio::test]
async fn a_reply_that_quotes_the_command_is_cut_short() {
    let server = Redis::start_with(&["rename-command AUTH \"\""]).unwrap();
    expect_outage(&publisher(&server.url().replace("//", "//:hush@")), "unknown command").await;
}

#[tokio::test]
async fn mutual_tls_verifies_both_sides() {
    let (folder, authority) = (tempfile::tempdir().unwrap(), Authority::new().unwrap());
    let write = |name: &str, pem: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, pem).unwrap();
        path.display().to_string()
    };
    let (own, port) = (authority.certify(&["127.0.0.1"]).unwrap(), free_port().unwrap());
    let (cert, key) = (write("cert", &own.certificate), write("key", &own.key));
    let (ca, other) =
        (write("ca", authority.pem()), write("other", Authority::new().unwrap().pem()));
    let files = format!("tls-cert-file {cert}\ntls-key-file {key}\ntls-ca-cert-file {ca}");
    let _server = Redis::start_with(&[&format!("tls-port {port}"), &files]).unwrap();
    let url = format!("rediss://127.0.0.1:{port}?stream=t&ca={ca}");
    let mutual = format!("{url}&cert={cert}&key={key}");
    expect_round_trip(&mutual).await;
    expect_outage(&publisher(&url), "TLS").await;
    let stranger = Authority::new().unwrap().certify(&["127.0.0.1"]).unwrap();
    let pair = write("pair", &(stranger.certificate + &stranger.key));
    let rotated = publisher(&format!("{}&cert={pair}&key={pair}", url.replace(&ca, &other)));
    expect_outage(&rotated, "invalid peer certificate").await;
    write("other", authority.pem());
    expect_outage(&rotated, "cert").await;
    write("pair", &(own.certificate + &own.key));
    rotated.publish(&message("t", 2)).await.unwrap();
    expect_outage(&publisher(&mutual.replace("127.0.0.1", "localhost")), "not valid for name")
        .await;
    expect_outage(&publisher(&format!("redis://127.0.0.1:{port}")), "rediss://").await;
}
