//! A store's URL means to a command what it means to the application's driver.

use std::path::PathBuf;

use sendoff_stores::{resolve_url, store_drivers};
use serde_json::Value;

use crate::program::folder::Folder;
use crate::program::stores::postgres;

fn vectors(name: &str) -> Vec<Value> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/vectors.json");
    let all: Value = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    all[name].as_array().unwrap().clone()
}

/// Replaces `HERE` by the folder's absolute path, without its first slash.
fn expand(folder: &Folder, text: &str) -> String {
    text.replace("HERE", folder.path("").to_str().unwrap().trim_matches('/'))
}

/// An empty file is a database without tables.
fn create_database(folder: &Folder, name: &str) -> PathBuf {
    let path = folder.path(&expand(folder, name));
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, "").unwrap();
    path
}

#[test]
fn jdbc_tls_parameters_combine_as_in_their_driver() {
    for case in vectors("jdbc_tls") {
        let [driver, query, expected] =
            ["driver", "query", "mode"].map(|key| case[key].as_str().unwrap());
        let url = sendoff_stores::translate_url(&format!("jdbc:{driver}://db/shop?{query}"));

        let mode = match url.rsplit_once("sslmode=").map_or("prefer", |(_, mode)| mode) {
            "disabled" => "disable",
            "preferred" => "prefer",
            "required" => "require",
            "verify_ca" => "verify-ca",
            "verify_identity" => "verify-full",
            mode => mode,
        };
        assert_eq!(mode, expected, "{case}: {url}");

        // A root file turns the check on, and the store refuses a driver's own parameter.
        let has_roots = query.contains("ca.pem") && expected.starts_with("verify");
        assert_eq!(url.contains("ca.pem"), has_roots, "{case}: {url}");
        let others = url.split(['?', '&']).skip(1).filter(|pair| !pair.starts_with("sslmode="));
        assert_eq!(others.count(), usize::from(has_roots), "{case}: {url}");
    }
}

#[test]
fn other_forms_of_address_are_translated() {
    for (given, expected) in [
        ("jdbc:postgresql:shop?user=u", "postgres://localhost/shop?user=u"),
        ("pgsql://u@db/shop", "postgres://u@db/shop"),
        ("mysql-connector://u@db/shop", "mysql://u@db/shop"),
        ("jdbc:mariadb://db/shop?localSocket=/run/m", "mysql://db/shop?socket=/run/m"),
        ("mysql://u:p@%2Frun%2Fm/shop", "mysql://u:p@localhost/shop?socket=%2Frun%2Fm"),
        ("u:p@tcp(:3307)/shop", "mysql://u:p@127.0.0.1:3307/shop"),
        ("jdbc:postgresql://db/?PGDBNAME=shop&PGPORT=1", "postgres://db/?dbname=shop&port=1"),
        (
            "jdbc:mariadb://address=(host=a)(port=1)(type=primary),address=(host=::1)/shop",
            "mysql://a:1,[::1]:3306/shop",
        ),
        (
            "postgresql+psycopg://u@/shop?host=a:1&host=b&host=c%3A3",
            "postgres://u@/shop?host=a&port=1&host=b&port=5432&host=c&port=3",
        ),
    ] {
        assert_eq!(resolve_url(given), expected);
        store_drivers().driver(expected).unwrap().check(expected).unwrap();
    }
}

#[test]
fn a_host_with_settings_of_its_own_is_refused() {
    let url = resolve_url("jdbc:mysql://address=(host=db)(sslMode=VERIFY_CA)/shop");
    let error = store_drivers().driver(&url).unwrap().check(&url).unwrap_err();
    assert!(error.to_string().contains("host:port"), "{error}");
}

#[test]
fn a_plus_sign_separates_postgres_options() {
    let folder = postgres();
    let url = format!("{}?options=-c+search_path%3Dshop+-c+work_mem%3D8MB", folder.store());
    folder.run(&["status", "--store", &url]).ok();
}

#[test]
fn every_command_opens_the_applications_sqlite_file() {
    for case in vectors("sqlite_files") {
        let folder = Folder::new();
        for name in case["files"].as_array().unwrap() {
            create_database(&folder, name.as_str().unwrap());
        }
        let url = expand(&folder, case["url"].as_str().unwrap());

        // Unlike `migrate`, this command cannot create a file outside the folder.
        let before = folder.run(&["status", "--json", "--store", &url]);
        assert_ne!(before.error()["kind"], "not_found", "{case}: {before:?}");
        folder.run(&["migrate", "--store", &url]).ok();

        let opened = format!("sqlite:{}", case["opens"].as_str().unwrap());
        for store in [&url, &opened] {
            folder.run(&["status", "--store", store]).ok();
        }
    }
}

#[test]
fn a_url_that_can_name_two_sqlite_files_is_refused_with_both() {
    let folder = Folder::new();
    let url = expand(&folder, "sqlite:///HERE/shop.db");
    let migrate = || folder.run(&["migrate", "--store", &url]);
    let assert_refused = || {
        let output = migrate();
        let both = expand(&folder, "can mean sqlite:/HERE/shop.db or sqlite:HERE/shop.db");
        assert!(output.code != 0 && output.err.contains(&both), "{output:?}");
    };

    // Either file could be created.
    std::fs::create_dir_all(folder.path(&expand(&folder, "HERE"))).unwrap();
    assert_refused();
    assert!(!folder.path("shop.db").exists());

    create_database(&folder, "shop.db");
    assert_eq!(migrate().ok().err, "");

    let other = create_database(&folder, "HERE/shop.db");
    assert_refused();

    // The absolute path may be on a new volume.
    std::fs::remove_file(folder.path("shop.db")).unwrap();
    assert_refused();
    assert!(!folder.path("shop.db").exists());
    assert_eq!(other.metadata().unwrap().len(), 0);
}

#[test]
fn a_database_in_memory_does_not_become_a_file() {
    let folder = Folder::new();
    for url in ["file:shop?mode=memory&cache=shared", "jdbc:sqlite::memory:", "sqlite:///:memory:"]
    {
        let output = folder.run(&["status", "--store", url]);
        assert!(output.err.contains("in-memory"), "{url}: {output:?}");
    }
}
