//! `examples/partner`: its host and its stand-in partner, on free ports.

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use sendoff_conformance::cases::scaled;
use sendoff_conformance::servers::{free_port, fresh_database};
use serde_json::Value;

use crate::program::folder::{Folder, Process, until};
use crate::program::http::exchange;

const SQLITE: &str = "sqlite:host.db";
const SECRETS: [(&str, &str); 2] =
    [("PARTNER_CLIENT_SECRET", "hush-client"), ("PARTNER_SIGNING_KEY", "hush-signing")];
/// How those and the partner's tokens begin.
const SECRET_PREFIXES: [&str; 2] = ["hush-", "access-token-"];
/// A second run would overwrite the report unnoticed, so each run also writes a file of its own.
const COUNT_RUNS: &str = "
local report = on_queue
function on_queue(ctx, event)
  report(ctx, event)
  native.bucket.Reports.put(`runs/{event.barrier}/{native.uuid.v4()}`, '')
end";
const REPORT: [&str; 4] = [
    "004711;accepted;F-004711;",
    "004712;accepted;C-004712;",
    "004713;accepted;F-004713;",
    r#"004714;rejected;;"{""code"":17,""messages"":[""unknown SKU;\nsee catalogue"",null]}""#,
];
const READ: &str = r#"partner: read 004711: 3 x TENT-2 for Bäckerei Süd at 2027-03-26T07:00:00Z
partner: read 004712: 12 x STOVE-1 for Café "Nord"; Lager & Küche at 2027-03-30T06:00:00Z
partner: read 004713: 1 x TENT-4 for Sporthaus Ost at 2027-03-31T12:30:00Z
partner: read 004714: 2 x KAYAK-9 for Campingplatz West at 2027-04-01T07:00:00Z
"#;

struct Example {
    host: Option<Process>,
    partner: Process,
    folder: Folder,
    store: String,
    port: u16,
    /// The output of the hosts that were killed.
    earlier_logs: String,
}

impl Example {
    /// Copies the example and starts its partner.
    fn new(store: &str, deadline_s: u32) -> Self {
        let (folder, port) = (Folder::new(), free_port().unwrap());
        let changes = [
            ("127.0.0.1:8090", format!("127.0.0.1:{port}")),
            (SQLITE, store.to_owned()),
            ("DEADLINE_S = 60", format!("DEADLINE_S = {deadline_s}")),
        ];
        let partner_port = free_port().unwrap().to_string();
        let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/partner");
        let mut files = ["host.toml", "partner.py", "week-12.csv"].map(str::to_owned).to_vec();
        for directory in ["scripts", "scripts/lib"] {
            fs::create_dir(folder.path(directory)).unwrap();
            for entry in fs::read_dir(example.join(directory)).unwrap() {
                files.push(format!("{directory}/{}", entry.unwrap().file_name().display()));
            }
        }
        for name in files.iter().filter(|name| example.join(name).is_file()) {
            let text = fs::read_to_string(example.join(name)).unwrap();
            // Split first, because a new port or URL may contain the partner's default port.
            let change = |part: &str| {
                changes.iter().fold(part.to_owned(), |text, (old, new)| text.replace(old, new))
            };
            let parts: Vec<String> = text.split("8091").map(change).collect();
            folder.write(name, parts.join(&partner_port));
        }
        folder.write("scripts/report.luau", folder.read("scripts/report.luau") + COUNT_RUNS);

        let mut command = Command::new("python3");
        command.arg(folder.path("partner.py")).envs(SECRETS);
        let partner = Process::spawn(command);
        let (store, earlier_logs) = (store.to_owned(), String::new());
        let example = Self { host: None, partner, folder, store, port, earlier_logs };
        example.wait_for("partner: listening");
        example
    }

    fn start(&mut self, variables: &[(&str, &str)]) {
        let mut command = self.folder.command(&["host", "--log-level", "debug"]);
        command.envs(SECRETS).envs(variables.iter().copied());
        let host = Process::spawn(command);
        let host = self.host.insert(host);
        until("the host is up", || host.out().contains("Ctrl-C") || !host.is_running());
        assert!(host.is_running(), "{}", host.err());
    }

    fn kill(&mut self) {
        let host = self.host.take().unwrap();
        host.signal(Signal::KILL);
        let output = host.wait();
        self.earlier_logs.extend([output.out, output.err]);
    }

