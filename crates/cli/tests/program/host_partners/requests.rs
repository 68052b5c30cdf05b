//! The requests that a partner receives, and the responses that reply scripts get.

use std::process::Command;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use sendoff_conformance::servers::Authority;
use serde_json::{Value, json};

use super::partner::Partner;
use super::{API_KEY, FILE, Host, PASSWORD, folder, script};
use crate::program::folder::{Process, until};

fn form(text: &str) -> Vec<(String, String)> {
    url::form_urlencoded::parse(text.as_bytes()).into_owned().collect()
}

#[test]
fn methods_headers_and_secrets_arrive_as_written() {
    let (folder, partner) = (folder(FILE), Partner::start());
    let body = r#"
      http.post(url .. "/post", "<a/>", { headers = { Authorization = "Bearer mine", api_key = "k",
        Cookie = "a=b", ["User-Agent"] = "mine", Host = "other.example", ["Content-Length"] = "1" } })
      http.get(url .. "/get?a=1", { query = { key = password, n = { 2, 1.5 } }, headers = { ["X-Key"] = key } })
      http.head(url .. "/head/" .. key, { basic = { user = "ada", password = password } })
      http.put(url .. "/json", { password = password, text = request.body })
      http.patch(url .. "/form", nil, { form = { password = password } })
      http.delete(url .. "/xml", { body = `<a b="{password}"/>`, headers = { ["Content-Type"] = "text/xml" } })"#;
    script(&folder, &partner.url, body);
    let host = Host::start(&folder);
    // Text from outside stays text, even if it looks like a placeholder.
    let text = format!("secret.key.{}", "0".repeat(32));
    host.call("go", &text);

    let post = partner.first("/post").headers;
    for (name, value) in [
        ("authorization", "Bearer mine"),
        ("api_key", "k"),
        ("cookie", "a=b"),
        ("user-agent", "mine"),
        ("host", &partner.url["http://".len()..]),
        ("content-length", "4"),
        ("content-type", "application/octet-stream"),
        ("sendoff-source", "host.acme"),
        ("webhook-id", &format!("host%2Eacme/{}", post["sendoff-id"])),
    ] {
        assert_eq!(post[name], value, "{name}");
    }
    assert!(post.contains_key("webhook-timestamp"));

    let get = partner.first("/get");
    let query = [("a", "1"), ("key", PASSWORD), ("n", "2"), ("n", "1.5")];
    assert_eq!(form(&get.query), query.map(|(name, value)| (name.to_owned(), value.to_owned())));
    assert_eq!((get.method.as_str(), get.headers["x-key"].as_str()), ("GET", API_KEY));
    assert!(
        !get.headers
            .keys()
            .any(|name| name.starts_with("content-") || name.starts_with("sendoff-header-"))
    );

    let head = partner.first(&format!("/head/{API_KEY}"));
    let basic = format!("Basic {}", BASE64_STANDARD.encode(format!("ada:{PASSWORD}")));
    assert_eq!((head.method.as_str(), &head.headers["authorization"]), ("HEAD", &basic));

    let (put, patch, delete) =
        (partner.first("/json"), partner.first("/form"), partner.first("/xml"));
    assert_eq!([put.method, patch.method, delete.method], ["PUT", "PATCH", "DELETE"]);
    assert_eq!(put.headers["content-type"], "application/json");
    assert_eq!(
        serde_json::from_str::<Value>(&put.body).unwrap(),
        json!({ "password": PASSWORD, "text": text })
    );
    assert_eq!(form(&patch.body), [("password".to_owned(), PASSWORD.to_owned())]);
    assert_eq!(delete.body, r#"<a b="hush/p+w &#38;&#34;&#60;&#233;&#62;=%41"/>"#);
    let log = host.stop();
    assert!(log.contains("content-length cannot be set") && log.contains("is sent as text"));
}

#[test]
fn a_secret_arrives_intact_or_the_request_fails() {
    let (folder, partner) = (folder(FILE), Partner::start());
    let body = "
      local json = native.json.encode({ s = password })
      http.post(url .. '/nested', nil, { form = { p = json }, reply = 'keep', context = 'nested' })
      http.get(url .. '/basic', { basic = { user = 'a:b c', password = key, form_encoded = true } })
      http.get(url .. '/header', { headers = { a = password }, reply = 'keep', context = 'header' })
      return { body = { error = tostring(select(2, pcall(http.get, url, { reply = 'nosuch' }))) } }";
    script(&folder, &partner.url, body);
    let host = Host::start(&folder);
    assert!(host.call("go", "").to_string().contains("there is no script nosuch"));
    let nested: Value = serde_json::from_str(&form(&partner.first("/nested").body)[0].1).unwrap();
    assert_eq!(nested, json!({ "s": PASSWORD }));
    assert!(!host.response("nested").to_string().contains("hush"));
    let basic = BASE64_STANDARD.encode(format!("a%3Ab+c:{API_KEY}"));
    assert_eq!(partner.first("/basic").headers["authorization"], format!("Basic {basic}"));
    let error = host.response("header")["error"].to_string();
    assert!(error.contains("the secret password must be printable ASCII"), "{error}");
    assert!(partner.all("/header").is_empty());
}

/// Compresses its echo of `X-Key`, which it labels as the path says. `/slow` never ends.
const COMPRESSING_SERVER: &str = "
import gzip, http.server as h, json
class Partner(h.BaseHTTPRequestHandler):
    def do_GET(self):
        body = gzip.compress(json.dumps({'access_token': self.headers['X-Key']}).encode())
        self.send_response(200)
        self.send_header('Content-Encoding', 'br' if self.path == '/br' else 'gzip')
        self.send_header('Content-Length', len(body) + (self.path == '/slow'))
        self.end_headers()
        self.wfile.write(body)
        self.rfile.read()
    do_POST = do_GET
server = h.ThreadingHTTPServer(('127.0.0.1', 0), Partner)
print(server.server_port, flush=True)
server.serve_forever()";

#[test]
fn a_compressed_response_is_masked_and_a_slow_one_is_retried_if_that_is_safe() {
    let folder = folder(&FILE.replace("private = true", "private = true, timeout_ms = 3000"));
    let mut command = Command::new("python3");
    command.args(["-c", COMPRESSING_SERVER]);
    let server = Process::spawn(command);
    until("the server listens", || server.out().contains('\n'));
    let body = "
      local token = http.login(url .. '/gzip', { headers = { ['X-Key'] = key } })
      for _, path in { 'gzip', 'br', 'slow' } do
        http.get(`{url}/{path}`, { headers = { ['X-Key'] = token }, reply = 'keep', context = path, attempts = 2 })
      end
      http.post(url .. '/slow', nil, { reply = 'keep', context = 'post' })";
    script(&folder, &format!("http://127.0.0.1:{}", server.out().trim()), body);
    let host = Host::start(&folder);
    host.call("go", "");
    let gzip = host.response("gzip");
    assert_eq!(json!([gzip["ok"], gzip["body"]]), json!([true, r#"{"access_token": "***"}"#]));
    let br = host.response("br");
    assert!(br["body"] == "" && br["error"].to_string().contains("was dropped"), "{br}");
    for (context, attempts) in [("slow", 2), ("post", 1)] {
        let slow = host.response(context);
        assert!(
            slow["attempts"] == attempts && slow["error"].to_string().contains("timed out"),
            "{slow}"
        );
    }
}

#[test]
fn the_reply_script_gets_the_response_or_the_final_failure() {
    let (folder, partner) = (folder(FILE), Partner::start());
    let body = "
      for _, path in { '201', '422', '307', '503', 'large' } do
        http.post(`{url}/{path}`, 'order', { reply = 'keep', context = path, attempts = 2 })
      end";
    script(&folder, &partner.url, body);
    let host = Host::start(&folder);
    host.call("go", "");
    for (status, ok, attempts) in
        [(201, true, 1), (422, false, 1), (307, false, 1), (503, false, 2)]
    {
        let response = host.response(&status.to_string());
        let got = partner.all(&format!("/{status}"));
        assert_eq!(got.len(), attempts, "{response}");
        assert_eq!(
            json!([response["status"], response["ok"], response["attempts"]]),
            json!([status, ok, attempts])
        );
        assert_eq!(response["error"].is_null(), ok);
        assert_eq!(response["headers"]["location"], "/elsewhere");
        assert!(response["body"].as_str().unwrap().contains("order"));
        assert!(got.iter().all(|got| response["id"] == got.headers["sendoff-id"]));
    }
    assert!(partner.all("/elsewhere").is_empty());
    let large = host.response("large");
    assert_eq!(
        json!([large["status"], large["ok"], large["truncated"]]),
        json!([200, false, true])
    );
    assert!(((4 << 20) - 1_000..=4 << 20).contains(&large["size"].as_u64().unwrap()));
    assert!(host.stop().contains("a request failed; it will be retried"));
}

#[test]
fn a_request_without_a_response_ends_in_its_reply_script() {
    for http in ["private = true, timeout_ms = 300", "private = false"] {
        let (folder, partner) = (folder(&FILE.replace("private = true", http)), Partner::start());
        script(
            &folder,
            &partner.url,
            "http.get(url .. '/hang', { reply = 'keep', context = 'c', attempts = 1 })",
        );
        let host = Host::start(&folder);
        host.call("go", "");
        let response = host.response("c");
        assert_eq!(json!([response["ok"], response["status"]]), json!([false, null]));
        let error = response["error"].as_str().unwrap();
        if http == "private = false" {
            assert!(error.contains(".http.private = true"), "{error}");
            assert!(
                error.contains("its address is private") && partner.all("/hang").is_empty(),
                "{error}"
            );
        } else {
            assert!(error.contains("timed out") || error.contains("no response"), "{error}");
        }
    }
}

#[test]
fn a_login_is_shared_and_renewed_when_its_token_is_refused() {
    let (folder, partner) = (folder(FILE), Partner::start());
    let body = "
      local login = if request.body == 'refused' then '/400' else '/token'
      local token = http.login(url .. login, { form = { client_secret = password } })
      for n = 1, 3 do
        local headers = { Authorization = 'Bearer ' .. token }
        local order = if request.body == '403' then 'in order' else nil
        http.get(`{url}/{request.body}`, { headers = headers, key = order, reply = 'keep', context = request.body .. n })
      end";
    script(&folder, &partner.url, body);
    let host = Host::start(&folder);
    for (path, logins) in [("first", 1), ("second", 1), ("revoked", 2), ("ended", 3)] {
        host.call("go", path);
        for n in 1..=3 {
            let response = host.response(&format!("{path}{n}"));
            assert_eq!(
                json!([response["status"], response["headers"]["x-echo"]]),
                json!([200, "Bearer ***"])
            );
        }
        assert_eq!(partner.all("/token").len(), logins, "{path}");
        let last = partner.all(&format!("/{path}")).pop().unwrap();
        assert!(last.headers["authorization"].starts_with("Bearer hush-token-"));
    }
    // A new token does not help here, so the host does not log in for each request.
    host.call("go", "403");
    assert!((1..=3).all(|n| host.response(&format!("403{n}"))["status"] == 403));
    assert_eq!(partner.all("/token").len(), 4);
    assert_eq!(form(&partner.first("/token").body)[0].1, PASSWORD);
    host.call("go", "refused");
    let error = format!("the login at {} answered 400", partner.url);
    assert_eq!(host.response("refused1")["error"], error);
    assert!(partner.all("/refused").is_empty());
}

/// Ends each body by closing the connection, without TLS's `close_notify`.
const HTTPS_SERVER: &str = "
import http.server as h, ssl
class Partner(h.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        if self.path == '/cut':
            self.send_header('Content-Length', '9')
        self.end_headers()
        self.wfile.write(b'whole')
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain('server.pem')
server = h.HTTPServer(('127.0.0.1', 0), Partner)
server.socket = context.wrap_socket(server.socket, server_side=True)
print(server.server_port, flush=True)
server.serve_forever()";

#[test]
fn https_trusts_the_configured_authority_and_notices_a_cut_body() {
    let (folder, authority) = (folder(FILE), Authority::new().unwrap());
    let certified = authority.certify(&["127.0.0.1"]).unwrap();
    folder.write("ca.pem", authority.pem());
    folder.write("server.pem", certified.certificate + &certified.key);
    let mut command = Command::new("python3");
    command.args(["-c", HTTPS_SERVER]).current_dir(folder.path(""));
    let server = Process::spawn(command);
    until("the server listens", || server.out().contains('\n'));
    let body = "
      for _, path in { 'whole', 'cut' } do
        http.get(`{url}/{path}`, { reply = 'keep', context = path, attempts = 1 })
      end";
    script(&folder, &format!("https://127.0.0.1:{}", server.out().trim()), body);
    let host = Host::start(&folder);
    host.call("go", "");
    let (whole, cut) = (host.response("whole"), host.response("cut"));
    assert_eq!(json!([whole["ok"], whole["body"]]), json!([true, "whole"]), "{whole}");
    assert_eq!(json!([cut["ok"], cut["truncated"]]), json!([false, true]), "{cut}");
}
