//! The driver registry, and the commands that open stores through it.

use std::sync::Arc;

use rustix::process::Signal;
use sendoff_brokers::target_drivers;
use sendoff_conformance::servers::{fresh_database, pooled};
use sendoff_core::ErrorKind;
use sendoff_core::backend::{Driver, Options, Store};
use sendoff_core::memory::MemoryStore;
use sendoff_stores::{StoreDriver, store_drivers};

use crate::program::folder::{Folder, Process, until};

#[derive(Debug)]
struct OutboxOnly;

impl Driver for OutboxOnly {
    type Output = Store;

    fn example(&self) -> &'static str {
        "memory:"
    }

    fn open(&self, _: &str, _: &Options) -> sendoff_core::Result<Store> {
        Ok(Store::new(Arc::new(MemoryStore::default())))
    }
}

impl StoreDriver for OutboxOnly {
    fn check(&self, _: &str) -> sendoff_core::Result<()> {
        Ok(())
    }
}

#[test]
fn a_registered_driver_takes_over_its_schemes_and_has_only_what_it_declares() {
    let mut drivers = store_drivers();
    drivers.register_disabled(&["memory"], "in-memory");
    let error = drivers.driver("memory:").unwrap_err().to_string();
    assert!(error.contains("--features in-memory"), "{error}");
    drivers.register(&["memory", "sqlite"], Arc::new(OutboxOnly));
    for url in ["memory:", "sqlite:"] {
        let error = drivers.open(url, &Options::default()).unwrap().pauses().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().contains("does not support pauses"), "{error}");
    }
}

#[test]
fn the_registry_rejects_misspelt_and_invalid_settings_without_quoting_secrets() {
    for (key, text) in
        [("webhook.secret", "hush"), ("webhook.secrets", "hush"), ("webhook.private", "no")]
    {
        let options = Options::default().set(key, text);
        let error = target_drivers().open("http://127.0.0.1:1/", &options).unwrap_err();
        assert!(error.to_string().contains(key), "{error}");
        assert!(!format!("{error} {options:?}").contains("hush"), "{error}");
    }
}

fn write_host(folder: &Folder, url: &str, more: &str) {
    std::fs::create_dir_all(folder.path("scripts")).unwrap();
    folder.write("scripts/default.lua", "function on_queue(event) end");
    let text = format!("[db]\nurl = '{url}'\n{more}\n[tenant.acme]\nscripts = 'scripts'\n");
    folder.write("host.toml", text);
}

#[cfg(feature = "script")]
#[test]
fn the_host_runs_in_its_own_schema_behind_pgbouncer() {
    let (folder, direct) = (Folder::new(), fresh_database().unwrap());
    let settings = "[postgres]\nschema = 'in_file'\npooler = 'transaction'";
    write_host(&folder, &pooled(&direct).unwrap(), settings);
    folder.write("sendoff.toml", format!("store = '{direct}'\npostgres.schema = 'other'"));
    for (schema, arguments) in
        [("in_file", &["host"][..]), ("in_flag", &["host", "--schema", "in_flag"])]
    {
        let mut command = folder.command(arguments);
        command.env("SENDOFF_POSTGRES_SCHEMA", "other");
        let mut host = Process::spawn(command);
        until("the host has started", || {
            assert!(host.is_running(), "{}", host.err());
            host.out().contains("Ctrl-C")
        });
        let send = ["send", "--schema", schema, "--topic", "acme.x", "--lines"];
        folder.feed(&send, "{}\n".repeat(20).as_bytes()).ok();
        until("the script has handled every message", || {
            assert!(!host.err().contains("prepared statement"), "{}", host.err());
            folder.run(&["status", "--schema", schema, "--json"]).ok().json()["published"] == 20
        });
        host.signal(Signal::TERM);
        assert!(host.wait().ok().out.contains("20 events handled, 0 failed"));
    }
    for unused in ["sendoff", "other"] {
        assert_eq!(folder.run(&["status", "--schema", unused]).code, 5);
    }
}

#[cfg(feature = "script")]
#[test]
fn the_host_takes_a_sqlite_path_literally_as_released() {
    let folder = Folder::new();
    write_host(&folder, "sqlite:host.db?mode=rwc", "");
    let mut host = folder.start(&["host"]);
    until("the host has started", || {
        assert!(host.is_running(), "{}", host.err());
        host.out().contains("Ctrl-C")
    });
    assert!(folder.path("host.db?mode=rwc").exists());
}

#[cfg(feature = "script")]
#[test]
fn host_distinguishes_missing_changed_and_newer_schemas() {
    for (change, kind) in [
        ("DELETE FROM sendoff_schema_version", "schema_missing"),
        ("UPDATE sendoff_schema_version SET checksum = 'x'", "schema_changed"),
        (
            "INSERT INTO sendoff_schema_version (version, applied_at, checksum) VALUES (999, 0, '')",
            "schema_too_new",
        ),
    ] {
        let folder = Folder::with_store();
        write_host(&folder, "sqlite:shop.db", "migrate = false");
        folder.database().execute(change, []).unwrap();
        let output = folder.run(&["host", "--json"]);
        assert_eq!((output.code, output.error()["kind"].as_str()), (5, Some(kind)), "{output:?}");
    }
}

#[cfg(feature = "script")]
#[test]
fn a_bad_store_setting_in_the_hosts_file_is_reported_with_its_line() {
    let folder = Folder::new();
    for setting in ["synchronous = 'off'", "sync = 'full'"] {
        write_host(&folder, "sqlite:host.db", &format!("[sqlite]\n{setting}"));
        let output = folder.run(&["host"]);
        assert!(output.code == 2 && output.err.contains("host.toml:4"), "{output:?}");
    }
}