    fn log(&self) -> String {
        let host = self.host.as_ref().map(Process::err).unwrap_or_default();
        format!("{}{host}{}{}", self.earlier_logs, self.partner.out(), self.partner.err())
    }

    fn wait_for(&self, text: &str) {
        until(text, || self.log().contains(text));
    }

    fn exists(&self, key: &str) -> bool {
        self.folder.path("buckets").join(key).is_file()
    }

    fn read(&self, key: &str) -> String {
        until(key, || self.exists(key));
        self.folder.read(&format!("buckets/{key}"))
    }

    fn upload(&self, key: &str, bytes: impl AsRef<[u8]>) {
        self.folder.write(&format!("buckets/{key}"), bytes);
    }

    fn query(&self, arguments: &[&str]) -> Value {
        self.folder.run(&[arguments, &["--store", &self.store, "--json"]].concat()).ok().json()
    }

    /// Waits until only deadlines are left in the outbox, and returns the rows of a batch's report.
    fn finish(&self, batch: &str) -> Vec<String> {
        let report = self.read(&format!("reports/{batch}.csv"));
        until("the outbox is drained", || {
            let status = self.query(&["status"]);
            assert_eq!(status["quarantined"], 0);
            ["due", "retrying", "postponed", "held"].iter().all(|state| status[state] == 0)
        });
        let runs = fs::read_dir(self.folder.path("buckets/reports/runs").join(batch)).unwrap();
        let mut runs: Vec<_> = runs.map(|run| run.unwrap().path()).collect();
        // A kill can leave a temporary file behind.
        runs.retain(|run| run.extension().is_none());
        assert_eq!(runs.len(), 1, "runs of the continuation: {runs:?}");
        let rows = report.strip_prefix("\u{feff}Order;Status;Reference;Reason\r\n").unwrap();
        rows.lines().map(str::to_owned).collect()
    }

    /// Searches the database and the logs for any of the texts.
    fn has_stored_or_logged(&self, texts: &[&str]) -> bool {
        let mut bytes = self.log().into_bytes();
        if self.store == SQLITE {
            for name in ["host.db-wal", "host.db"] {
                bytes.extend(fs::read(self.folder.path(name)).unwrap());
            }
        } else {
            let mut dump = Command::new("pg_dump");
            dump.arg(&self.store);
            bytes.extend(Process::spawn(dump).wait().ok().out.bytes());
        }
        let all = String::from_utf8_lossy(&bytes);
        texts.iter().any(|text| {
            // `pg_dump` writes binary columns in hex.
            let hex: Vec<String> = text.bytes().map(|byte| format!("{byte:02x}")).collect();
            all.contains(text) || all.contains(&hex.concat())
        })
    }
}

impl Drop for Example {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}

/// Where the batch is when the host is killed.
#[derive(Debug, Clone, Copy)]
enum Stage {
    Documents,
    Answers,
    Report,
}

impl Stage {
    /// A directory in place of this file keeps the batch at this stage.
    fn obstacle(self) -> &'static str {
        match self {
            Self::Documents => "buckets/documents/week-12/004713.xml",
            Self::Answers => "buckets/answers/week-12.004713.xml",
            Self::Report => "buckets/reports/week-12.csv",
        }
    }

    fn reach(self, example: &Example) {
        match self {
            Self::Documents => {
                example.wait_for("partner: took week-12");
                for order in ["004711", "004712", "004714"] {
                    example.read(&format!("documents/week-12/{order}.xml"));
                }
                example.wait_for("Is a directory");
                assert!(!example.exists("documents/week-12/READY"));
            }
            Self::Answers => {
                example.wait_for("004712 was already answered");
                let status = ["barrier", "status", "week-12", "--tenant", "acme"];
                until("two orders are answered", || example.query(&status)["resolved"] == 2);
                // If it counted, the report would show this order as accepted.
                let unsigned = br#"{"batch": "week-12", "order": "004714", "status": "accepted"}"#;
                let path = "/v1/tenants/acme/callbacks/answer";
                let (head, _) = exchange(example.port, "POST", path, "", unsigned);
                assert!(head.starts_with("HTTP/1.1 401 "), "{head}");
            }
            Self::Report => example.wait_for("week-12: 3 accepted, 1 rejected, 0 unanswered"),
        }
    }
}

