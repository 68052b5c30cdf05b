//! Apache Kafka on loopback: a single broker, or a cluster of three.

mod access;

use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::sync::Mutex;
use std::{fs, io};

use rustix::process::Signal;

pub use access::{KafkaAccess, KafkaRecord};

use self::access::LISTENERS;
use super::authority::Authority;
use super::folder::Folder;
use super::port::free_port;
use super::process::{Process, pause_pid};
use super::program::{Account, jar_folder};
use super::shared::shared;

/// Points the tests at the [folder](KafkaAccess::folder) of a [`Kafka`] that is already running.
pub const KAFKA_FOLDER: &str = "SENDOFF_TEST_KAFKA_FOLDER";

/// A broker to share: the one in [`KAFKA_FOLDER`], or else one that lives as long as this process.
///
/// # Errors
/// Those of [`Kafka::start`].
pub fn kafka() -> io::Result<KafkaAccess> {
    static SHARED: Mutex<Option<Kafka>> = Mutex::new(None);
    let folder = |kafka: &Kafka| kafka.folder().display().to_string();
    KafkaAccess::read(shared(KAFKA_FOLDER, &SHARED, Kafka::start, folder)?.as_ref())
}

/// A private broker. Dropping it stops it and deletes its data.
#[derive(Debug)]
pub struct Kafka {
    process: Option<Process>,
    access: KafkaAccess,
    optimized: bool,
    folder: Folder,
}

impl Kafka {
    /// Starts a broker on a JVM that is tuned to start quickly.
    ///
    /// # Errors
    /// Kafka is not installed, or does not start.
    pub fn start() -> io::Result<Self> {
        start_nodes(1, false).map(|mut nodes| nodes.remove(0))
    }

    /// Starts a broker with the optimizing compiler on, for benchmarks.
    ///
    /// # Errors
    /// Those of [`Kafka::start`].
    pub fn start_optimized() -> io::Result<Self> {
        start_nodes(1, true).map(|mut nodes| nodes.remove(0))
    }

    /// Kills it with SIGKILL.
    ///
    /// # Errors
    /// The signal cannot be sent.
    pub fn kill(&mut self) -> io::Result<()> {
        self.process.take().map_or(Ok(()), |process| process.end(Signal::KILL))
    }

    /// Starts it again with the same data and ports, and waits until all partitions have a leader.
    ///
    /// # Errors
    /// It does not start.
    pub fn restart(&mut self) -> io::Result<()> {
        self.kill()?;
        self.spawn()?;
        self.access.wait_for_brokers(1)
    }

    /// Freezes it with SIGSTOP.
    ///
    /// # Errors
    /// It is not running.
    pub fn pause(&self) -> io::Result<()> {
        pause_pid(self.running()?.pid())
    }

    /// Undoes [`Kafka::pause`].
    ///
    /// # Errors
    /// It is not running.
    pub fn resume(&self) -> io::Result<()> {
        self.running()?.signal(Signal::CONT)
    }

    fn running(&self) -> io::Result<&Process> {
        self.process.as_ref().ok_or_else(|| io::Error::other("Kafka is not running"))
    }

    fn new(optimized: bool) -> io::Result<Self> {
        let folder = Folder::new(&Account::Own)?;
        let authority = Authority::new()?;
        let (server, client) = (authority.certify(&["127.0.0.1"])?, authority.certify(&["shop"])?);
        let names = LISTENERS.iter().map(|(name, _)| *name).chain(["control"]);
        let ports = names.map(|name| Ok((name, free_port()?)));
        let ports = ports.collect::<io::Result<std::collections::BTreeMap<_, _>>>()?;
        for (name, content) in [
            ("ca.pem", authority.pem().to_owned()),
            ("server.pem", server.key + &server.certificate),
            ("client.pem", client.certificate),
            ("client.key", client.key),
            ("jwks.json", include_str!("jwks.json").to_owned()),
            ("ports.json", serde_json::to_string(&ports)?),
        ] {
            fs::write(folder.path().join(name), content)?;
        }
        Ok(Self { process: None, access: KafkaAccess::read(folder.path())?, optimized, folder })
    }

