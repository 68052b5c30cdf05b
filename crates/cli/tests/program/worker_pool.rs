//! `sendoff worker` and the other commands connect as the application's pool does.

use std::process::Command;

use sendoff_conformance::servers::{Postgres, PostgresConfig, mysql_execute};
use serde_json::{Value, json};

use crate::program::folder::{Folder, until};
use crate::program::mysql::Shop;
use crate::program::stores::postgres;
use crate::program::worker::{Application, run, send, start};

fn with_pool(command: Command, pool: Value) -> Application {
    let mut line = start(&json!({}));
    line["pool"] = pool;
    Application::spawn(command, &line)
}

/// Starts a worker on `store`, and answers its probe from the database of `pool`.
fn probed(store: &Folder, pool: &Folder) -> Application {
    let mut application = with_pool(store.command(&["worker"]), json!({}));
    answer_probe(&mut application, pool);
    application
}

fn answer_probe(application: &mut Application, pool: &Folder) {
    let url = pool.store();
    let dialect = url.split(':').next().unwrap();

    let probe = application.next("probe");
    let sql = probe["sql"].as_str().unwrap();
    let value: String = match dialect {
        "sqlite" => pool.database().query_row(sql, [], |row| row.get(0)).unwrap(),
        "mysql" => mysql_execute(&url, sql).unwrap(),
        _ => String::from_utf8(
            Command::new("psql").args([&url, "-XAtc", sql]).output().unwrap().stdout,
        )
        .unwrap(),
    };
    application.write(&json!({ "type": "probe", "value": value.trim() }));
}

fn on_server(server: &Postgres) -> Folder {
    let folder = Folder::new();
    folder.write("sendoff.toml", format!("store = '{}'", server.create_database("shop").unwrap()));
    run(&folder, "migrate");
    folder
}

fn check_told_apart(own: &Folder, other: &Folder) {
    let error = probed(own, other).next("error")["error"].to_string();
    for folder in [own, other] {
        assert!(error.contains(folder.store().rsplit(['/', ':']).next().unwrap()), "{error}");
    }
    assert_eq!(run(own, "subscribers")["subscribers"], json!([]));

    probed(own, own).next("ready");
}

#[test]
fn a_worker_takes_nothing_until_its_pool_has_answered() {
    let folder = Folder::with_store();
    send(&folder, "a1");

    let mut application = with_pool(folder.command(&["worker"]), json!({}));
    application.next("probe");
    application.write(&json!({ "type": "probe" }));
    until("it says why it waits", || application.relay.err().contains("pool has not answered"));
    assert_eq!(run(&folder, "subscribers")["subscribers"], json!([]));

    answer_probe(&mut application, &folder);
    assert_eq!(application.next("deliver")["messages"][0]["id"], "a1");
}

#[test]
fn a_worker_that_only_registers_asks_nothing_and_takes_nothing() {
    let folder = Folder::with_store();
    send(&folder, "a1");

    let mut line = start(&json!({}));
    line["pool"] = json!({});
    line["register_only"] = json!(true);
    let mut application = Application::spawn(folder.command(&["worker"]), &line);
    assert_eq!(application.read()["type"], "ready");

    let billing = run(&folder, "subscribers")["subscribers"][0].take();
    assert_eq!((&billing["name"], &billing["workers"]), (&json!("billing"), &json!(0)));
    application.stop();
}

#[test]
fn a_worker_refuses_another_database() {
    check_told_apart(&Folder::with_store(), &Folder::with_store());
    check_told_apart(&postgres(), &postgres());
    check_told_apart(&Shop::migrated().folder, &Shop::migrated().folder);
}

#[test]
fn another_server_schema_or_dialect_is_another_outbox() {
    let servers = [(); 2].map(|()| Postgres::start().unwrap());
    let [own, other] = servers.each_ref().map(on_server);
    check_told_apart(&own, &other);
    for (dialect, schema, named) in
        [("postgres", "jobs", "schema jobs"), ("mysql", "sendoff", "mysql")]
    {
        let pool = json!({ "dialect": dialect, "schema": schema });
        let error = with_pool(own.command(&["worker"]), pool).next("error").to_string();
        assert!(error.contains(named), "{error}");
    }
}

