//! Bearer tokens, fixed headers, content types and proxies.

use sendoff_conformance::servers::Authority;
use sendoff_core::Message;
use sendoff_core::publisher::PublishClass;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use crate::webhook::receiver::{Receiver, configured, message, status, status_with};

const TOKEN: (&str, &str) = ("webhook.bearer_token", "hush");

#[tokio::test]
async fn the_token_and_headers_go_to_the_target_but_not_where_it_redirects() {
    let other = Receiver::start();
    let location = other.url("/");
    let server = Receiver::answering(move |_| status_with(307, "location", &location));
    let settings = [
        TOKEN,
        ("webhook.headers", "X-Api-Key: hush:1\r\n\n  User-Agent: shop\n"),
        ("webhook.content_type", "application/json"),
        ("webhook.redirects", "follow"),
        ("webhook.private", "always"),
    ];
    let target = configured(&server.url("/"), &settings).unwrap();
    let own =
        Message::builder("shop", "t").header("Content-Type", "text/csv").header("x-api-key", "own");
    for (message, kind) in [(message("1"), "application/json"), (own.build().unwrap(), "text/csv")]
    {
        target.publish(&message).await.unwrap();
        let request = server.arrived().pop().unwrap();
        let sent = ["authorization", "x-api-key", "user-agent", "content-type"]
            .map(|name| request.header(name));
        assert_eq!(sent, ["Bearer hush", "hush:1", "shop", kind]);
    }
    assert!(!format!("{target:?} {:?}", other.arrived()).contains("hush"));
}

#[tokio::test]
async fn an_empty_body_has_a_content_length() {
    let server = Receiver::start();
    let empty = Message::builder("shop", "t").build().unwrap();
    configured(&server.url("/"), &[]).unwrap().publish(&empty).await.unwrap();
    assert_eq!(server.arrived()[0].header("content-length"), "0");
}

#[test]
fn invalid_settings_are_named_but_not_quoted() {
    for (key, text) in [
        ("webhook.bearer_token", "Bearer hush"),
        ("webhook.headers", "hush"),
        ("webhook.headers", "hush hush: x"),
        ("webhook.headers", "x: hush\0"),
        ("webhook.headers", "Content-Length: hush"),
        ("webhook.headers", "Webhook-Signature: hush"),
        ("webhook.headers", "Authorization: hush"),
        ("webhook.content_type", "json"),
        ("webhook.key_file", "key.pem"),
        ("webhook.proxy", "socks5://me:hush@127.0.0.1"),
        ("webhook.proxy", "me:hush@127.0.0.1:3128"),
    ] {
        let error = configured("http://127.0.0.1/", &[TOKEN, (key, text)]).unwrap_err().to_string();
        assert!(error.contains(key) && !error.contains("hush"), "{error}");
    }
    assert!(configured("http://me:hush@127.0.0.1/", &[TOKEN]).is_err());
}

#[tokio::test]
async fn https_is_tunnelled_and_each_side_sees_only_its_own_credentials() {
    let (ca, authority) = (tempfile::NamedTempFile::new().unwrap(), Authority::new().unwrap());
    std::fs::write(&ca, authority.pem()).unwrap();
    let server = Receiver::with_tls(&authority.certify(&["localhost"]).unwrap());
    let (port, listener) = (server.port(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let proxy = format!("http://me:pw@{}", listener.local_addr().unwrap());
    let tunnel = tokio::spawn(async move {
        let (mut client, mut head) = (listener.accept().await.unwrap().0, String::new());
        while !head.ends_with("\r\n\r\n") {
            head.push(client.read_u8().await.unwrap().into());
        }
        let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        client.write_all(b"HTTP/1.0 200 Connection established\r\n\r\n").await.unwrap();
        drop(copy_bidirectional(&mut client, &mut server).await);
        head
    });
    let settings =
        [TOKEN, ("webhook.proxy", &proxy), ("webhook.ca_file", ca.path().to_str().unwrap())];
    let target = configured(&format!("https://localhost:{port}/hooks"), &settings).unwrap();
    target.publish(&message("1")).await.unwrap();
    target.close().await;
    let head = tunnel.await.unwrap();
    assert!(head.starts_with(&format!("CONNECT localhost:{port} HTTP/1.1")), "{head}");
    assert!(
        head.contains("proxy-authorization: Basic bWU6cHc=") && !head.contains("hush"),
        "{head}"
    );
    let request = &server.arrived()[0];
    assert_eq!((&*request.uri, request.header("proxy-authorization")), ("/hooks", ""));
}

#[tokio::test]
async fn http_is_forwarded_and_a_refusing_proxy_is_an_outage() {
    let (server, proxy) = (Receiver::start(), Receiver::answering(|_| status(407)));
    let (url, via) = (server.url("/a?b"), proxy.url("").replace("//", "//me:hush@"));
    for (url, private, why) in [
        (&url, "target", "407"),
        (&url.replace("http", "https"), "target", "407"),
        (&url, "never", "private"),
    ] {
        let target = configured(url, &[("webhook.proxy", &via), ("webhook.private", private)]);
        let error = target.unwrap().publish(&message("1")).await.unwrap_err();
        assert_eq!(error.class(), PublishClass::Unreachable);
        assert!(error.detail().contains(why) && !error.detail().contains("hush"), "{error}");
    }
    let request = &proxy.arrived()[0];
    assert_eq!((&request.uri, request.header("proxy-authorization")), (&url, "Basic bWU6aHVzaA=="));
    assert_eq!((proxy.connections(), server.connections()), (2, 0));
}
