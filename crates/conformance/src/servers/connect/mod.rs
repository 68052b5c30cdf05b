//! A standalone Kafka Connect worker with Debezium's PostgreSQL connector, on loopback.

use std::io::{self, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::folder::Folder;
use super::kafka::KafkaAccess;
use super::port::free_port;
use super::postgres::Postgres;
use super::process::Process;
use super::program::{Account, jar_folder};

const TIMEOUT: Duration = Duration::from_secs(300);

/// A private worker. Dropping it stops it and deletes its offsets.
#[derive(Debug)]
pub struct Connect {
    process: Process,
    port: u16,
    folder: Folder,
}

#[expect(clippy::missing_errors_doc, reason = "every call fails with the worker's response or log")]
impl Connect {
    /// Starts a worker with these JVM options.
    pub fn start(kafka: &KafkaAccess, jvm: &[&str]) -> io::Result<Self> {
        let (folder, port) = (Folder::new(&Account::Own)?, free_port()?);
        let own = format!("bootstrap.servers={}\nlisteners=http://127.0.0.1:{port}", kafka.hosts());
        let properties = [include_str!("worker.properties"), &own].concat();
        fs::write(folder.path().join("worker.properties"), properties)?;
        let mut java = Command::new("java");
        java.args(jvm).args(["-XX:-UsePerfData", "-Djava.net.preferIPv4Stack=true"]);
        java.args(["-Djava.io.tmpdir=.", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]);
        java.arg("-cp").arg(jar_folder("connect")?.join("*")).current_dir(folder.path());
        java.args(["org.apache.kafka.connect.cli.ConnectStandalone", "worker.properties"]);
        let log = folder.path().join("connect.log");
        let process = Process::start(java, folder.pid_file("connect"), &log, |_| true)?;
        let connect = Self { process, port, folder };
        connect.wait(|| Ok(connect.request("GET", "/health", "").is_ok()))?;
        Ok(connect)
    }

    /// A connector for `public.outboxevent` in `database`, with a slot of that name.
    /// `options` has further `name=value` pairs, separated by whitespace.
    #[must_use]
    pub fn outbox_connector(postgres: &Postgres, database: &str, options: &str) -> Value {
        let mut connector = json!({
            "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
            "database.hostname": "127.0.0.1",
            "database.port": postgres.port(),
            "database.user": "postgres",
            "database.dbname": database,
            "topic.prefix": database,
            "slot.name": database,
            "plugin.name": "pgoutput",
            "table.include.list": "public.outboxevent",
            "transforms": "outbox",
            "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter",
        });
        for (name, value) in options.split_whitespace().filter_map(|pair| pair.split_once('=')) {
            connector[name] = value.into();
        }
        connector
    }

    /// Creates or updates a connector, resumes it, and waits until it streams from its slot.
    pub fn run(&self, postgres: &Postgres, connector: &Value) -> io::Result<()> {
        let name = slot(connector);
        self.request("PUT", &format!("/connectors/{name}/config"), &connector.to_string())?;
        self.request("PUT", &format!("/connectors/{name}/resume"), "")?;
        self.wait(|| self.check().and_then(|()| is_streaming(postgres, name)))
    }

    /// Stops a connector, which keeps its offsets, and waits until its slot is free.
    pub fn stop(&self, postgres: &Postgres, connector: &Value) -> io::Result<()> {
        let name = slot(connector);
        self.request("PUT", &format!("/connectors/{name}/stop"), "")?;
        self.wait(|| Ok(!is_streaming(postgres, name)?))
    }

    /// Fails if a connector or task has failed.
    pub fn check(&self) -> io::Result<()> {
        let status = self.request("GET", "/connectors?expand=status", "")?;
        if status.contains("\"FAILED\"") { Err(io::Error::other(status)) } else { Ok(()) }
    }

    /// The worker's properties file.
    #[must_use]
    pub fn properties(&self) -> PathBuf {
        self.folder.path().join("worker.properties")
    }

    /// The JVM's process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    fn request(&self, method: &str, path: &str, body: &str) -> io::Result<String> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let headers = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
        write!(stream, "{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}")?;
        let response = io::read_to_string(stream)?;
        if response.split(' ').nth(1).is_some_and(|status| status.starts_with('2')) {
            Ok(response)
        } else {
            Err(io::Error::other(response))
        }
    }

    fn wait(&self, done: impl Fn() -> io::Result<bool>) -> io::Result<()> {
        let begun = Instant::now();
        while !done()? {
            if begun.elapsed() > TIMEOUT {
                let log = fs::read_to_string(self.folder.path().join("connect.log"))?;
                return Err(io::Error::other(format!("Kafka Connect timed out; its log: {log}")));
            }
            thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }
}

impl Drop for Connect {
    fn drop(&mut self) {
        // The usual SIGQUIT only makes a JVM print its threads.
        drop(self.process.signal(Signal::KILL));
    }
}

fn slot(connector: &Value) -> &str {
    connector["slot.name"].as_str().unwrap_or("debezium")
}

fn is_streaming(postgres: &Postgres, slot: &str) -> io::Result<bool> {
    let sql = format!(
        "SELECT 1 FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid \
         WHERE slot_name = '{slot}' AND state <> 'startup'"
    );
    Ok(postgres.execute("postgres", &sql)?.trim() == "1")
}
