//! `sendoff host` passes settings and URL parameters to its NATS subscription.

use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use sendoff_brokers::Target;
use sendoff_conformance::servers::{Authority, Nats, NatsConfig};
use sendoff_core::Message;

/// Runs a host until its log contains `expected`.
fn host_logs(url: &str, settings: &str, variables: &[(&str, &str)], expected: &str) {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let file = format!(
        "{settings}\ndb.url = 'sqlite:host.db'\nqueue.url = '{url}'\ntenant.acme.scripts = '.'"
    );
    fs::write(path("host.toml"), file).unwrap();
    let script = "function on_queue(ctx, ev) native.log('info', 'got ' .. ev.body) end";
    fs::write(path("default.lua"), script).unwrap();
    let mut host = Command::new(env!("CARGO_BIN_EXE_sendoff"))
        .arg("host")
        .current_dir(folder.path())
        .envs(variables.iter().copied())
        .stdout(Stdio::null())
        .stderr(fs::File::create(path("log")).unwrap())
        .spawn()
        .unwrap();
    let log = || fs::read_to_string(path("log")).unwrap_or_default();
    let begun = Instant::now();
    while !log().contains(expected) && begun.elapsed() < Duration::from_secs(30) {
        std::thread::sleep(Duration::from_millis(20));
    }
    host.kill().unwrap();
    host.wait().unwrap();
    assert!(log().contains(expected), "{}", log());
}

#[test]
fn broker_settings_come_from_the_hosts_file_and_the_environment() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("nats://{}/S", silent.local_addr().unwrap());
    let file = "nats.connect_timeout = '70ms'";
    host_logs(&url, file, &[], "timed out after 70ms");
    host_logs(&url, file, &[("SENDOFF_NATS_CONNECT_TIMEOUT", "90ms")], "timed out after 90ms");
}

#[tokio::test]
async fn the_queue_url_carries_seeds_credentials_and_a_private_ca() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        fs::write(folder.path().join(name), text).unwrap();
        folder.path().join(name).display().to_string()
    };
    let authority = Authority::new().unwrap();
    let server = authority.certify(&["localhost"]).unwrap();
    let (cert, key) = (write("cert", &server.certificate), write("key", &server.key));
    let lines = vec![
        format!("tls {{ cert_file: {cert:?}, key_file: {key:?} }}"),
        "authorization { user: me, password: hush }".to_owned(),
    ];
    let nats = Nats::start_with(NatsConfig { lines }).unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let seeds = format!("{},localhost:{}", silent.local_addr().unwrap(), nats.port());
    let url = format!("tls://me:hush@{seeds}/S?create=true&ca={}", write("ca", authority.pem()));
    let message = Message::builder("shop", "placed").body("a tent").build().unwrap();
    Target::parse(&url).unwrap().publish(&message).await.unwrap();
    host_logs(&url, "", &[], "got a tent");
}
