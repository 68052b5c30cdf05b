//! One relay or connector with its own slot and topic: how it is configured, run and observed.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use rustix::process::Signal;
use sendoff_conformance::servers::Connect;
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use super::rig::{PARTITIONS, Rig, TIMEOUT, output, signal};
use crate::failure::{During, Failure, Result};
use crate::statistics::to_f64;
use crate::{backlog, machine};

const CONNECTOR: &str = "key.converter=StringConverter value.converter=StringConverter
    publication.autocreate.mode=disabled
    snapshot.mode=no_data extended.headers.enabled=false statistics.metrics.enabled=false
    max.batch.size=4096 max.queue.size=16384 producer.override.enable.idempotence=true";

/// How an event is written, and what publishes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// No event.
    Alone,
    /// A row in Debezium's table, for Debezium.
    Debezium,
    /// The same row, for a relay with the configuration that `sendoff import debezium` prints.
    Wal,
    /// `sendoff.send_json`, for a relay with default settings.
    SendJson,
    /// `sendoff.emit`, for a WAL relay without a layout.
    Emit,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        ["alone", "debezium", "wal", "send_json", "emit"][self as usize]
    }
}

/// Debezium is tuned separately for each. Sendoff is not.
#[derive(Debug, Clone, Copy)]
pub(super) enum Tuning {
    Throughput,
    Latency,
}

/// The figures of one turn, by their names in JSON.
pub(super) type Figures = BTreeMap<&'static str, f64>;

/// The counters at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    at: Instant,
    messages: u64,
    /// Of PostgreSQL, the relay or Connect, and Kafka.
    cpu_us: [f64; 3],
}

impl Sample {
    pub(super) fn take(rig: &Rig, relay_pid: Option<u32>, messages: u64) -> Self {
        let at = Instant::now();
        let pids = [Some(rig.postmaster_pid), relay_pid, Some(rig.kafka_pid)];
        Self { at, messages, cpu_us: pids.map(|pid| pid.map_or(0.0, machine::family_us)) }
    }

    pub(super) fn since(&self, earlier: &Self) -> Figures {
        let messages = to_f64(self.messages - earlier.messages);
        let each = |index: usize| (self.cpu_us[index] - earlier.cpu_us[index]) / messages.max(1.0);
        Figures::from([
            ("per_s", messages / (self.at - earlier.at).as_secs_f64()),
            ("postgres_us", each(0)),
            ("relay_us", each(1)),
            ("kafka_us", each(2)),
        ])
    }
}

pub(super) struct Pipeline<'a> {
    rig: &'a Rig,
    kind: Kind,
    /// Of its slot and topic.
    pub(super) name: String,
    connector: Value,
    consumer: BaseConsumer,
    relay: Option<Child>,
    folder: TempDir,
}

impl<'a> Pipeline<'a> {
    /// Creates the topic, and Sendoff's slot. Debezium creates its slot when it first starts.
    pub(super) async fn create(rig: &'a Rig, kind: Kind, tuning: Tuning) -> Result<Self> {
        let name = rig.create_topic()?;
        let (poll_ms, linger_ms, batch_bytes) = match (kind, tuning) {
            (Kind::Debezium, Tuning::Latency) => (1, 0, 16_384),
            _ => (10, 20, 262_144),
        };
        // A connector whose topic.prefix is in use waits two minutes to register its metrics.
        let options = format!(
            "{CONNECTOR} slot.name={name} topic.prefix={name} \
             transforms.outbox.route.topic.replacement={name} \
             poll.interval.ms={poll_ms} producer.override.linger.ms={linger_ms} \
             producer.override.batch.size={batch_bytes}"
        );
        let pipeline = Self {
            connector: Connect::outbox_connector(&rig.postgres, "postgres", &options),
            consumer: rig.consumer()?,
            folder: tempfile::tempdir().during("creating a folder")?,
            relay: None,
            rig,
            kind,
            name,
        };
        if kind != Kind::Debezium {
            pipeline.write("sendoff.toml", pipeline.configuration().await?)?;
        }
        if matches!(kind, Kind::Wal | Kind::Emit) {
            output(&mut pipeline.sendoff(&["wal", "init"])?).await?;
        }
        Ok(pipeline)
    }

