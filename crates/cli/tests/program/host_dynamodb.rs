//! `sendoff host` on DynamoDB, with the unchanged example scripts and a partner that replies with
//! files.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use sendoff_conformance::servers::Calls;
use tempfile::TempDir;

/// Generous enough for a loaded machine and an emulator that serves about 50 calls a second.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A temporary copy of the example, with its own table.
struct Fixture {
    folder: TempDir,
    url: String,
}

impl Fixture {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/host");
        fs::create_dir(folder.path().join("scripts")).unwrap();
        for script in fs::read_dir(example.join("scripts")).unwrap() {
            let script = script.unwrap();
            fs::copy(script.path(), folder.path().join("scripts").join(script.file_name()))
                .unwrap();
        }
        let line = Calls::start().unwrap();
        let url = format!("dynamodb://{}/scripts?endpoint={}", line.region(), line.url());
        let file = fs::read_to_string(example.join("host.toml")).unwrap();
        let file = file.replace("sqlite:host.db", &url);
        // Shorten the script limits, so that a killed host is taken over sooner.
        let file = file.replace("queue = true", "queue = true\nwall_ms = 3000\ncpu_ms = 1000");
        fs::write(folder.path().join("host.toml"), file).unwrap();
        Self { folder, url }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn sendoff(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sendoff"));
        command
            .args(arguments)
            .current_dir(self.folder.path())
            .env("AWS_ACCESS_KEY_ID", "local")
            .env("AWS_SECRET_ACCESS_KEY", "local");
        command
    }

