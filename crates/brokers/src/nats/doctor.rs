//! The checks of `sendoff doctor` for a NATS target.

use std::sync::Arc;
use std::time::Duration;

use async_nats::ConnectOptions;
use sendoff_core::store::Finding;
use sendoff_core::text::counted;

use crate::nats::NatsOptions;
use crate::nats::address::NatsAddress;
use crate::nats::health::add_subject_command;
use crate::nats::servers::Servers;
use crate::nats::stream::{self, ApiError, Config, Info};
use crate::nats::subject::overlap;

/// Examines the server and the stream. See [`crate::Target::examine`].
pub(crate) async fn examine(
    address: &NatsAddress,
    options: &NatsOptions,
    repeated_after: Duration,
) -> Vec<Finding> {
    let wait = options.connect_timeout;
    let servers = Servers::new(Arc::new(address.clone()), &options.client_name, wait);
    let connect = || servers.connect(|| ConnectOptions::new().max_reconnects(1));
    let link = match connect().await {
        Ok(link) => link,
        Err(why) => return vec![unreachable(address, &why)],
    };
    let mut found = stream::info(&link.client, address, wait).await;
    // This server may be cut off from a healthy cluster.
    if link.has_peers
        && !matches!(&found, Ok(Some(info)) if info.cluster.leader.is_some())
        && let Ok(other) = connect().await
    {
        found = stream::info(&other.client, address, wait).await.or(found);
    }
    let mut findings = vec![Finding::ok("target", format!("{address} is reachable"))];
    match found {
        Ok(Some(info)) => findings.extend([
            writable(address.stream(), &info.config),
            subjects(address, &info.config),
            duplicate_window(address, &info.config, repeated_after),
            storage(&info.config),
            replicas(address, &info),
            retention(address, &info),
            capacity(address.stream(), &info),
            ordered_runs(&info.config),
        ]),
        Ok(None) => findings.extend(missing(address, link.client.server_info().cluster.is_some())),
        Err(error) => findings.push(uninspected(address, &error)),
    }
    findings
}

fn unreachable(address: &NatsAddress, why: &str) -> Finding {
    Finding::failure(
        "target",
        format!("{address} cannot be reached: {why}"),
        "check that the server is running, and check the host, port, credentials and TLS files",
    )
}

fn missing(address: &NatsAddress, clustered: bool) -> Vec<Finding> {
    let found = format!("there is no stream {}", address.stream());
    if !address.create() {
        return vec![Finding::failure("stream", found, stream::add_command(address))];
    }
    let mut findings = vec![Finding::ok("stream", format!("{found}; a relay will create it"))];
    if let Some(count @ 2..) = address.replicas()
        && !clustered
        && address.domain().is_none()
    {
        let found = format!("{count} replicas need a cluster, and this is a single server");
        findings.push(Finding::failure("replicas", found, "remove `replicas` from the URL"));
    }
    findings
}

fn uninspected(address: &NatsAddress, error: &ApiError) -> Finding {
    let found = format!("cannot inspect stream {}: {error}", address.stream());
    let next = if error.timed_out {
        let api = address.stream_api("INFO");
        format!("allow this user to publish to {api}, and check that the stream has a leader")
    } else {
        "check JetStream's health; behind a leaf node, check `domain` in the URL".to_owned()
    };

    // A relay that must ask what the stream stores publishes nothing meanwhile.
    if address.checks_durability() {
        Finding::failure("stream", found, next)
    } else {
        Finding::warning("stream", found, next)
    }
}

fn writable(name: &str, config: &Config) -> Finding {
    if config.sealed {
        Finding::failure("stream", format!("stream {name} is sealed"), "publish to another stream")
    } else if config.no_ack {
        let found = format!("stream {name} does not acknowledge messages");
        Finding::failure("stream", found, "turn off no_ack in the stream's configuration")
    } else {
        Finding::ok("stream", format!("stream {name} exists"))
    }
}

fn subjects(address: &NatsAddress, config: &Config) -> Finding {
    let (filter, name) = (address.filter(), address.stream());
    let listens = config.subjects.join(", ");
    if config.subjects.iter().any(|subject| overlap(subject, &filter)) {
        return Finding::ok("subjects", format!("its subjects are {listens}"));
    }
    Finding::failure(
        "subjects",
        format!("its subjects are {listens}, with none under {filter}"),
        format!(
            "{}, or change the prefix in the URL",
            add_subject_command(name, &config.subjects, &filter)
        ),
    )
}

fn duplicate_window(address: &NatsAddress, config: &Config, repeated_after: Duration) -> Finding {
    let (window, name) = (Duration::from_nanos(config.duplicate_window_ns), address.stream());
    let (window_s, needed_s) = (window.as_secs_f64(), repeated_after.as_secs_f64());
    if window >= repeated_after {
        return Finding::ok(
            "duplicate-window",
            format!("{window_s} s; duplicates arrive within {needed_s} s"),
        );
    }
    Finding::warning(
        "duplicate-window",
        format!("{window_s} s, but a duplicate can arrive {needed_s} s after the first publish"),
        format!(
            "nats stream edit {name} --dupe-window={}s, or deduplicate in consumers",
            needed_s.ceil()
        ),
    )
}

