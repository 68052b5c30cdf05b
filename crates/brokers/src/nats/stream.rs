//! Inspects and creates the stream through the JetStream API.
//!
//! The client library fixes a stream's fields at compile time; here they follow the server's
//! version.

use std::fmt;
use std::time::Duration;

use async_nats::{Client, Request, RequestErrorKind};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::json;

use crate::nats::NatsOptions;
use crate::nats::address::NatsAddress;

const INVALID_JSON: u16 = 10025;
const NOT_FOUND: u16 = 10059;
const SUBJECTS_OVERLAP: u16 = 10065;
const NOT_CLUSTERED: u16 = 10074;

/// The fewest that survive the loss of a server.
const CLUSTER_REPLICAS: u8 = 3;

/// After a failed creation, how often to check whether another client created the stream.
const CHECKS: u32 = 5;
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Deserialize)]
pub(super) struct Info {
    pub(super) config: Config,
    pub(super) state: State,
    #[serde(default)]
    pub(super) cluster: Cluster,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Config {
    pub(super) subjects: Vec<String>,
    pub(super) storage: String,
    pub(super) persist_mode: String,
    pub(super) retention: String,
    pub(super) discard: String,
    pub(super) max_msgs: i64,
    pub(super) max_bytes: i64,
    pub(super) num_replicas: u8,
    pub(super) max_msg_size: i64,
    pub(super) allow_atomic: bool,
    pub(super) allow_batched: bool,
    pub(super) no_ack: bool,
    pub(super) sealed: bool,
    #[serde(rename = "duplicate_window")]
    pub(super) duplicate_window_ns: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct State {
    pub(super) messages: u64,
    pub(super) bytes: u64,
    pub(super) consumer_count: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Cluster {
    pub(super) name: Option<String>,
    pub(super) leader: Option<String>,
    pub(super) replicas: Vec<Replica>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Replica {
    pub(super) name: String,
    pub(super) offline: bool,
    #[serde(rename = "active")]
    pub(super) silent_ns: u64,
}

/// A failed request.
#[derive(Debug, Deserialize)]
pub(super) struct ApiError {
    #[serde(default)]
    err_code: u16,
    description: String,
    /// There was no reply, which is also the symptom of a missing permission.
    #[serde(skip)]
    pub(super) timed_out: bool,
}

impl ApiError {
    fn new(description: impl Into<String>) -> Self {
        Self { err_code: 0, description: description.into(), timed_out: false }
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)
    }
}

/// The stream's configuration and state, or `None` if it does not exist.
pub(super) async fn info(
    client: &Client,
    address: &NatsAddress,
    wait: Duration,
) -> Result<Option<Info>, ApiError> {
    request(client, address, "INFO", String::new(), wait).await
}

async fn request(
    client: &Client,
    address: &NatsAddress,
    operation: &str,
    body: String,
    wait: Duration,
) -> Result<Option<Info>, ApiError> {
    parse(&call(client, address, address.stream_api(operation), body, wait).await?)
}

pub(super) fn consumer_list_subject(address: &NatsAddress) -> String {
    format!("{}.CONSUMER.LIST.{}", address.api(), address.stream())
}

/// The subject filters of all the stream's consumers. One without a filter has `>`.
pub(super) async fn consumer_filters(
    client: &Client,
    address: &NatsAddress,
    wait: Duration,
) -> Result<Vec<String>, ApiError> {
    #[derive(Deserialize)]
    struct Page {
        total: usize,
        consumers: Vec<Consumer>,
    }
    #[derive(Deserialize)]
    struct Consumer {
        config: Filters,
    }
    #[derive(Deserialize)]
    struct Filters {
        filter_subject: Option<String>,
        filter_subjects: Option<Vec<String>>,
    }

    let reply = call(client, address, consumer_list_subject(address), String::new(), wait).await?;
    let page: Page =
        serde_json::from_slice(&reply).map_err(|_| ApiError::new("cannot list the consumers"))?;

    let mut filters = Vec::new();
    // Any subject may be wanted by a consumer beyond the first page of 256.
    if page.total > page.consumers.len() {
        filters.push(">".to_owned());
    }
    for Consumer { config } in page.consumers {
        let single = config.filter_subject.unwrap_or_else(|| ">".to_owned());
        filters.extend(config.filter_subjects.unwrap_or_else(|| vec![single]));
    }
    Ok(filters)
}

async fn call(
    client: &Client,
    address: &NatsAddress,
    subject: String,
    body: String,
    wait: Duration,
) -> Result<Bytes, ApiError> {
    let request = Request::new().payload(body.into()).timeout(None);
    let reply = client.send_request(subject, request);
    let Ok(reply) = tokio::time::timeout(wait, reply).await else {
        return Err(ApiError {
            timed_out: true,
            ..ApiError::new("the JetStream request timed out")
        });
    };
    let reply = reply.map_err(|error| match (error.kind(), address.domain()) {
        (RequestErrorKind::NoResponders, Some(domain)) => {
            ApiError::new(format!("JetStream domain {domain} is not reachable"))
        }
        (RequestErrorKind::NoResponders, None) => {
            ApiError::new("JetStream is not enabled for this user")
        }
        _ => ApiError::new(error.to_string()),
    })?;
    Ok(reply.payload)
}

fn parse(payload: &[u8]) -> Result<Option<Info>, ApiError> {
    #[derive(Deserialize)]
    struct Failure {
        error: ApiError,
    }
    match serde_json::from_slice(payload) {
        Ok(Failure { error }) if error.err_code == NOT_FOUND => Ok(None),
        Ok(Failure { error }) => Err(error),
        Err(_) => serde_json::from_slice(payload)
            .map(Some)
            .map_err(|_| ApiError::new("cannot parse the JetStream response")),
    }
}

/// Whether the server has atomic batches.
pub(super) fn has_batches(client: &Client) -> bool {
    let version = client.server_info().version;
    version.split('.').map_while(|part| part.parse::<u32>().ok()).ge([2, 12])
}

/// Creates the stream if it is missing, with atomic batches if possible. Never modifies an existing
/// one.
///
/// # Errors
/// The server's reason, and what to do.
pub(super) async fn create(
    client: &Client,
    address: &NatsAddress,
    options: &NatsOptions,
) -> Result<(), String> {
    // Short, so that the reason is reported before the publish times out.
    let wait = options.connect_timeout / 3;
    // A user who may not inspect the stream may still publish to it.
    if !matches!(info(client, address, wait).await, Ok(None)) {
        return Ok(());
    }
    let (stream, subject) = (address.stream(), address.filter());
    let mut config = json!({
        "name": stream,
        "subjects": [subject],
        "storage": "file",
        "num_replicas": address.replicas().unwrap_or(CLUSTER_REPLICAS),
        "duplicate_window": i64::try_from(options.duplicate_window.as_nanos()).unwrap_or(i64::MAX),
    });

    let mut created = request_creation(client, address, &config, wait).await;
    // Behind a leaf node, only the server that handles the request knows whether it is in a cluster.
    if address.replicas().is_none()
        && created.as_ref().is_err_and(|error| error.err_code == NOT_CLUSTERED)
    {
        config["num_replicas"] = json!(1);
        created = request_creation(client, address, &config, wait).await;
    }

    let Err(error) = created else {
        tracing::info!(target = %address, subject, "created the stream");
        return Ok(());
    };
    // If another client was faster, the server reports a conflict before it shows the stream.
    for _ in 0..CHECKS {
        match info(client, address, wait).await {
            Ok(Some(_)) => return Ok(()),
            Ok(None) => tokio::time::sleep(CHECK_INTERVAL).await,
            Err(_) => break,
        }
    }
    let why = if error.err_code == SUBJECTS_OVERLAP {
        format!(
            "`{subject}` overlaps another stream's subjects; publish to that stream, or change \
             the prefix in the URL (?prefix=...)"
        )
    } else if error.timed_out {
        let (api, add) = (address.stream_api("CREATE"), add_command(address));
        format!("{error}; allow this user to publish to {api}, or create it: {add}")
    } else if address.replicas().is_none() {
        format!(
            "{error}; in a cluster it gets {CLUSTER_REPLICAS} replicas, so check the servers and \
             the account's limits, or set `replicas` in the URL"
        )
    } else {
        format!("{error}; check `replicas` in the URL and the account's limits")
    };
    Err(format!("cannot create stream {stream}: {why}"))
}

async fn request_creation(
    client: &Client,
    address: &NatsAddress,
    config: &serde_json::Value,
    wait: Duration,
) -> Result<Option<Info>, ApiError> {
    let mut preferred = config.clone();
    if has_batches(client) {
        preferred["allow_atomic"] = json!(true);
    }

    match request(client, address, "CREATE", preferred.to_string(), wait).await {
        // The server that handles the request can be older than the one we are connected to.
        Err(error) if error.err_code == INVALID_JSON => {
            request(client, address, "CREATE", config.to_string(), wait).await
        }
        created => created,
    }
}

/// The `nats` command that creates the stream.
pub(super) fn add_command(address: &NatsAddress) -> String {
    let replicas = address.replicas().map(|count| format!(" --replicas={count}"));
    let domain = address.domain().map(|domain| format!(" --js-domain={domain}"));
    format!(
        "nats stream add {} --subjects='{}' --storage=file{}{} --defaults",
        address.stream(),
        address.filter(),
        replicas.unwrap_or_default(),
        domain.unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn a_missing_stream_is_distinguished_from_other_errors() {
        let found = parse(br#"{"config":{"name":"S","subjects":["a.>"]},"state":{}}"#);
        assert_eq!(found.unwrap().unwrap().config.subjects, ["a.>"]);
        let missing = br#"{"error":{"code":404,"err_code":10059,"description":"not found"}}"#;
        assert!(parse(missing).unwrap().is_none());
        let down = br#"{"error":{"code":503,"err_code":10008,"description":"unavailable"}}"#;
        for failure in [&down[..], b"{}", b""] {
            assert!(parse(failure).is_err());
        }
    }
}
