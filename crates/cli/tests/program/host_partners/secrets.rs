//! Secrets are read at startup and appear nowhere.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;

use super::partner::Partner;
use super::{API_KEY, FILE, Host, OPERATOR, PASSWORD, folder, script};
use crate::program::folder::until;
use crate::program::http::{exchange, text_with};

const REQUESTS: &str = "
  local token = http.login(url .. '/token', { body = { secret = password } })
  local options = { basic = { user = 'ada', password = password }, query = { key = key, token = token } }
  http.post(url .. '/422', { password = password }, options)
  options.reply, options.context, options.form = 'raise', 'c', { password = password }
  http.post(url .. '/200', nil, options)";

#[test]
fn an_echoed_secret_is_in_no_file_log_listing_or_page() {
    let (folder, partner) = (folder(FILE), Partner::start());
    script(&folder, &partner.url, REQUESTS);
    folder.write(
        "scripts/raise.lua",
        "function on_queue(_, r) error(r.headers['x-echo'] .. r.body) end",
    );
    let host = Host::start(&folder);
    host.call("go", "");
    until("the request is quarantined and the reply has failed", || {
        let listed = host.admin("/v1/messages").to_string();
        listed.contains("answered 422")
            && listed.contains("raise")
            && host.admin("/v1/tenants").to_string().contains("raise:1")
    });
    let sent = partner.first("/422");
    assert!(sent.query.contains(API_KEY) && sent.query.contains("hush-token"));

    let login = format!("token={OPERATOR}");
    let form = "content-type: application/x-www-form-urlencoded\r\n";
    let (head, _) = exchange(host.port, "POST", "/console/login", form, login.as_bytes());
    let cookie = head.lines().find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next());
    let access = format!("cookie: {}\r\nauthorization: Bearer {OPERATOR}\r\n", cookie.unwrap());
    let page = |path: &str| text_with(host.port, path, &access);
    let run = |arguments: &[&str]| {
        folder.run(&[arguments, &["--store", "sqlite:shop.db"]].concat()).ok().out
    };
    let mut shown = run(&["quarantine", "list"]);
    for path in
        ["/v1/quarantine", "/v1/messages", "/v1/tenants", "/console/messages", "/console/tenants"]
    {
        shown += &page(path);
    }
    let id = &sent.headers["sendoff-id"];
    let reply = format!("{}.reply", partner.first("/200").headers["sendoff-id"]);
    for id in [id, &reply] {
        for text in [run(&["show", id, "--bodies"]), page(&format!("/console/messages?id={id}"))] {
            assert!(text.contains("key=***"), "the echo is shown, masked: {text}");
            shown += &text;
        }
    }
    for name in ["shop.db", "shop.db-wal"] {
        shown += &String::from_utf8_lossy(&std::fs::read(folder.path(name)).unwrap());
    }
    shown += &host.stop();
    for secret in ["hush", &BASE64_STANDARD.encode(format!("ada:{PASSWORD}"))] {
        assert_eq!(shown.lines().find(|line| line.contains(secret)), None);
    }
}

#[test]
fn host_test_shows_requests_without_reading_secrets() {
    let folder = folder(&FILE.replace("file:password", "file:missing"));
    script(&folder, "http://127.0.0.1", REQUESTS);
    folder.write("scripts/raise.lua", "");
    let line = br#"{"script": "go", "entry": "on_callback"}"#;
    let output = folder.feed(&["host", "test", "--tenant", "acme", "--json"], line).ok().json();
    let send = &output["did"]["sends"][0];
    assert_eq!(send["url"], "http://127.0.0.1/422?key=<secret key>&token=<token 1>");
    assert_eq!(send["basic"], json!({ "user": "ada", "password": "<secret password>" }));
    assert_eq!(send["logins"]["1"]["body"], r#"{"secret":"<secret password>"}"#);
    assert_eq!(output["did"]["sends"][1]["reply"]["script"], "raise");
}

#[test]
fn a_setting_that_cannot_work_stops_startup_with_its_name() {
    let callback = |entry: &str| format!("{FILE}[tenant.acme.callbacks]\ngo = {{ {entry} }}");
    for (file, words) in [
        (
            FILE.replace("ACME_KEY", "UNSET"),
            "tenant.acme.secrets.key: the variable UNSET is not set",
        ),
        (FILE.replace("file:password", "file:none"), "tenant.acme.secrets.password: the file"),
        (FILE.replace("env:ACME_KEY", "hush"), "env:VARIABLE or file:PATH"),
        (FILE.replace("private = true", "timeout_ms = 0"), "http.timeout_ms"),
        (callback("basic = 'a', secret = 'hush'"), "callbacks.go: secret must name"),
        (callback("basic = 'a', query = 'b', secret = 'key'"), "exactly one"),
        (callback("basic = 'a', secret = 'key', methods = ['get']"), "methods must list"),
        (callback("signature = 'hush', secret = 'key'"), "a signature is github"),
        (callback("signature = 'standard-webhooks', secret = 'key'"), "whsec_"),
    ] {
        let output = folder(&file).run_with(&["host"], &[("ACME_KEY", API_KEY)]);
        assert!(output.code != 0 && output.err.contains(words), "{words}: {output:?}");
        assert!(!output.err.contains("hush"), "{output:?}");
    }
}