    fn start(&self) -> Host {
        let log = fs::OpenOptions::new().create(true).append(true).open(self.path("log")).unwrap();
        let mut host = self
            .sendoff(&["host", "--config", "host.toml"])
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .unwrap();
        // It prints nothing until it has started.
        let started = host.stdout.as_mut().unwrap().read_exact(&mut [0]);
        let host = Host(host);
        assert!(started.is_ok(), "{}", self.log());
        host
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    fn answer(&self, arguments: &[&str]) -> String {
        let output = self.sendoff(arguments).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{arguments:?}: {errors}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn order(&self, batch: &str, names: &[String]) {
        let docs: Vec<String> =
            names.iter().map(|name| format!("\"{name}.xml\":\"<{name}>\"")).collect();
        let body = format!(r#"{{"batch":"{batch}","ref":"r-7","docs":{{{}}}}}"#, docs.join(","));
        self.answer(&["send", "--store", &self.url, "--topic", "acme.orders", &body]);
    }

    /// Replies to a document as the partner would, with a file named after it.
    fn partner(&self, batch: &str, doc: &str, answer: &str) {
        let folder = self.path("buckets/Acks").join(batch);
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join(format!("{doc}.json")), answer).unwrap();
    }

    fn wait(&self, what: &str, is: impl Fn() -> bool) {
        let begun = Instant::now();
        while !is() {
            assert!(begun.elapsed() < TIMEOUT, "{what}; the log:\n{}", self.log());
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

/// A host that is killed on drop.
struct Host(Child);

impl Drop for Host {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn example_scripts_on_dynamodb_survive_a_kill() {
    let fixture = Fixture::new();
    let mut host = fixture.start();
    let names: Vec<String> = (0..6).map(|n| format!("d{n}")).collect();
    fixture.order("batch-1", &names);
    for (n, name) in names.iter().enumerate() {
        let document = fixture.path("buckets/In/batch-1").join(format!("{name}.xml"));
        fixture.wait("the document is there", || document.exists());
        let answer = if n == 4 {
            r#"{"status":"no","error":"no such customer"}"#
        } else {
            r#"{"status":"ok"}"#
        };
        fixture.partner("batch-1", name, answer);
        if n == 2 {
            drop(host);
            host = fixture.start();
        }
    }
    fixture.wait("the barrier has gone on", || fixture.log().contains("5 of 6 went well"));
    let log = fixture.log();
    assert!(log.contains("d4.xml: no such customer"), "{log}");
    drop(host);
    let status = fixture.answer(&["status", "--store", &fixture.url, "--json"]);
    assert!(status.contains("\"quarantined\":0"), "{status}");
}

#[test]
fn unhandled_event_can_be_listed_and_discarded() {
    let fixture = Fixture::new();
    fs::write(fixture.path("scripts/router.lua"), "function on_route() return 'nobody' end")
        .unwrap();
    let _host = fixture.start();
    let send = ["send", "--store", &fixture.url, "--topic", "acme.x", "--id", "m-1", "x"];
    let refused = fixture.sendoff(&send).output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("--source"), "{refused:?}");
    fixture.answer(&[&send[..], &["--source", "shop"]].concat());
    let list = || fixture.answer(&["quarantine", "list", "--store", &fixture.url]);
    fixture.wait("it is quarantined", || list().contains("no script nobody"));
    fixture.answer(&["quarantine", "discard", "m-1", "--store", &fixture.url]);
    assert!(!list().contains("m-1"));
    let output = fixture.sendoff(&["retention", "--store", &fixture.url]).output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && stderr.contains("does not support retention"), "{stderr}");
}

#[test]
fn commands_work_without_optional_capabilities_or_name_the_missing_one() {
    let fixture = Fixture::new();
    let run = |arguments: &[&str]| {
        fixture.sendoff(arguments).args(["--store", &fixture.url]).output().unwrap()
    };
    assert_eq!(run(&["doctor"]).status.code(), Some(11), "the table does not exist yet");
    let send = ["send", "--topic", "t", "--source", "shop", "--id", "m-1", "x"];
    for arguments in [&["migrate"][..], &send, &["show", "m-1"], &["pauses"], &["doctor"]] {
        let output = run(arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    }
    for (arguments, missing) in [
        (&["pause", "--key", "k"][..], "pauses"),
        (&["retention"], "retention"),
        (&["tail"], "listing recent messages"),
        (&["relay", "--to", "stdout:", "--mode", "row-locks"], "row locks"),
        (&["status", "--layout", "messaging"], "external tables"),
    ] {
        let output = run(arguments);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains(&format!("does not support {missing}")), "{error}");
        assert_eq!(output.status.code(), Some(2));
    }
}

#[test]
fn reconcile_acknowledges_what_fits_and_reports_whether_more_remain() {
    const RECOVER: &str = "
        function on_queue()
          if native.barrier.status('b') == nil then
            native.barrier.create({ id = 'b', members = (native.bucket.In.list('')) })
          end
          local count, more = native.barrier.reconcile('b', { bucket = 'In', member = function(key) return key end })
          print(`acknowledged {count}, more {more}, pending {native.barrier.status('b').pending}`)
          if more then native.queue.send('recover', {}) end
        end";

    let fixture = Fixture::new();
    let settings = fs::read_to_string(fixture.path("host.toml")).unwrap();
    let settings = settings
        .replace("wall_ms = 3000", "wall_ms = 60000")
        .replace(r#""folder:buckets/In""#, "{ url = 'folder:buckets/In', events = false }");
    fs::write(fixture.path("host.toml"), settings).unwrap();
    fs::write(fixture.path("scripts/router.lua"), "function on_route() return 'recover' end")
        .unwrap();
    fs::write(fixture.path("scripts/recover.lua"), RECOVER).unwrap();
    fs::create_dir_all(fixture.path("buckets/In")).unwrap();
    for number in 0..19 {
        fs::write(fixture.path(&format!("buckets/In/{number}")), "{}").unwrap();
    }

    let _host = fixture.start();
    fixture.answer(&["send", "--store", &fixture.url, "--topic", "acme.x", "{}"]);

    // The creation uses one of the first call's ten operations. The rest fill the second call exactly.
    for line in ["acknowledged 9, more true, pending 10", "acknowledged 10, more nil, pending 0"] {
        fixture.wait(line, || fixture.log().contains(line));
    }
}
