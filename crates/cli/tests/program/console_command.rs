//! `sendoff console`.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;

use rustix::process::Signal;
use serde_json::Value;

use crate::program::folder::{Folder, Process, until};
use crate::program::http;

#[test]
fn the_printed_link_logs_in_to_a_store_or_a_table() {
    let folder = Folder::with_store();
    folder.run(&["migrate", "--layout", "messaging"]).ok();
    for layout in ["none", "messaging"] {
        let console = folder.start(&["console", "--port=0", "--json", "--layout", layout]);
        until("it listens", || console.out().ends_with('\n'));
        let started: Value = serde_json::from_str(&console.out()).unwrap();
        let port = started["port"].as_u64().unwrap().try_into().unwrap();
        assert_eq!(http::request(port, "GET", "/v1/status", b"").0, 401);
        let (page, ticket) = started["login"].as_str().unwrap().split_once('#').unwrap();
        assert_eq!(page, format!("http://127.0.0.1:{port}/console/login"));
        http::text_with(port, "/console", &http::log_in(port, ticket));
        console.signal(Signal::TERM);
        console.wait().ok();
    }
}

#[test]
fn a_browser_starts_only_at_a_terminal() {
    for (rest, opens) in [("", true), ("--no-browser", false), ("| cat", false)] {
        let folder = Folder::with_store();
        folder.write("opened", "");
        folder.write("browser", "#!/bin/sh\ncat \"$1\" > opened\n");
        std::fs::set_permissions(folder.path("browser"), PermissionsExt::from_mode(0o700)).unwrap();
        let mut command = folder.at_terminal(&format!("console --port=0 {rest}"));
        command.env("BROWSER", folder.path("browser"));
        let (console, mut keyboard) = Process::spawn_with_input(command);
        until("it listens", || console.out().contains("Ctrl-C"));
        let is_open = || folder.read("opened").contains("/console/login#");
        until("the browser has the link", || !opens || is_open());
        keyboard.write_all(b"\x03").unwrap();
        console.wait();
        assert_eq!(is_open(), opens, "{rest}");
    }
}
