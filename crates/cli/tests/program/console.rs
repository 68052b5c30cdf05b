//! The console in Chromium. The scenarios are in `tests/browser/scenarios.py`.

use std::process::Command;

use crate::program::folder::Folder;

fn run(scenario: &str) {
    let folder = Folder::new();
    let output = Command::new(sendoff_conformance::servers::python("browser").unwrap())
        .args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/browser/scenarios.py")])
        .args([env!("CARGO_BIN_EXE_sendoff"), scenario])
        .current_dir(folder.path(""))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn an_operator_breaks_the_demo_and_watches_it_recover() {
    run("demo");
}

#[test]
fn markup_stays_text_on_every_page_of_a_host() {
    run("markup");
}

#[test]
fn a_relay_of_an_external_table_and_a_server_have_a_console() {
    run("servers");
}

#[test]
fn capped_counts_are_marked_and_a_confirmation_counts_in_full() {
    run("large");
}
