//! Logins, option files, sockets, TLS, failover and Galera, on private servers.

use std::time::{Duration, Instant};

use sendoff_conformance::servers::{Authority, MySql, free_port};

use crate::program::folder::{Folder, RunOutput, TIMEOUT};

/// Runs `migrate` with the folder as its home.
fn migrate(folder: &Folder, url: &str, password: &str) -> RunOutput {
    let home = folder.path("").display().to_string();
    let unset = ["MYSQL_DEFAULTS_FILE", "MYSQL_HOST", "MYSQL_TCP_PORT", "MYSQL_UNIX_PORT"];
    let mut variables = unset.map(|name| (name, "")).to_vec();
    variables.extend([("HOME", home.as_str()), ("MYSQL_PWD", password)]);
    let output = folder.run_with(&["migrate", "--store", url], &variables);
    assert!(!output.err.contains("panicked"), "{output:?}");
    output
}

#[test]
fn urls_and_option_files_connect_as_the_client_does() {
    let authority = Authority::new().unwrap();
    let server = MySql::start_with_tls(&authority, &["db.test"], &[]).unwrap();
    let (root, folder) = (server.create_database("shop").unwrap(), Folder::new());
    migrate(&folder, &root, "").ok();
    let user = "CREATE USER app@'127.0.0.1' IDENTIFIED BY 'a #b';
        GRANT ALL ON shop.* TO app@'127.0.0.1'; SELECT @@socket";
    let socket = server.execute("shop", user).unwrap().trim().to_owned();
    let (app, ca) = (root.replace("root@", "app@"), server.ca_file().display().to_string());
    let (port, closed) = (server.port(), free_port().unwrap());
    folder.write("other.pem", Authority::new().unwrap().pem());
    let login = "[mysqld]\nuser=no\n[client]\nuser = app\npassword = \"a #b\" # note\n";
    let whole = format!("{login}host=127.0.0.1\nport={port}");
    let elsewhere = format!("{login}host=127.0.0.1\nport={closed}");
    let strict = format!("{login}ssl-ca=other.pem");
    for (url, file, password, error) in [
        (format!("{root}?ssl-mode=VERIFY_CA&ssl-ca={ca}"), "", "", ""),
        (format!("{root}?ssl-mode=verify_ca&ssl-ca=other.pem"), "", "", "certificate"),
        (format!("{root}?ssl-ca={ca}"), "", "", "certificate"),
        (format!("{root}?ssl-mode=verify_ca"), "", "", "add ssl-ca"),
        (format!("{root}?unix_socket={socket}&ssl-mode=required"), "", "", ""),
        (format!("{root}?connection_limit=5"), "", "", ""),
        (format!("{root}?sslidentity=a.p12"), "", "", "`sslidentity`"),
        (root.replace('@', &format!("@127.0.0.1:{closed},")), "", "", ""),
        (app.clone(), "", "", "Access denied"),
        (app.clone(), "", "a #b", ""),
        (app.clone(), elsewhere.as_str(), "", ""),
        (app.clone(), strict.as_str(), "", "certificate"),
        ("mysql:///shop".to_owned(), whole.as_str(), "", ""),
        (root.clone(), "[client]\npassword=stray", "", ""),
    ] {
        folder.write(".my.cnf", file);
        let output = migrate(&folder, &url, password);
        assert!(
            (output.code == 0) == error.is_empty() && output.err.contains(error),
            "{url}: {output:?}"
        );
    }
}

