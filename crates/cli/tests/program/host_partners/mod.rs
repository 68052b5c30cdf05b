//! `sendoff host` and its HTTP partners: requests, secrets and authenticated callbacks.

mod callbacks;
mod partner;
mod requests;
mod secrets;

use rustix::process::Signal;
use serde_json::Value;

use crate::program::folder::{Folder, Process, until};
use crate::program::http::{exchange, request_with};

/// It needs escaping everywhere. Every secret in these tests contains `hush`.
const PASSWORD: &str = "hush/p+w &\"<é>=%41";
const API_KEY: &str = "hush-api-key-0123456789";
const OPERATOR: &str = "an-operator-token-of-length";

const FILE: &str = r#"
[db]
url = "sqlite:shop.db"
[admin]
operator_tokens = "ada:an-operator-token-of-length"
bodies = "operators"
[http]
listen = "127.0.0.1:0"
tokens = ["a-token-for-every-tenant"]
[tenant.acme]
scripts = "scripts"
http = { allow = ["127.0.0.1"], private = true }
[tenant.acme.secrets]
key = "env:ACME_KEY"
password = "file:password"
"#;

/// Stores each response under its context, and returns one of them to a callback.
const KEEP: &str = "
function on_queue(ctx, response)
  response.size, response.body = #response.body, response.body:sub(1, 4000)
  native.db.put(response.context, response)
end
function on_callback(ctx, request) return { body = { kept = native.db.get(request.body) or false } } end";

fn folder(file: &str) -> Folder {
    let folder = Folder::new();
    std::fs::create_dir(folder.path("scripts")).unwrap();
    folder.write("scripts/keep.lua", KEEP);
    folder.write("password", format!("{PASSWORD}\r\n"));
    folder.write("host.toml", file);
    folder
}

/// Writes the callback `go`, in which `url` is the partner's origin.
fn script(folder: &Folder, url: &str, body: &str) {
    let names =
        "local key, password, http = native.secret('key'), native.secret('password'), native.http";
    let source =
        format!("function on_callback(ctx, request) local url = '{url}' {names}\n{body}\nend");
    folder.write("scripts/go.lua", source);
}

struct Host {
    process: Process,
    port: u16,
}

impl Host {
    fn start(folder: &Folder) -> Self {
        let mut command = folder.command(&["host", "--json"]);
        command.env("ACME_KEY", API_KEY).env("SENDOFF_LOG_LEVEL", "debug");
        command.env("SSL_CERT_FILE", folder.path("ca.pem"));
        let mut process = Process::spawn(command);
        until("it has started", || process.out().contains('\n') || !process.is_running());
        let started = serde_json::from_str::<Value>(&process.out());
        let started = started.unwrap_or_else(|_| panic!("{}", process.err()));
        Self { process, port: u16::try_from(started["port"].as_u64().unwrap()).unwrap() }
    }

    fn call(&self, script: &str, body: &str) -> Value {
        let path = format!("/v1/tenants/acme/callbacks/{script}");
        let token = "authorization: Bearer a-token-for-every-tenant\r\n";
        let (head, text) = exchange(self.port, "POST", &path, token, body.as_bytes());
        assert!(head.starts_with("HTTP/1.1 20"), "{head}\n{}", self.process.err());
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Waits for the response that `keep` stores under a context.
    fn response(&self, context: &str) -> Value {
        let mut kept = Value::Null;
        until(context, || {
            kept = self.call("keep", context)["kept"].take();
            kept.is_object()
        });
        kept
    }

    fn admin(&self, path: &str) -> Value {
        request_with(self.port, "GET", path, &format!("authorization: Bearer {OPERATOR}\r\n"), b"")
            .value
    }

    /// Returns the log.
    fn stop(self) -> String {
        self.process.signal(Signal::TERM);
        self.process.wait().ok().err
    }
}