/// `revoke` takes away the login `old`, and ends its sessions.
fn check_rotation(folder: &Folder, [old, new]: [&str; 2], revoke: impl Fn()) {
    let store = folder.store();
    let (dialect, address) = (store.split(':').next().unwrap(), store.rsplit('@').next().unwrap());
    let url = |user| format!("{dialect}://{user}:secret-{user}@{address}?tuning=1");
    let empty = Folder::new();
    let mut command = empty.command(&["worker"]);
    command.env("SENDOFF_POOL_URL", url(old));
    let mut application = with_pool(command, json!({}));
    answer_probe(&mut application, folder);
    application.next("ready");
    revoke();
    for (user, ready) in [(old, false), (new, true)] {
        until(&format!("the worker reports ready: {ready}"), || {
            let line = application.read();
            if line["type"] == "credentials" {
                application.write(&json!({ "type": "credentials", "url": url(user) }));
            }
            line == json!({ "type": "health", "ready": ready })
        });
    }
    send(folder, "a1");
    assert_eq!(application.next("deliver")["messages"][0]["id"], "a1");
    assert!(!application.relay.err().contains("secret"));
}

#[test]
fn a_worker_follows_its_pools_new_login_on_postgres() {
    let rules = "local all all trust\nhost all postgres 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 password\n";
    let files = vec![("pg_hba.conf".to_owned(), rules.to_owned())];
    let server =
        Postgres::start_with(PostgresConfig { files, ..PostgresConfig::default() }).unwrap();
    let (folder, users) = (on_server(&server), ["monday", "tuesday"]);
    for user in users {
        folder.sql(&format!("CREATE ROLE {user} LOGIN SUPERUSER PASSWORD 'secret-{user}'"));
    }
    check_rotation(&folder, users, || {
        folder.sql("ALTER ROLE monday PASSWORD NULL");
        folder.sql("SELECT pg_sleep(1); SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'monday'");
    });
}

#[test]
fn a_worker_follows_its_pools_new_login_on_mysql() {
    let shop = Shop::migrated();
    let (folder, [old, new]) = (&shop.folder, [(); 2].map(|()| format!("u{}", fastrand::u64(..))));
    for user in [&old, &new] {
        folder.sql(&format!(
            "CREATE USER {user} IDENTIFIED BY 'secret-{user}'; GRANT ALL ON * TO {user}"
        ));
    }
    check_rotation(folder, [&old, &new], || {
        folder.sql(&format!("ALTER USER {old} IDENTIFIED BY 'revoked'; DO SLEEP(1)"));
        let sessions =
            format!("SELECT id FROM information_schema.processlist WHERE user = '{old}'");
        for id in mysql_execute(&folder.store(), &sessions).unwrap().lines() {
            // The session may have ended by itself.
            let _ = mysql_execute(&folder.store(), &format!("KILL {id}"));
        }
    });
}

#[test]
fn every_command_takes_a_drivers_connection_string() {
    let (folder, shop) = (postgres(), Shop::migrated());
    let (postgres, mysql) = (folder.store(), shop.folder.store());
    let (login, rest) = mysql.trim_start_matches("mysql://").rsplit_once('@').unwrap();
    for url in [
        format!("{postgres}?ssl=false&schema=app"),
        postgres.replacen("postgres", "postgresql+psycopg", 1),
        postgres.replacen("postgres", "jdbc:p6spy:postgresql", 1) + "?channelBinding=prefer",
        format!("{login}@tcp({}?parseTime=true", rest.replace('/', ")/")),
        "file:shop.db?_txlock=immediate".to_owned(),
    ] {
        for command in ["migrate", "migrate --print", "subscribers", "status", "relay --once"] {
            run(&folder, &format!("{command} --store {url}"));
        }
    }
    for (query, layout, expected) in
        [("sslaccept=strict", "none", "TLS"), ("schema=app", "messaging", "search_path")]
    {
        let output = folder.run(&[
            "migrate",
            "--json",
            "--layout",
            layout,
            "--store",
            &format!("{postgres}?{query}"),
        ]);
        assert!(output.error().to_string().contains(expected), "{output:?}");
    }
}