    fn configure(&self, id: usize, voters: &[String]) -> io::Result<()> {
        let listeners = |proxy_host| {
            let each = LISTENERS.map(|(name, _)| {
                let host = if name.starts_with("PROXIED") { proxy_host } else { "127.0.0.1" };
                format!("{name}://{host}:{}", self.port(name))
            });
            each.join(",")
        };
        let protocols = LISTENERS.map(|(name, protocol)| format!("{name}:{protocol}"));
        let lines = [
            include_str!("server.properties").to_owned(),
            format!("node.id={id}"),
            format!("sasl.oauthbearer.jwks.endpoint.url={}", self.keys_url()),
            format!("controller.quorum.voters={}", voters.join(",")),
            format!("listeners={}", listeners("127.0.0.1")),
            format!("advertised.listeners={}", listeners("127.0.0.2")),
            format!("listener.security.protocol.map={}", protocols.join(",")),
            format!("default.replication.factor={}", voters.len()),
            format!("offsets.topic.replication.factor={}", voters.len()),
            format!("transaction.state.log.replication.factor={}", voters.len()),
            format!("min.insync.replicas={}", voters.len().min(2)),
        ];
        fs::write(self.folder.path().join("server.properties"), lines.join("\n"))
    }

    fn keys_url(&self) -> String {
        format!("file:{}", self.folder.path().join("jwks.json").display())
    }

    fn spawn(&mut self) -> io::Result<()> {
        let control = self.port("control");
        let mut java = Command::new("java");
        java.args(["-Xms256m", "-Xmx512m", "-XX:-UsePerfData", "-Djava.net.preferIPv4Stack=true"]);
        java.args(["-Djava.io.tmpdir=.", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]);
        java.arg(format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={}", self.keys_url()));
        if !self.optimized {
            java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]);
        }
        java.arg("-cp").arg(jar_folder("kafka")?.join("*")).current_dir(self.folder.path());
        java.args(["Broker", &control.to_string(), &self.hosts()]);
        let log = self.folder.path().join("kafka.log");
        let listens = |_| TcpStream::connect((Ipv4Addr::LOCALHOST, control)).is_ok();
        self.process = Some(Process::start(java, self.folder.pid_file("kafka"), &log, listens)?);
        Ok(())
    }
}

impl std::ops::Deref for Kafka {
    type Target = KafkaAccess;

    fn deref(&self) -> &KafkaAccess {
        &self.access
    }
}

impl Drop for Kafka {
    fn drop(&mut self) {
        // The usual SIGQUIT only makes a JVM print its threads.
        drop(self.kill());
    }
}

fn start_nodes(count: usize, optimized: bool) -> io::Result<Vec<Kafka>> {
    let start = || {
        let mut nodes =
            (0..count).map(|_| Kafka::new(optimized)).collect::<io::Result<Vec<_>>>()?;
        let voter = |id: usize| format!("{id}@127.0.0.1:{}", nodes[id].port("CONTROLLER"));
        let voters: Vec<_> = (0..count).map(voter).collect();
        for (id, node) in nodes.iter_mut().enumerate() {
            node.configure(id, &voters)?;
            node.spawn()?;
        }
        nodes.iter().try_for_each(|node| node.wait_for_brokers(count))?;
        io::Result::Ok(nodes)
    };
    // A port may be taken before the JVM binds it.
    start().or_else(|_| start())
}

/// Three brokers. Topics have three replicas, of which two must be in sync.
#[derive(Debug)]
pub struct KafkaCluster(Vec<Kafka>);

impl KafkaCluster {
    /// Starts the brokers.
    ///
    /// # Errors
    /// Those of [`Kafka::start`].
    pub fn start() -> io::Result<Self> {
        start_nodes(3, false).map(Self)
    }

    /// The broker with this id, from 0 to 2.
    pub fn node(&mut self, id: usize) -> &mut Kafka {
        &mut self.0[id]
    }

    /// A URL that lists all brokers.
    #[must_use]
    pub fn url(&self) -> String {
        format!("kafka://{}", self.0.iter().map(|node| node.hosts()).collect::<Vec<_>>().join(","))
    }
}
