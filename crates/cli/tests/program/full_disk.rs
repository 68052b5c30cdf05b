//! A log, an output or a target that cannot be written.

use std::fs::File;
use std::io::Write;
use std::net::TcpStream;
use std::process::Stdio;

use rustix::process::Signal;
use sendoff_conformance::servers::{Disk, free_port};
use serde_json::{Value, json};

use crate::program::folder::{Folder, Process, until};
use crate::program::http;
use crate::program::serve::TOKEN;
use crate::program::stores::on_each;

fn full() -> Stdio {
    File::options().write(true).open("/dev/full").unwrap().into()
}

fn closed() -> Stdio {
    std::io::pipe().unwrap().1.into()
}

#[cfg(feature = "script")]
#[test]
fn long_running_commands_need_neither_their_log_nor_their_output() {
    for (broken, format) in [(full as fn() -> Stdio, "text"), (closed, "json")] {
        let folder = Folder::with_store();
        let command = |line: &str| {
            let mut command = folder.command(&Vec::from_iter(line.split(' ')));
            // Every command logs an unknown variable.
            command.env("SENDOFF_STRAY", "1").env("SENDOFF_LOG_FORMAT", format);
            command.env("SENDOFF_SERVE_TOKENS", TOKEN).env("SENDOFF_HOST_TOKENS", TOKEN);
            command.stdout(broken()).stderr(broken());
            command
        };
        folder.run(&["send", "--topic", "t", "x"]).ok();
        Process::spawn_redirected(&mut command("relay --once --to file:out.jsonl")).wait().ok();
        assert_eq!(folder.deliveries("out.jsonl").len(), 1);

        for line in ["serve --listen 127.0.0.1:PORT", "console --port PORT", "host"] {
            let port = free_port().unwrap();
            let host = "db.url = 'sqlite:shop.db'\ntenant.acme.scripts = '.'";
            folder.write("host.toml", format!("{host}\nhttp.listen = '127.0.0.1:{port}'"));
            let mut server =
                Process::spawn_redirected(&mut command(&line.replace("PORT", &port.to_string())));
            until(line, || TcpStream::connect(("127.0.0.1", port)).is_ok() || !server.is_running());
            http::text(port, "/health/live");
            server.signal(Signal::TERM);
            server.wait().ok();
        }

        let (input, mut application) = std::io::pipe().unwrap();
        let output = File::create(folder.path("protocol")).unwrap();
        let _worker = Process::spawn_redirected(command("worker").stdin(input).stdout(output));
        let billing = json!({ "name": "billing", "topics": ["t"], "timeout_ms": 60_000 });
        let start =
            json!({ "type": "start", "protocol": 6, "concurrency": 1, "subscribers": [billing] });
        writeln!(application, "{start}").unwrap();
        folder.run(&["send", "--topic", "t", "--id", "order-7", "x"]).ok();
        until("the worker delivers", || folder.read("protocol").contains("order-7"));
    }
}

fn stall(folder: &Folder, mode: &str, to: &str) -> Value {
    let variables =
        [("SENDOFF_RELAY_ALERT_EVERY", "100ms"), ("SENDOFF_RELAY_MODE", mode), ("SENDOFF_TO", to)];
    folder.run_with(&["status", "--json"], &variables).ok().json()["stall"].take()
}

fn blames_the_disk(stall: &Value) -> bool {
    assert!(!stall.to_string().contains("discard"), "{stall}");
    stall["cause"] == "target" && stall.to_string().contains("disk full")
}

#[test]
fn a_stored_outage_is_not_blamed_on_its_message() {
    on_each(|folder| {
        folder.run(&["send", "--topic", "t", "x"]).ok();
        let mut relay = folder.command(&["relay", "--mode", "row-locks", "--to", "stdout:"]);
        let _relay = Process::spawn_redirected(relay.stdout(full()));
        until("status says why", || blames_the_disk(&stall(folder, "row-locks", "stdout:")));
    });
}

#[test]
fn status_finds_the_full_disk_of_a_file_target() {
    const NAME: &str = "program::full_disk::status_finds_the_full_disk_of_a_file_target";
    let Some(disk) = Disk::small(NAME, "1m", false).unwrap() else { return };
    let folder = Folder::with_store();
    let to = format!("file:{}/out.jsonl", disk.folder().unwrap_or(&folder.path("")).display());
    disk.fill().unwrap();
    folder.run(&["send", "--topic", "t", "x"]).ok();
    let _relay = folder.start(&["relay", "--to", &to, "--attempts-max", "1"]);
    if disk.folder().is_some() {
        until("status says why", || blames_the_disk(&stall(&folder, "lanes", &to)));
    }
    disk.make_room().unwrap();
    until("it is published", || folder.run(&["status", "--json"]).json()["published"] == 1);
    assert!(folder.run(&["doctor", "--to", &to]).out.contains("is writable"));
}