fn storage(config: &Config) -> Finding {
    if config.persist_mode == "async" {
        return Finding::warning(
            "storage",
            "the stream persists asynchronously: a server crash loses acknowledged messages",
            "create a stream with the default persist_mode",
        );
    }
    if config.storage == "file" {
        let replicas = counted(config.num_replicas.into(), "replica");
        return Finding::ok("storage", format!("file storage, {replicas}"));
    }
    Finding::warning(
        "storage",
        "the stream is in memory: a server crash loses acknowledged messages",
        "create a stream with --storage=file",
    )
}

fn replicas(address: &NatsAddress, Info { config, cluster, .. }: &Info) -> Finding {
    const CHECK: &str = "replicas";
    /// Five missed Raft heartbeats.
    const SILENT_NS_MAX: u64 = 5_000_000_000;
    let (name, count) = (address.stream(), config.num_replicas);
    if count > 1 && cluster.leader.is_none() {
        return Finding::failure(
            CHECK,
            "the stream has no leader",
            "restore a majority of its servers",
        );
    }
    let down = cluster.replicas.iter().filter(|one| one.offline || one.silent_ns > SILENT_NS_MAX);
    let down: Vec<&str> = down.map(|replica| replica.name.as_str()).collect();
    if !down.is_empty() {
        let found = format!("replicas are offline: {}", down.join(", "));
        return Finding::warning(CHECK, found, "restore or replace those servers");
    }
    match address.replicas() {
        Some(wanted) if count < wanted => Finding::warning(
            CHECK,
            format!("{count}, but the URL asks for {wanted}"),
            format!("nats stream edit {name} --replicas={wanted}"),
        ),
        None if count < 3 && cluster.name.is_some() => Finding::warning(
            CHECK,
            format!("{count} in a cluster: losing one server can stop the stream"),
            format!("nats stream edit {name} --replicas=3, or add replicas={count} to the URL"),
        ),
        _ => Finding::ok(CHECK, count.to_string()),
    }
}

fn ordered_runs(config: &Config) -> Finding {
    const CHECK: &str = "ordered-runs";
    const OFF: &str = "off: one message per key and round trip";
    const NEXT: &str = "set allow_atomic on the stream (NATS 2.12 or later)";
    if config.allow_atomic {
        Finding::ok(CHECK, "on (allow_atomic)")
    } else if config.allow_batched {
        Finding::warning(CHECK, format!("{OFF}, because allow_batched can reorder messages"), NEXT)
    } else {
        Finding::ok(CHECK, format!("{OFF}; for more, {NEXT}"))
    }
}

fn retention(address: &NatsAddress, Info { config, state, .. }: &Info) -> Finding {
    const CHECK: &str = "stream-retention";
    match (config.retention.as_str(), state.consumer_count) {
        ("interest", _) if !address.checks_durability() => Finding::ok(
            CHECK,
            "interest: subjects without a consumer are dropped, as the URL accepts",
        ),
        ("interest", 0) => Finding::failure(
            CHECK,
            "interest retention and no consumer: messages wait in the outbox",
            format!(
                "nats consumer add {}, or add check_durability=false to the URL",
                address.stream()
            ),
        ),
        ("interest", _) => Finding::ok(CHECK, "interest: a subject waits until it has a consumer"),
        (policy, _) => Finding::ok(CHECK, policy),
    }
}

fn capacity(name: &str, Info { config, state, .. }: &Info) -> Finding {
    const CHECK: &str = "room";
    let found = format!("{}, {}", counted(state.messages, "message"), counted(state.bytes, "byte"));
    let exceeds = |messages: u64, bytes: u64| {
        let over = |limit: i64, used| u64::try_from(limit).is_ok_and(|max| max > 0 && used > max);
        config.discard == "new"
            && (over(config.max_msgs, state.messages.saturating_add(messages))
                || over(config.max_bytes, state.bytes.saturating_add(bytes)))
    };
    let next = format!(
        "nats stream edit {name} with larger limits or --discard=old, or purge old messages"
    );
    // The server rejects a message that would cross the limit, so the limit is rarely reached.
    if exceeds(1, state.bytes.div_ceil(state.messages.max(1))) {
        Finding::failure(
            CHECK,
            format!("the stream is full ({found}) and rejects new messages"),
            next,
        )
    } else if exceeds(state.messages / 9, state.bytes / 9) {
        Finding::warning(CHECK, format!("the stream is over 90% full ({found})"), next)
    } else {
        Finding::ok(CHECK, found)
    }
}
