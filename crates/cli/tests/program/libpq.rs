//! Gives psql and Sendoff the same connection string, variables and files, and compares what the
//! server sees.

use std::process::Command;

use sendoff_conformance::cases::scaled;
use sendoff_conformance::servers::{Postgres, PostgresConfig, free_port};

use crate::program::certificates::{self, Verdict};
use crate::program::folder::{Folder, Process, RunOutput, until};

const FILES: &str = r#"
mkdir -p good/.postgresql bad/.postgresql sockets
cp ca.crt good/.postgresql/root.crt; cp other.crt bad/.postgresql/root.crt
cp client.crt good/.postgresql/postgresql.crt; cp client.key good/.postgresql/postgresql.key
printf '%s\n' '#*:*:*:*:no' '*:1:*:*:no' 'localhost:*:postgres:scram:p\:a s@s' '*:*:*:*:no' >pass
cp pass open-pass; chmod 644 open-pass; chmod 600 pass; cp pass good/.pgpass
printf '[a]\nuser=no\n[shop]\n# note\n user=tls\nuser=no\n[bad]\nuser = tls\n' >good/.pg_service.conf
printf '[shop]\nuser=clear\n' >pg_service.conf
chmod 755 .; chmod 777 sockets
"#;

const HBA: &str = "local all all trust\nhost all postgres all trust\n\
    host all scram all scram-sha-256\nhostssl all certified all cert\n\
    hostssl all tls all trust\nhostnossl all clear all trust\n";

/// Every insert fails with a description of its connection.
const REPORT: &str = "
    CREATE USER scram SUPERUSER PASSWORD 'p:a s@s'; CREATE USER certified SUPERUSER;
    CREATE USER tls SUPERUSER; CREATE USER clear SUPERUSER;
    CREATE FUNCTION public.report() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
      RAISE '<<%>>', (SELECT concat_ws(' ', session_user, coalesce(version, 'plaintext'), client_dn,
                        current_setting('application_name'), current_setting('work_mem'))
                        FROM pg_stat_ssl WHERE pid = pg_backend_pid());
    END $$;
    CREATE TRIGGER report BEFORE INSERT ON sendoff.outbox EXECUTE FUNCTION public.report()";

struct Clients {
    server: Postgres,
    folder: Folder,
}

impl Clients {
    fn new(folder: Folder) -> Self {
        let mut script = Command::new("sh");
        script.args(["-ec", FILES]).current_dir(folder.path(""));
        Process::spawn(script).wait().ok();
        let sockets = folder.path("sockets").display().to_string();
        let settings =
            [("ssl", "on"), ("ssl_ca_file", "ca"), ("unix_socket_directories", &sockets)];
        folder.write("hba", HBA);
        let files = [
            ("server.crt", "san.crt"),
            ("server.key", "san.key"),
            ("ca", "ca.crt"),
            ("pg_hba.conf", "hba"),
        ];
        let server = Postgres::start_with(PostgresConfig {
            fsync: false,
            settings: settings.map(|(name, value)| (name.into(), value.into())).into(),
            files: files.map(|(name, from)| (name.into(), folder.read(from))).into(),
        })
        .unwrap();
        folder.run(&["migrate", "--store", &server.url()]).ok();
        server.execute("postgres", REPORT).unwrap();
        Self { server, folder }
    }

    fn serve(&self, certificate: &str) {
        for suffix in ["crt", "key"] {
            let pem = self.folder.read(&format!("{certificate}.{suffix}"));
            std::fs::write(self.server.data().join(format!("server.{suffix}")), pem).unwrap();
        }
        let query = |sql| self.server.execute("postgres", sql).unwrap();
        let before = query("SELECT pg_conf_load_time()");
        query("SELECT pg_reload_conf()");
        until("it has reloaded", || query("SELECT pg_conf_load_time()") != before);
    }

