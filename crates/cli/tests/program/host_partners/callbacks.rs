//! Callbacks with credentials of their own.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::{API_KEY, FILE, Host, PASSWORD, folder, script};
use crate::program::folder::Folder;
use crate::program::http::request_with;

const WHSEC: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
const CALLBACKS: &str = r#"
whsec = "file:whsec"
[tenant.acme.callbacks]
basic = { basic = "ada", secret = ["key", "password"] }
header = { header = "X-Api-Key", secret = "key" }
stripe = { signature = "stripe", secret = ["password", "key"] }
standard = { signature = "standard-webhooks", secret = "whsec" }
"*" = { query = "token", secret = "key", methods = ["GET", "POST"] }
[tenant.other]
scripts = "scripts"
"#;

fn prepared(file: &str) -> Folder {
    let folder = folder(&format!("{file}{CALLBACKS}"));
    folder.write("whsec", WHSEC);
    for name in ["basic", "header", "stripe", "standard", "query"] {
        let echo = "function on_callback(_, request) return { body = request } end";
        folder.write(&format!("scripts/{name}.lua"), echo);
    }
    folder
}

#[test]
fn each_callback_accepts_only_its_own_credentials_and_hides_them() {
    let folder = prepared(&FILE.replace("tokens = [\"a-token-for-every-tenant\"]", ""));
    let host = Host::start(&folder);
    let call = |path: &str, headers: &str| {
        request_with(host.port, "POST", &format!("/v1/tenants/{path}"), headers, b"x")
    };
    let basic =
        |login: String| format!("authorization: Basic {}\r\n", BASE64_STANDARD.encode(login));
    let (token, header) = (format!("token={API_KEY}"), format!("x-api-key: {API_KEY}\r\n"));
    for (path, headers, status) in [
        ("acme/callbacks/basic".to_owned(), basic(format!("ada:{PASSWORD}")), 200),
        ("acme/callbacks/basic".to_owned(), basic(format!("ada:{API_KEY}")), 200),
        ("acme/callbacks/basic".to_owned(), basic(format!("bob:{PASSWORD}")), 401),
        (format!("acme/callbacks/basic?{token}"), String::new(), 401),
        ("acme/callbacks/header".to_owned(), header.clone(), 200),
        ("acme/callbacks/header".to_owned(), header.replace('9', "8"), 401),
        (format!("acme/callbacks/query?{token}"), format!("x-original-uri: /?{token}\r\n"), 200),
        (format!("acme/callbacks/query?{token}0"), header.clone(), 401),
        (format!("other/callbacks/query?{token}"), String::new(), 401),
        ("acme/callbacks/stripe".to_owned(), String::new(), 401),
        ("acme/callbacks/stripe".to_owned(), "stripe-signature: t=1,v1=00\r\n".to_owned(), 401),
    ] {
        let answer = call(&path, &headers);
        assert_eq!(answer.status, status, "{path} {headers}");
        let seen = answer.value.to_string();
        assert!(!seen.contains("hush") && !seen.contains("Basic "), "{seen}");
    }
    assert_eq!(
        call(&format!("acme/callbacks/query?a=1&{token}&b=%20"), "").value["query"],
        "a=1&b=%20"
    );
    let path = format!("/v1/tenants/acme/callbacks/query?{token}");
    let send = |method: &str, path: &str| request_with(host.port, method, path, &header, b"");
    assert_eq!(send("GET", &path).value["method"], "GET");
    assert_eq!(send("GET", &format!("{path}0")).status, 401);
    assert_eq!(send("PUT", &path).status, 405);
    assert_eq!(send("GET", "/v1/tenants/acme/callbacks/header").status, 405);
    assert!(call("acme/callbacks/basic", "").head.contains("www-authenticate: basic"));
    let log = host.stop();
    assert!(
        log.contains("the header stripe-signature is missing") && !log.contains("hush"),
        "{log}"
    );
}

#[test]
fn a_callback_verifies_the_signatures_of_a_script_and_of_the_relay() {
    let folder = prepared(FILE);
    let body = "
      for context, case in {
        stripe = { 'stripe', 'stripe', key },
        wrong = { 'stripe', 'stripe', 'other' },
        standard = { 'standard', 'standard-webhooks', native.secret('whsec') },
      } do
        local sign = { scheme = case[2], secret = case[3] }
        http.post(request.body .. case[1], { key = key }, { sign = sign, reply = 'keep', context = context })
      end";
    script(&folder, "", body);
    let host = Host::start(&folder);
    let callbacks = format!("http://127.0.0.1:{}/v1/tenants/acme/callbacks/", host.port);
    host.call("go", &callbacks);
    let statuses = ["stripe", "wrong", "standard"].map(|name| host.response(name)["status"].take());
    assert_eq!(json!(statuses), json!([200, 401, 200]));
    let seen: Value =
        serde_json::from_str(host.response("stripe")["body"].as_str().unwrap()).unwrap();
    assert!(
        seen["headers"]["webhook-id"].is_string() && seen["headers"]["stripe-signature"].is_null()
    );

    let svix = "svix-id: 1\r\nsvix-timestamp: 1\r\nsvix-signature: v1,AA\r\n\
                authorization: Bearer a-token-for-every-tenant\r\n";
    let seen =
        request_with(host.port, "POST", "/v1/tenants/acme/callbacks/standard", svix, b"").value;
    assert!(seen["headers"]["svix-id"] == "1" && seen["headers"]["svix-signature"].is_null());

    let sender = Folder::with_store();
    sender.run(&["send", "--topic", "orders", "x"]).ok();
    let relay = ["relay", "--once", "--to", &format!("{callbacks}standard")];
    let relayed = sender.run_with(&relay, &[("SENDOFF_WEBHOOK_SECRETS", WHSEC)]).ok();
    assert!(relayed.out.contains("1 published"), "{relayed:?}");
}