#[test]
fn a_statement_that_timed_out_is_ended_and_a_demoted_primary_is_left() {
    use sendoff_core::store::{OutboxAdmin, OutboxStore};
    use sendoff_stores::mysql::{MySqlOptions, MySqlStore};

    let servers = [MySql::start().unwrap(), MySql::start().unwrap()];
    let folder = Folder::new();
    for server in &servers {
        migrate(&folder, &server.create_database("shop").unwrap(), "").ok();
    }
    let [old, new] = &servers;
    let url = format!("mysql://root:@127.0.0.1:{},127.0.0.1:{}/shop", old.port(), new.port());
    let wait_until = |holds: &dyn Fn() -> bool| {
        let started = Instant::now();
        while !holds() {
            assert!(started.elapsed() < TIMEOUT);
            std::thread::sleep(Duration::from_millis(50));
        }
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut options = MySqlOptions::default();
    options.admin_timeout = Duration::from_secs(2);
    let store = MySqlStore::open(&url, &options).unwrap();
    let is_idle = || runtime.block_on(store.is_idle(&[], Duration::ZERO));
    let set = |server: &MySql, sql: &str| drop(server.execute("shop", sql).unwrap());

    set(
        new,
        "SET GLOBAL read_only = ON; INSERT INTO sendoff_outbox (id, source, topic) VALUES ('1', 's', 't')",
    );
    is_idle().unwrap();
    set(old, "SET GLOBAL read_only = ON");
    wait_until(&|| is_idle().is_err_and(|error| error.kind() == sendoff_core::ErrorKind::ReadOnly));
    set(new, "SET GLOBAL read_only = OFF");
    wait_until(&|| {
        runtime.block_on(OutboxStore::backlog(&store, 9)).is_ok_and(|found| found.due == 1)
    });

    let slow = "DROP TABLE sendoff_schema_version; CREATE VIEW sendoff_schema_version AS
        SELECT BENCHMARK(1000000000000, CRC32(RAND())) AS version, '' AS checksum, 1 AS usable_from";
    set(new, slow);
    assert_eq!(
        runtime.block_on(store.schema()).unwrap_err().kind(),
        sendoff_core::ErrorKind::Timeout
    );
    let running = "SELECT COUNT(*) FROM information_schema.processlist
        WHERE info LIKE '%sendoff_schema_version%' AND id <> CONNECTION_ID()";
    wait_until(&|| new.execute("shop", running).unwrap().trim() == "0");
}

#[test]
fn galera_is_refused_until_the_url_confirms_a_single_writer() {
    let port = free_port().unwrap();
    let options = format!(
        "--binlog-format=ROW --innodb-autoinc-lock-mode=2 --wsrep-on=ON --wsrep-new-cluster
         --wsrep-provider=/usr/lib/galera/libgalera_smm.so --wsrep-cluster-address=gcomm://
         --wsrep-node-address=127.0.0.1:{port}
         --wsrep-provider-options=gmcast.listen_addr=tcp://127.0.0.1:{port};gcache.size=16M"
    );
    let server = MySql::start_with(&options.split_whitespace().collect::<Vec<_>>()).unwrap();
    let (url, folder) = (server.create_database("shop").unwrap(), Folder::new());
    let confirmed = format!("{url}?single-writer=true");
    let twice = confirmed.replace('@', &format!("@127.0.0.1:{},", server.port()));
    for (store, layout) in [(&twice, "none"), (&url, "none"), (&url, "babelqueue")] {
        let output = folder.run(&["migrate", "--store", store, "--layout", layout]);
        assert!(output.code != 0 && output.err.contains("Galera"), "{output:?}");
        assert!(output.err.contains("single-writer=true"), "{output:?}");
    }
    assert_eq!(server.execute("shop", "SHOW TABLES").unwrap(), "");

    migrate(&folder, &confirmed, "").ok();
    folder.run(&["migrate", "--store", &confirmed, "--layout", "babelqueue"]).ok();
    let send = "INSERT INTO sendoff_outbox (id, source, topic) VALUES ('1', 's', 't')";
    server.execute("shop", send).unwrap();
    folder.run(&["relay", "--store", &confirmed, "--to", "file:out.jsonl", "--once"]).ok();
    assert_eq!(super::ids(&folder.deliveries("out.jsonl")), ["1"]);
}
