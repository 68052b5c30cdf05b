//! Completions, man pages and help.

use std::process::Command;

use crate::program::folder::Folder;

#[test]
fn completions_name_every_command_for_every_shell() {
    let folder = Folder::new();
    for shell in ["bash", "zsh", "fish"] {
        let output = folder.run(&["completions", shell]).ok();
        for command in [
            "up",
            "verify",
            "migrate",
            "send",
            "relay",
            "status",
            "show",
            "quarantine",
            "barrier",
            "reconcile",
            "serve",
        ] {
            assert!(output.out.contains(command), "{shell} does not know {command}");
        }
        folder.write(shell, &output.out);
    }
    // bash is always available, so use it to check the script's syntax.
    let read = Command::new("bash").arg("-n").arg(folder.path("bash")).status();
    assert!(read.unwrap().success());
}

#[test]
fn man_pages_cover_nested_commands_and_settings() {
    let folder = Folder::new();
    folder.run(&["man", "man/man1"]).ok();
    let page = |name: &str| std::fs::read_to_string(folder.path(&format!("man/man1/{name}.1")));
    assert!(page("sendoff").unwrap().contains("Exit codes:"));
    assert!(page("sendoff-relay").unwrap().contains("SENDOFF_STORE"));
    assert!(page("sendoff-barrier-create").is_ok());
    assert_eq!(folder.run(&["man", "man/man1/sendoff.1"]).code, 2);
}

#[test]
fn help_and_version_succeed_and_an_unknown_command_fails() {
    let folder = Folder::new();
    let help = folder.run(&["--help"]).ok();
    assert!(help.out.contains("Exit codes:"), "{}", help.out);
    let lists = |command| help.out.contains(&format!("\n  {command} "));
    assert_eq!(["messages", "console"].map(lists), [true; 2]);
    assert_eq!(["show", "tail", "resend", "quarantine"].map(lists), [false; 4]);
    assert!(folder.run(&["--version"]).ok().out.starts_with("sendoff "));
    assert_eq!(folder.run(&["relai"]).code, 2);
    let json = folder.run(&["relai", "--json"]);
    assert_eq!(json.code, 2);
    assert_eq!(json.error()["kind"], "invalid");
}
