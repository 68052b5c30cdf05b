//! The addresses of a test broker, and Kafka's own Java clients, which `Broker.java` runs beside it.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Write};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::servers::Proxy;

const TIMEOUT: Duration = Duration::from_secs(180);

/// Names and protocols. `PROXIED` listeners advertise 127.0.0.2, where a test runs the proxy.
pub(super) const LISTENERS: [(&str, &str); 9] = [
    ("CONTROLLER", "PLAINTEXT"),
    ("PLAIN", "PLAINTEXT"),
    ("SASL", "SASL_PLAINTEXT"),
    ("SASLTLS", "SASL_SSL"),
    ("MTLS", "SSL"),
    ("PROXIED0", "PLAINTEXT"),
    ("PROXIED1", "PLAINTEXT"),
    ("PROXIED2", "PLAINTEXT"),
    ("PROXIED3", "PLAINTEXT"),
];

/// How to reach and administer a test broker. Its SASL user is `shop`, with the password `hush`.
#[derive(Debug, Clone)]
pub struct KafkaAccess {
    folder: PathBuf,
    ports: BTreeMap<String, u16>,
}

/// A record as the Java consumer reads it, decoded as UTF-8.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct KafkaRecord {
    /// The partition.
    pub partition: i32,
    /// The timestamp, in Unix milliseconds.
    pub timestamp_ms: i64,
    /// The key.
    pub key: Option<String>,
    /// The value; `None` for a tombstone.
    pub value: Option<String>,
    /// The headers, in order.
    pub headers: Vec<(String, Option<String>)>,
}

#[expect(clippy::missing_errors_doc, reason = "every command fails with the Java client's error")]
impl KafkaAccess {
    pub(super) fn read(folder: &Path) -> io::Result<Self> {
        let ports = serde_json::from_slice(&std::fs::read(folder.join("ports.json"))?)?;
        Ok(Self { folder: folder.to_owned(), ports })
    }

    /// The folder with `ca.pem`, `client.pem` and `client.key`.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// A listener's port: `PLAIN`, `SASL` (mechanism PLAIN), `SASLTLS` (also SCRAM and OAuth) or
    /// `MTLS`.
    #[must_use]
    pub fn port(&self, listener: &str) -> u16 {
        self.ports[listener]
    }

    /// The `bootstrap.servers` of the listener without authentication.
    #[must_use]
    pub fn hosts(&self) -> String {
        format!("127.0.0.1:{}", self.port("PLAIN"))
    }

    /// The URL of that listener.
    #[must_use]
    pub fn url(&self) -> String {
        format!("kafka://{}", self.hosts())
    }

    /// A proxy that carries all traffic of clients that bootstrap from it. Waits if all are in use.
    pub async fn proxy(&self) -> io::Result<Proxy> {
        let free = async {
            loop {
                for (_, &port) in self.ports.iter().filter(|(name, _)| name.starts_with("PROXIED"))
                {
                    let address = |last| ([127, 0, 0, last], port).into();
                    if let Ok(proxy) = Proxy::at(address(2), address(1)).await {
                        return proxy;
                    }
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        Ok(tokio::time::timeout(TIMEOUT, free).await?)
    }

    /// Creates a topic and waits until it can be written to.
    pub fn create_topic(
        &self,
        name: &str,
        partitions: u32,
        config: &[(&str, &str)],
    ) -> io::Result<()> {
        let partitions = partitions.to_string();
        let mut arguments = vec!["create", name, &partitions];
        arguments.extend(config.iter().flat_map(|(name, value)| [*name, *value]));
        self.call(&arguments)
    }

    /// Creates a topic with a random name, and returns the name.
    pub fn fresh_topic(&self, partitions: u32, config: &[(&str, &str)]) -> io::Result<String> {
        let name = format!("test-{:016x}", fastrand::u64(..));
        self.create_topic(&name, partitions, config).map(|()| name)
    }

    /// Allows `shop` an operation, such as `WRITE`. A topic's first ACL denies everything else.
    pub fn allow(&self, topic: &str, operation: &str) -> io::Result<()> {
        self.call(&["allow", topic, operation])
    }

    /// The id of the leader of partition 0.
    pub fn leader(&self, topic: &str) -> io::Result<usize> {
        self.call(&["leader", topic])
    }

    /// The sum of a group's committed offsets in a topic.
    pub fn committed(&self, topic: &str, group: &str) -> io::Result<u64> {
        self.call(&["committed", topic, group])
    }

    /// Writes the value `java` once per key, with the Java producer.
    pub fn produce(&self, topic: &str, keys: &[&str]) -> io::Result<()> {
        self.call(&[&["produce", topic], keys].concat())
    }

    /// Reads a whole topic with the Java consumer.
    pub fn records(&self, topic: &str) -> io::Result<Vec<KafkaRecord>> {
        self.call(&["consume", topic])
    }

    pub(super) fn wait_for_brokers(&self, count: usize) -> io::Result<()> {
        self.call(&["ready", "", &count.to_string()]).map_err(|error| {
            let log = std::fs::read_to_string(self.folder.join("kafka.log")).unwrap_or_default();
            io::Error::other(format!("starting Kafka: {error}; its log: {log}"))
        })
    }

    fn call<T: DeserializeOwned>(&self, arguments: &[&str]) -> io::Result<T> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port("control")))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(&serde_json::to_vec(arguments)?)?;
        stream.shutdown(Shutdown::Write)?;
        let reply: Result<T, String> = serde_json::from_reader(BufReader::new(stream))?;
        reply.map_err(io::Error::other)
    }
}
