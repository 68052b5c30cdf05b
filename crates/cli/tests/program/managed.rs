//! What a managed database imposes: no superuser, and passwords that expire.

use rustix::process::Signal;
use sendoff_conformance::servers::{MySql, Postgres, PostgresConfig};

use crate::program::folder::{Folder, Process, until};

/// A server whose database `shop` belongs to an ordinary role, which needs a password.
fn postgres(wal_level: &str) -> (Postgres, Folder) {
    let hba = "host all owner all scram-sha-256\nhost all all all trust\nlocal all all trust\n";
    let server = Postgres::start_with(PostgresConfig {
        settings: vec![("wal_level".to_owned(), wal_level.to_owned())],
        files: vec![("pg_hba.conf".to_owned(), hba.to_owned())],
        ..PostgresConfig::default()
    })
    .unwrap();
    let role = "CREATE ROLE owner LOGIN CREATEROLE REPLICATION PASSWORD 'first-s3cret'";
    server.execute("postgres", role).unwrap();
    server.execute("postgres", "CREATE DATABASE shop OWNER owner").unwrap();
    let folder = migrated(&format!("postgres://owner@127.0.0.1:{}/shop", server.port()));
    (server, folder)
}

fn migrated(url: &str) -> Folder {
    let folder = Folder::new();
    let rest = "to = 'file:out.jsonl'\npassword_command = 'cat token # s3cret'";
    folder.write("sendoff.toml", format!("store = '{url}'\n{rest}"));
    let refused = folder.run(&["migrate"]);
    assert!(refused.code == 1 && refused.err.contains("password_command"), "{refused:?}");
    folder.write("token", "first-s3cret\r\n");
    folder.run(&["migrate"]).ok();
    assert!(!folder.run(&["config", "show"]).ok().out.contains("s3cret"));
    folder
}

/// `expire` changes the password to `second-s3cret` and ends the relay's connections.
fn outlives_its_password(folder: &Folder, mode: &str, send: impl Fn(&str), expire: impl Fn()) {
    folder.write("out.jsonl", "");
    let relay = folder.start(&["relay", "--mode", mode]);
    send("before");
    until("the first message arrives", || folder.read("out.jsonl").contains("before"));
    folder.write("token", "");
    expire();
    until("the failing command is reported", || relay.err().contains("it printed nothing"));
    folder.write("token", "second-s3cret");
    send("after");
    until("the second message arrives", || folder.read("out.jsonl").contains("after"));
    relay.signal(Signal::TERM);
    assert!(!relay.wait().ok().err.contains("s3cret"));
}

#[test]
fn an_ordinary_owner_sets_up_wal_mode_and_outlives_its_password() {
    let (server, folder) = postgres("logical");
    let sql = |sql: &str| drop(server.execute("shop", sql).unwrap());
    folder.run(&["wal", "init"]).ok();
    folder.run(&["roles", "--emitter", "app", "--apply"]).ok();
    folder.run(&["migrate", "--layout", "babelqueue"]).ok();
    sql("CREATE ROLE reports LOGIN IN ROLE pg_read_all_data");
    let advice = folder.run(&["doctor", "--mode", "wal"]).out;
    assert!(advice.contains("their SELECT") && !advice.contains("REVOKE"), "{advice}");

    let emit = |topic: &str| sql(&format!("SET ROLE app; SELECT sendoff.emit('{topic}')"));
    outlives_its_password(&folder, "wal", emit, || {
        sql("ALTER ROLE owner PASSWORD 'second-s3cret'");
        sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'owner'");
    });
}

#[cfg(feature = "script")]
#[test]
fn the_host_runs_the_password_command_of_the_environment_unless_it_has_a_password() {
    let (_server, folder) = postgres("replica");
    let host = |login: &str, password_command: &str, variables: &[(&str, &str)]| {
        let url = folder.store().replace("owner", login);
        folder.write("host.toml", format!("db.url = '{url}'\ntenant.acme.scripts = '.'"));
        let mut command = folder.command(&["host"]);
        command.env("SENDOFF_PASSWORD_COMMAND", password_command).envs(variables.iter().copied());
        let mut host = Process::spawn(command);
        until("it starts or fails", || !host.out().is_empty() || !host.is_running());
        if host.is_running() {
            host.signal(Signal::TERM);
        }
        host.wait()
    };
    host("owner", "cat token", &[]).ok();
    let failed = host("owner", "false", &[]);
    assert!(failed.code == 1 && failed.err.contains("running password_command"), "{failed:?}");
    host("owner:first-s3cret", "touch ran", &[]).ok();
    assert!(!folder.path("ran").exists());
    let warned = host("owner", "echo other", &[("PGPASSWORD", "first-s3cret")]).ok();
    assert!(warned.err.contains("SENDOFF_PASSWORD_COMMAND is ignored"), "{warned:?}");
}

#[test]
fn a_mysql_relay_outlives_its_password() {
    let server = MySql::start_with(&["--log-bin-trust-function-creators"]).unwrap();
    server.create_database("shop").unwrap();
    let sql = |sql: &str| server.execute("shop", sql).unwrap();
    sql("CREATE USER owner IDENTIFIED BY 'first-s3cret'; GRANT ALL ON shop.* TO owner");
    let folder = migrated(&format!("mysql://owner:replaced@127.0.0.1:{}/shop", server.port()));
    let send = |topic: &str| drop(folder.run(&["send", "--topic", topic, "body"]).ok());
    outlives_its_password(&folder, "lanes", send, || {
        sql("ALTER USER owner IDENTIFIED BY 'second-s3cret'");
        for id in sql("SELECT id FROM information_schema.processlist WHERE user = 'owner'").lines()
        {
            // It may have closed meanwhile.
            drop(server.execute("shop", &format!("KILL {id}")));
        }
    });
}

#[test]
fn doctor_advises_only_what_the_role_can_do() {
    let (server, folder) = postgres("replica");
    let doctor = |more: &[&str]| folder.run(&[&["doctor", "--mode", "wal"], more].concat()).out;
    assert!(doctor(&["--store", &server.url()]).contains("ALTER SYSTEM SET wal_level"));
    let advice = doctor(&[]);
    assert!(advice.contains("wal_level = logical") && !advice.contains("ALTER SYSTEM"), "{advice}");

    server.execute("shop", "CREATE ROLE neon_superuser").unwrap();
    let advice = doctor(&[]);
    assert!(advice.contains("Neon project settings") && !advice.contains("fsync"), "{advice}");
}