    /// What the server saw, or "refused". The variables keep every default on the private server.
    fn run(&self, mut command: Command, variables: &str) -> (String, RunOutput) {
        let defaults = format!(
            "HOME=.;PGSYSCONFDIR=.;PGHOST=localhost;PGHOSTADDR=127.0.0.1;PGPORT={};\
             PGUSER=postgres;PGDATABASE=postgres;PGAPPNAME=app;{variables}",
            self.server.port()
        );
        command.current_dir(self.folder.path("")).env_clear();
        command.envs(defaults.split(';').filter_map(|pair| pair.split_once('=')));
        let output = Process::spawn(command).wait();
        let seen = output.err.split_once("<<").and_then(|(_, rest)| rest.split_once(">>"));
        (seen.map_or("refused", |(seen, _)| seen).to_owned(), output)
    }

    fn sendoff(&self, string: &str, variables: &str) -> (String, RunOutput) {
        self.run(self.folder.command(&["send", "--store", string, "--topic", "t", "x"]), variables)
    }

    /// Each line is `part of the result | connection string | variables`, or a certificate to serve.
    fn agree(&self, table: &str) {
        let table = table
            .replace("$PORT", &self.server.port().to_string())
            .replace("$DOWN", &free_port().unwrap().to_string())
            .replace("$SOCKETS", &self.folder.path("sockets").display().to_string());
        let mut differences = Vec::new();
        for (number, line) in table.trim().lines().enumerate() {
            let cells: Vec<_> = line.split('|').map(str::trim).chain([""]).collect();
            let [expected, string, variables, ..] = cells[..] else {
                self.serve(cells[0]);
                continue;
            };
            let mut psql = Command::new(Postgres::psql().unwrap());
            psql.args(["-Xw", "-d", string, "-c", "INSERT INTO sendoff.outbox DEFAULT VALUES"]);
            let (theirs, ours) = (self.run(psql, variables), self.sendoff(string, variables));
            if ours.0 != theirs.0 || !ours.0.contains(expected) {
                differences.push(format!("{number}: {line}\n{}{}", theirs.1.err, ours.1.err));
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }
}

#[test]
fn strings_variables_and_files_mean_what_they_mean_to_psql() {
    let clients = Clients::new(certificates::few());
    clients.agree(
        r"
        postgres TLSv1.3 app | postgresql://
        scram      | postgres://scram:p%3Aa%20s%40s@127.0.0.1:$PORT/postgres | PGPORT=$DOWN;PGHOSTADDR=
        scram      | postgres://tls@localhost/no?user=scram&password=p:a%20s@s&dbname=postgres
        scram      | user = scram  password='p:a s@s' channel_binding=require
        refused    | user=scram password=p:a\ s@s channel_binding=require sslmode=disable
        it's 7MB   | application_name='it\'s' | PGOPTIONS=-c work_mem=7MB
        scram      | user=scram | PGPASSWORD=p:a s@s
        refused    | user=scram password=wrong | PGPASSWORD=p:a s@s
        scram      | user=scram | HOME=good
        scram      | user=scram passfile=pass
        refused    | user=scram host=other.test | PGPASSFILE=pass
        refused    | user=scram | PGPASSFILE=open-pass
        tls        | service=shop | HOME=good
        tls        | postgres:// | PGSERVICE=shop;PGSERVICEFILE=good/.pg_service.conf
        clear      | service=shop
        postgres   | service=shop user=postgres
        refused    | service=bad | HOME=good
        refused    | service=missing
        plaintext  | postgres:///postgres?host=$SOCKETS&sslmode=verify-full | PGHOSTADDR=
        postgres   | host=127.0.0.1,127.0.0.1 port=$DOWN,$PORT hostaddr=''
        refused    | port=$PORT,$PORT
        postgres   | client_encoding=utf8 gssencmode=disable keepalives_count=3 sslsni=0 host=''
        postgres   | target_session_attrs=primary connect_timeout=30 tcp_user_timeout=9000
        postgres   | target_session_attrs=prefer-standby
        refused    | target_session_attrs=standby
        refused    | postgres:// | PGTARGETSESSIONATTRS=read-only
        refused    | sslnonsense=1",
    );
    // psql rejects the first three, and has `require_auth` only from version 16.
    for (string, expected) in [
        ("postgres://?schema=public&pgbouncer=true&connection_limit=1&serverVersion=16", "<<postg"),
        ("pool_max_conns=5 TimeZone=UTC", "<<postg"),
        ("dbnme=shop", "unsupported parameter `dbnme`"),
        ("user=scram passfile=pass require_auth=md5,scram-sha-256", "<<scram"),
        ("user=scram passfile=pass require_auth=!scram-sha-256", "method is not allowed"),
        ("require_auth=scram-sha-256 sslmode=disable", "method is not allowed"),
    ] {
        let (_, output) = clients.sendoff(string, "");
        assert!(output.err.contains(expected), "{string}: {output:?}");
    }
}

#[test]
fn tls_settings_are_as_strong_as_in_psql() {
    Clients::new(certificates::few()).agree(
        "
        plaintext       | sslmode=allow
        tls TLS         | sslmode=allow user=tls
        clear plaintext | sslmode=prefer user=clear
        refused         | user=clear | PGSSLMODE=require
        refused         | user=clear | PGREQUIRESSL=1
        refused         | postgres://clear@?ssl=true
        plaintext       | sslmode=disable sslrootcert=ca.crt | PGSSLMODE=verify-full
        refused         | postgres:// | PGSSLMODE=verify-full
        TLSv1.3         | postgres:// | PGSSLMODE=verify-full;PGSSLROOTCERT=ca.crt
        refused         | sslmode=verify-ca | SSL_CERT_FILE=ca.crt
        refused         | sslmode=verify-ca sslrootcert=system host=other.test | SSL_CERT_FILE=ca.crt
        refused         | sslmode=require | HOME=bad
        CN=certified    | sslmode=verify-full user=certified | HOME=good
        CN=certified    | user=certified | PGSSLCERT=client.crt;PGSSLKEY=client.key
        TLSv1.2         | ssl_max_protocol_version=TLSv1.2
        TLS             | sslmode=verify-ca sslrootcert=ca.crt host=other.test
        TLS             | sslmode=verify-full sslrootcert=ca.crt host=a.db.test
        refused         | sslmode=verify-full sslrootcert=ca.crt host=a.b.db.test
        refused         | sslmode=verify-full sslrootcert=ca.crt host=127.0.0.1
        CN=certified    | user=certified sslcert=client.crt sslkey=locked.key sslpassword=sesame
        refused         | user=certified sslcert=client.crt sslkey=locked.key sslpassword=wrong
        refused         | sslcert=stranger.crt sslkey=stranger.key
        plaintext       | sslcert=stranger.crt sslkey=stranger.key ssl_max_protocol_version=TLSv1.2
        TLS             | sslrootcert=ca.crt sslcrl=pass",
    );
}

#[test]
fn a_weak_mode_with_the_systems_roots_gets_a_warning_because_a_release_accepted_it() {
    let clients = Clients::new(certificates::few());
    let (_, output) = clients.sendoff("sslmode=require sslrootcert=system", "SSL_CERT_FILE=ca.crt");
    assert!(
        output.err.contains("<<postg") && output.err.contains("using verify-full"),
        "{output:?}"
    );
}

#[test]
fn certificates_get_the_verdict_of_psql() {
    let (mut table, mut served) = (String::new(), "");
    for case in certificates::cases() {
        if std::mem::replace(&mut served, case.chain) != case.chain {
            table += &format!("{served}\n");
        }
        let crl = match case.crl {
            Some(folder) if folder.ends_with(".d") => format!("sslcrldir={folder}"),
            file => file.map(|file| format!("sslcrl={file}")).unwrap_or_default(),
        };
        let files = format!("sslrootcert={} {crl} host={}", case.roots, case.host);
        let if_at_least = |least| if case.verdict >= least { "TLS" } else { "refused" };
        let checked = if_at_least(Verdict::WrongName);
        let modes = [
            (if_at_least(Verdict::Valid), format!("{files} sslmode=verify-full")),
            (checked, format!("{files} sslmode=verify-ca")),
            (checked, format!("{files} sslmode=require")),
            ("TLS", "sslmode=prefer".to_owned()),
            ("TLS", "sslmode=allow user=tls".to_owned()),
            ("plaintext", format!("{files} sslmode=disable")),
            (checked, format!("{files} sslmode=require ssl_max_protocol_version=TLSv1.2")),
            ("TLS", "sslmode=require".to_owned()),
        ];
        for (expected, string) in modes.iter().take(scaled(1, modes.len())) {
            table += &format!("{expected} | {string}\n");
        }
    }
    let clients = Clients::new(certificates::all());
    clients.agree(&table);
    clients.agree(
        "
        common-address
        TLS     | sslmode=verify-full sslrootcert=ca.crt host=127.0.0.1
        sha512
        scram   | user=scram passfile=pass channel_binding=require
        sha1
        scram   | user=scram passfile=pass channel_binding=require
        pss
        scram   | user=scram passfile=pass channel_binding=require
        ed25519
        refused | user=scram passfile=pass channel_binding=require",
    );
    let (_, output) = clients.sendoff("user=scram passfile=pass channel_binding=require", "");
    assert!(output.err.contains("signed with RSA or ECDSA"), "{output:?}");

    // psql refuses all of these. Release 0.1.2 accepted the first three.
    for (chain, string, expected, says) in [
        ("by-mid", "sslmode=verify-full sslrootcert=mid.crt", "TLS", "add the root CA"),
        ("san", "sslmode=prefer user=tls sslrootcert=other.crt", "TLS", "ignores the root"),
        ("san", "sslmode=allow user=tls sslrootcert=other.crt", "TLS", "ignores the root"),
        ("san", "sslmode=verify-ca sslrootcert=mid.crt", "refused", "not trusted"),
        ("by-unmarked", "sslmode=verify-ca sslrootcert=unmarked.crt", "refused", "not trusted"),
        ("by-old-mid", "sslmode=verify-ca sslrootcert=old-mid.crt", "refused", "not trusted"),
    ] {
        clients.serve(chain);
        let (seen, output) = clients.sendoff(string, "");
        assert!(seen.contains(expected) && output.err.contains(says), "{string}: {output:?}");
    }
}

#[test]
fn a_connection_string_shows_no_password_even_in_the_wrong_place() {
    let (folder, port) = (Folder::new(), free_port().unwrap());
    for string in [
        format!("postgres://u:hush\"hush@127.0.0.1:{port}/d"),
        format!("host=127.0.0.1 port={port} password='hush@ hush'"),
        format!("Host=127.0.0.1;Port={port};Password=hush"),
    ] {
        folder.write("lease.toml", format!("[relay]\nlease = {string:?}"));
        folder.write("db.toml", format!("db = {string:?}"));
        folder.write("queue.toml", format!("db.url = {string:?}\nqueue.url = {string:?}"));
        for line in [
            "status",
            "doctor --json",
            "config show",
            "roles --apply",
            "status --layout babelqueue",
            "status {}",
            "status --json={}",
            "status --json --config {}",
            "relay --lease={}",
            "relay --to {}",
            "status --config lease.toml",
            "host --config db.toml",
            "host --config queue.toml",
        ] {
            let mut command = folder.command(&[]);
            command.args(line.split(' ').map(|word| word.replace("{}", &string)));
            command.env("SENDOFF_STORE", &string);
            let output = Process::spawn(command).wait();
            assert_eq!(output.code == 0, line == "config show", "{line}: {output:?}");
            assert!(!format!("{output:?}").contains("hush"), "{line}: {output:?}");
        }
    }
}