fn finishes_once(store: &str, kills: &[Stage]) {
    let mut example = Example::new(store, 3600);
    for stage in kills {
        fs::create_dir_all(example.folder.path(stage.obstacle())).unwrap();
    }
    example.start(&[]);
    // A sent request may be deleted, so the partner is paused while the outbox is searched.
    example.partner.signal(Signal::STOP);
    example.upload("orders/week-12.csv", example.folder.read("week-12.csv"));
    until("the login is stored", || example.has_stored_or_logged(&["client_credentials"]));
    assert!(!example.has_stored_or_logged(&SECRET_PREFIXES));
    example.partner.signal(Signal::CONT);
    for stage in kills {
        stage.reach(&example);
        example.kill();
        assert!(!example.exists("reports/week-12.csv"), "{stage:?}");
        fs::remove_dir(example.folder.path(stage.obstacle())).unwrap();
        example.start(&[]);
    }
    example.wait_for("partner: finished week-12");
    assert_eq!(example.finish("week-12"), REPORT);
    // The partner reads every document as soon as it sees the marker, and fails if one is missing.
    let expected =
        format!("partner: listening\npartner: took week-12\n{READ}partner: finished week-12\n");
    assert_eq!(example.partner.out(), expected);
    example.kill();
    assert!(!example.has_stored_or_logged(&SECRET_PREFIXES));
}

#[test]
fn a_batch_finishes_once_through_kills() {
    use Stage::{Answers, Documents, Report};
    let quick: &[&[Stage]] = &[&[Documents, Answers]];
    let full: &[&[Stage]] = &[&[Documents], &[Answers], &[Report], &[Documents, Answers, Report]];
    for kills in scaled(quick, full) {
        finishes_once(SQLITE, kills);
        if scaled(false, true) {
            finishes_once(&fresh_database().unwrap(), kills);
        }
    }
}

#[test]
fn bad_repeated_and_refused_files_end_with_a_reason() {
    let mut example = Example::new(SQLITE, 3600);
    example.start(&[]);
    let orders = example.folder.read("week-12.csv");
    example.upload("orders/a.csv", orders.replace("2027 14:30", "27 14:30"));
    let error = example.read("reports/a.csv.error.txt");
    assert_eq!(error, "line 4: Delivery must look like 31.03.2027 14:30\n");
    assert!(!example.folder.path("buckets/documents/a").exists());

    // The correction is in Windows-1252, which has no byte order mark.
    let corrected: Vec<u8> = orders.chars().filter_map(|c| u8::try_from(c).ok()).collect();
    example.upload("orders/a.csv", &corrected);
    example.wait_for(READ);
    until("the error is withdrawn", || !example.exists("reports/a.csv.error.txt"));
    // The host takes the same bytes, rewritten in place at once, for the same upload.
    example.upload("orders/a.tmp", &corrected);
    let path = |name: &str| example.folder.path("buckets/orders").join(name);
    fs::rename(path("a.tmp"), path("a.csv")).unwrap();
    example.wait_for("a was already sent");
    example.upload("orders/a.csv", orders.replace(";12;", ";13;"));
    let error = example.read("reports/a.csv.error.txt");
    assert_eq!(error, "another file was already sent under this name\n");
    assert_eq!(example.finish("a"), REPORT);

    example.upload("orders/b.csv", orders.replace(";12;", ";1200;"));
    let assert_refused = |rows: Vec<String>, reason: &str| {
        let refused = rows.iter().filter(|row| row.contains(";rejected;") && row.contains(reason));
        assert_eq!(refused.count(), 4, "{rows:?}");
    };
    assert_refused(example.finish("b"), "over the credit limit");
    example.kill();
    example.start(&[("PARTNER_CLIENT_SECRET", "hush-outdated")]);
    example.upload("orders/c.csv", &orders);
    assert_refused(example.finish("c"), "the login at");
}

#[test]
fn the_deadline_reports_an_order_that_is_never_answered() {
    let mut example = Example::new(SQLITE, 1);
    example.start(&[]);
    let orders = "Order;Customer;SKU;Quantity;Delivery\r\n1;Ost;LOST;1;31.03.2027 14:30\r\n";
    example.upload("orders/a.csv", orders);
    example.read("reports/a.csv");
    let late = r#"<OrderResponse batch="a" order="1"><Status>accepted</Status></OrderResponse>"#;
    example.upload("answers/late.xml", late);
    example.wait_for("a: ignored an answer for 1");
    assert_eq!(example.finish("a"), ["1;unanswered;;"]);
}
