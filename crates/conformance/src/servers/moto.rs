//! A private moto: an in-memory emulator of S3, SQS and DynamoDB.
//!
//! It is slow, so it tests correctness only; `moto_tuning.py` removes its largest costs. It accepts
//! any access key, and records which key made each call.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde::Deserialize;

use super::folder::Folder;
use super::port::free_port;
use super::process::Process;
use super::program::{Account, moto_server};

/// Python imports `sitecustomize` at its start.
const PATCHES: [(&str, &str); 3] = [
    ("sitecustomize.py", "import moto_tuning, moto_sqs"),
    ("moto_tuning.py", include_str!("moto_tuning.py")),
    ("moto_sqs.py", include_str!("moto_sqs.py")),
];

/// A private moto on a loopback port. Dropping it stops it and discards its data.
#[derive(Debug)]
pub struct Moto {
    // Before the folder, so that the server exits before its recording is removed.
    _process: Process,
    port: u16,
    folder: Folder,
}

/// How to run a private moto.
#[derive(Debug, Clone, Copy, Default)]
pub struct MotoConfig {
    /// Whether it records each call, for [`Moto::actions_of`].
    pub record: bool,
}

impl Moto {
    /// Starts a server that records nothing.
    ///
    /// # Errors
    /// If `moto_server` is not installed or does not start. The error includes installation advice
    /// or the end of the log.
    pub fn start() -> io::Result<Self> {
        Self::start_with(MotoConfig::default())
    }

    /// Starts a server.
    ///
    /// # Errors
    /// Those of [`Moto::start`].
    pub fn start_with(config: MotoConfig) -> io::Result<Self> {
        let program = moto_server()?;
        let folder = Folder::new(&Account::Own)?;
        for (name, source) in PATCHES {
            fs::write(folder.path().join(name), source)?;
        }
        let inherited = std::env::var_os("PYTHONPATH");
        let modules = std::iter::once(folder.path().to_owned())
            .chain(inherited.iter().flat_map(std::env::split_paths));
        let modules = std::env::join_paths(modules).map_err(io::Error::other)?;
        let mut tries = 0;
        loop {
            let port = free_port()?;
            let mut command = Command::new(&program);
            command.args(["--host", "127.0.0.1", "--port", &port.to_string()]);
            command.current_dir(folder.path()).env("MOTO_RECORDER_FILEPATH", record(&folder));
            // Each DynamoDB test has its own region; see `Calls`.
            command.env("MOTO_ALLOW_NONEXISTENT_REGION", "true");
            command.env("PYTHONPATH", &modules);
            if config.record {
                command.env("MOTO_ENABLE_RECORDING", "1");
            }
            let log = folder.path().join("moto.log");
            match Process::start(command, folder.pid_file("moto"), &log, |_| serves(port)) {
                Ok(process) => return Ok(Self { _process: process, port, folder }),
                // Another process may have taken the port.
                Err(_) if tries < 3 => tries += 1,
                Err(error) => return Err(error),
            }
        }
    }

    /// The endpoint of every service.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Returns the IAM actions, such as `sqs:ReceiveMessage`, requested with this access key so
    /// far. An unrecognized call is reported as its method and path.
    ///
    /// # Errors
    /// If nothing was recorded or the recording cannot be read.
    pub fn actions_of(&self, access_key: &str) -> io::Result<BTreeSet<String>> {
        let text = fs::read_to_string(record(&self.folder))?;
        let calls = text.lines().map(serde_json::from_str::<Call>);
        let mut actions = BTreeSet::new();
        for call in calls {
            let call = call.map_err(io::Error::other)?;
            if call.is_of(access_key) {
                actions.insert(call.action());
            }
        }
        Ok(actions)
    }
}

fn record(folder: &Folder) -> PathBuf {
    folder.path().join("calls.jsonl")
}

/// A call as moto records it.
#[derive(Debug, Deserialize)]
struct Call {
    method: String,
    url: String,
    headers: std::collections::BTreeMap<String, String>,
}

impl Call {
    fn header(&self, name: &str) -> &str {
        let found = self.headers.iter().find(|(own, _)| own.eq_ignore_ascii_case(name));
        found.map_or("", |(_, value)| value.as_str())
    }

    fn is_of(&self, access_key: &str) -> bool {
        self.header("authorization").contains(&format!("Credential={access_key}/"))
    }

    fn action(&self) -> String {
        if let Some((service, operation)) = self.header("x-amz-target").split_once('.') {
            return match service {
                // A batch needs the same permission.
                "AmazonSQS" => format!("sqs:{}", operation.trim_end_matches("Batch")),
                _ if service.starts_with("DynamoDB") => format!("dynamodb:{operation}"),
                _ => format!("{service}:{operation}"),
            };
        }
        let path = self.url.splitn(4, '/').nth(3).unwrap_or_default();
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let is_object = path.split_once('/').is_some_and(|(_, key)| !key.is_empty());
        let action = match (self.method.as_str(), is_object, query.contains("list-type=2")) {
            // HeadObject needs the same permission.
            ("GET" | "HEAD", true, _) => "s3:GetObject",
            ("PUT", true, _) => "s3:PutObject",
            ("DELETE", true, _) => "s3:DeleteObject",
            ("GET", false, true) => "s3:ListBucket",
            (method, _, _) => return format!("{method} /{path}?{query}"),
        };
        action.to_owned()
    }
}

/// Whether moto answers on the port.
fn serves(port: u16) -> bool {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let Ok(mut stream) = TcpStream::connect_timeout(&address, Duration::from_millis(200)) else {
        return false;
    };
    let mut answer = String::new();
    stream.set_read_timeout(Some(Duration::from_secs(5))).is_ok()
        && stream.write_all(b"GET /moto-api/data.json HTTP/1.0\r\n\r\n").is_ok()
        && stream.take(64).read_to_string(&mut answer).is_ok()
        && answer.split(' ').nth(1) == Some("200")
}

#[cfg(test)]
mod tests {
    use super::Call;

    fn action(method: &str, url: &str, target: &str) -> String {
        let headers = [("X-Amz-Target".to_owned(), target.to_owned())].into();
        Call { method: method.to_owned(), url: url.to_owned(), headers }.action()
    }

    #[test]
    fn a_call_is_named_as_a_policy_names_it() {
        let s3 = "http://127.0.0.1:1/docs";
        for (call, named) in [
            (action("POST", "http://h/", "DynamoDB_20120810.GetItem"), "dynamodb:GetItem"),
            (action("POST", "http://h/", "AmazonSQS.DeleteMessage"), "sqs:DeleteMessage"),
            (action("POST", "http://h/", "AmazonSQS.DeleteMessageBatch"), "sqs:DeleteMessage"),
            (action("GET", &format!("{s3}/a/b.xml?x-id=GetObject"), ""), "s3:GetObject"),
            (action("HEAD", &format!("{s3}/a"), ""), "s3:GetObject"),
            (action("GET", &format!("{s3}?list-type=2&prefix=a"), ""), "s3:ListBucket"),
            (action("GET", &format!("{s3}/?list-type=2&prefix=a"), ""), "s3:ListBucket"),
            (action("PUT", &format!("{s3}?notification"), ""), "PUT /docs?notification"),
        ] {
            assert_eq!(call, named);
        }
    }
}