    async fn configuration(&self) -> Result<Vec<u8>> {
        let Rig { postgres, kafka, connect, .. } = self.rig;
        let ends = format!("store = '{}'\nto = '{}'\n", postgres.url(), kafka.url());
        match self.kind {
            Kind::Wal => {
                self.write("connector.json", self.connector.to_string().into())?;
                let worker = connect.properties().display().to_string();
                let import = ["import", "debezium", "connector.json", "--worker", &worker];
                output(&mut self.sendoff(&import)?).await
            }
            Kind::Emit => {
                Ok(format!("{ends}relay.mode = 'wal'\nwal.slot = '{}'", self.name).into())
            }
            _ => Ok(ends.into()),
        }
    }

    fn write(&self, name: &str, bytes: Vec<u8>) -> Result<()> {
        std::fs::write(self.folder.path().join(name), bytes).during(name)
    }

    fn sendoff(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = Command::new(backlog::program()?);
        command.args(arguments).args(["--log-level", "warn"]).current_dir(self.folder.path());
        command.env_remove(backlog::PROGRAM);
        Ok(command)
    }

    pub(super) fn start(&mut self) -> Result<()> {
        let Rig { connect, postgres, .. } = self.rig;
        if self.kind == Kind::Debezium {
            self.rig.freeze_connect(false)?;
            return connect.run(postgres, &self.connector).during("starting the connector");
        }
        let relay = self.sendoff(&["relay"])?.stdout(Stdio::null()).kill_on_drop(true).spawn();
        self.relay = Some(relay.during("starting the relay")?);
        Ok(())
    }

    fn pid(&self) -> Option<u32> {
        self.relay.as_ref().map_or(Some(self.rig.connect.pid()), Child::id)
    }

    pub(super) fn end_offsets(&self) -> Result<TopicPartitionList> {
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition_range(&self.name, 0, i32::from(PARTITIONS) - 1);
        partitions.set_all_offsets(Offset::End).during("listing partitions")?;
        self.consumer.offsets_for_times(partitions, TIMEOUT).during("reading end offsets")
    }

    fn published(&self) -> Result<u64> {
        let ends = self.end_offsets()?;
        let ends = ends.elements();
        Ok(ends.iter().filter_map(|end| u64::try_from(end.offset().to_raw()?).ok()).sum())
    }

    /// Waits until the topic has at least this many records.
    pub(super) async fn reach(&self, records: u64) -> Result<Sample> {
        let begun = Instant::now();
        loop {
            let published = self.published()?;
            if published >= records {
                return Ok(Sample::take(self.rig, self.pid(), published));
            }
            if begun.elapsed() > TIMEOUT {
                return Err(self.miscounted(published, records));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn miscounted(&self, published: u64, written: u64) -> Failure {
        Failure::new(format!("{} published {published} of {written}", self.kind.name()))
    }

    /// Stops it, keeping its position. Returns its peak memory in MiB.
    pub(super) async fn stop(&mut self) -> Result<f64> {
        let peak_kib = self.pid().and_then(machine::peak_resident_kib).unwrap_or(0);
        if let Some(mut relay) = self.relay.take() {
            relay.id().map_or(Ok(()), |pid| signal(pid, Signal::TERM))?;
            let status = relay.wait().await.during("stopping the relay")?;
            if !status.success() {
                return Err(Failure::new(format!("the relay failed: {status}")));
            }
        } else {
            let Rig { connect, postgres, .. } = self.rig;
            connect.stop(postgres, &self.connector).during("stopping the connector")?;
            self.rig.freeze_connect(true)?;
        }
        Ok(to_f64(peak_kib) / 1024.0)
    }

    /// Stops it, drops its slot and adds its peak memory to `figures`. Fails unless the topic has
    /// exactly the `written` records.
    pub(super) async fn finish(mut self, written: u64, figures: &mut Figures) -> Result<()> {
        figures.insert("peak_mib", self.stop().await?);
        if self.kind != Kind::SendJson {
            // The WAL sender outlives its client for a moment.
            let active = "SELECT FROM pg_replication_slots WHERE active AND slot_name = $1";
            for _ in 0..500 {
                let found = self.rig.admin.execute(active, &[&self.name]).await;
                if found.during("reading the slot")? == 0 {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        if self.kind == Kind::Debezium {
            self.rig.execute(&format!("SELECT pg_drop_replication_slot('{}')", self.name)).await?;
        } else if self.kind != Kind::SendJson {
            output(&mut self.sendoff(&["wal", "drop", "--force"])?).await?;
        }
        let published = self.published()?;
        if published == written { Ok(()) } else { Err(self.miscounted(published, written)) }
    }
}
