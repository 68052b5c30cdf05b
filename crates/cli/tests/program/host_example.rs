//! The host example on emulated AWS. The `amazon.toml` host is killed midway, the `partner.toml`
//! host replies, and `role.json` must list exactly the actions used.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use aws_sdk_s3::types::{
    Event, FilterRule, FilterRuleName, NotificationConfiguration, NotificationConfigurationFilter,
    QueueConfiguration, S3KeyFilter,
};
use aws_sdk_sqs::types::QueueAttributeName;
use sendoff_amazon::{Amazon, AmazonOptions, Credentials};
use sendoff_conformance::servers::{Calls, Moto, MotoConfig};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Generous enough for a loaded machine, an emulator that serves about 50 calls a second, and the
/// takeover after a kill.
const TIMEOUT: Duration = Duration::from_secs(300);
const REGION: &str = "eu-central-1";
const BUCKET: &str = "acme-documents";
/// Access keys that identify each process's recorded requests.
const HOST: &str = "HOSTSKEY";
const PARTNER: &str = "PARTNERSKEY";

struct Fixture {
    moto: Moto,
    tables: Calls,
    folder: TempDir,
    s3: aws_sdk_s3::Client,
    sqs: aws_sdk_sqs::Client,
}

/// A host that is killed on drop.
struct Host(Child);

impl Drop for Host {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Sends notifications for the objects under a prefix to a queue.
fn notification(prefix: &str, queue: &str) -> QueueConfiguration {
    let rule = FilterRule::builder().name(FilterRuleName::Prefix).value(prefix).build();
    let key = S3KeyFilter::builder().filter_rules(rule).build();
    QueueConfiguration::builder()
        .queue_arn(format!("arn:aws:sqs:{REGION}:123456789012:{queue}"))
        .events(Event::S3ObjectCreated)
        .filter(NotificationConfigurationFilter::builder().key(key).build())
        .build()
        .unwrap()
}

impl Fixture {
    async fn new() -> Self {
        let moto = Moto::start_with(MotoConfig { record: true }).unwrap();
        let amazon = Amazon::connect(AmazonOptions {
            region: Some(REGION.to_owned()),
            endpoint: Some(moto.url()),
            credentials: Some(Credentials::new("OWNERSKEY", "secret", None, None, "test")),
            ..AmazonOptions::default()
        });
        let amazon = amazon.await.unwrap();
        let config = aws_sdk_s3::config::Builder::from(amazon.config()).force_path_style(true);
        let s3 = aws_sdk_s3::Client::from_conf(config.build());
        let sqs = aws_sdk_sqs::Client::new(amazon.config());
        let place = aws_sdk_s3::types::CreateBucketConfiguration::builder()
            .location_constraint(REGION.into())
            .build();
        let made = s3.create_bucket().bucket(BUCKET).create_bucket_configuration(place);
        made.send().await.unwrap();
        for queue in ["acme-orders", "acme-acks", "partner-documents"] {
            sqs.create_queue().queue_name(queue).send().await.unwrap();
        }
        let both = NotificationConfiguration::builder()
            .queue_configurations(notification("Acks/", "acme-acks"))
            .queue_configurations(notification("In/", "partner-documents"))
            .build();
        let put = s3.put_bucket_notification_configuration().bucket(BUCKET);
        put.notification_configuration(both).send().await.unwrap();
        let tables = Calls::before(&moto, REGION).unwrap();
        let folder = tempfile::tempdir().unwrap();
        copy(&example(), folder.path());
        Self { moto, tables, folder, s3, sqs }
    }

    fn sendoff(&self, key: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sendoff"));
        command
            .args(arguments)
            .current_dir(self.folder.path())
            .env("AWS_ENDPOINT_URL", self.moto.url())
            .env("AWS_ENDPOINT_URL_DYNAMODB", self.tables.url())
            .env("AWS_REGION", REGION)
            .env("AWS_ACCESS_KEY_ID", key)
            .env("AWS_SECRET_ACCESS_KEY", "hush");
        command
    }

    fn start(&self, key: &str, file: &str) -> Host {
        let log = self.folder.path().join(format!("{key}.log"));
        let log = fs::OpenOptions::new().create(true).append(true).open(log).unwrap();
        let mut command = self.sendoff(key, &["host", "--config", file]);
        Host(command.stdout(Stdio::null()).stderr(log).spawn().unwrap())
    }

    fn log(&self, key: &str) -> String {
        fs::read_to_string(self.folder.path().join(format!("{key}.log"))).unwrap_or_default()
    }

    async fn url(&self, queue: &str) -> String {
        let asked = self.sqs.get_queue_url().queue_name(queue).send().await.unwrap();
        asked.queue_url().unwrap().to_owned()
    }

    /// Whether the queue has no messages, visible or not.
    ///
    /// The two counts are not taken at the same moment, so both can miss a message that becomes
    /// visible between them. A second reading finds it.
    async fn is_empty(&self, queue: &str) -> bool {
        self.counts_nothing(queue).await && self.counts_nothing(queue).await
    }

    async fn counts_nothing(&self, queue: &str) -> bool {
        let asked = self.sqs.get_queue_attributes().queue_url(self.url(queue).await);
        let all = asked.attribute_names(QueueAttributeName::All).send().await.unwrap();
        let of = |name| all.attributes().unwrap()[&name].clone();
        of(QueueAttributeName::ApproximateNumberOfMessages) == "0"
            && of(QueueAttributeName::ApproximateNumberOfMessagesNotVisible) == "0"
    }

    async fn objects(&self, prefix: &str) -> usize {
        let listed = self.s3.list_objects_v2().bucket(BUCKET).prefix(prefix).send().await.unwrap();
        listed.contents().len()
    }

    async fn wait(&self, what: &str, mut is: impl AsyncFnMut() -> bool) {
        let begun = Instant::now();
        while !is().await {
            let (host, partner) = (self.log(HOST), self.log(PARTNER));
            assert!(
                begun.elapsed() < TIMEOUT,
                "{what}; the host:\n{host}\nthe partner:\n{partner}"
            );
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    fn answer(&self, arguments: &[&str]) -> Value {
        let output = self.sendoff(HOST, arguments).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{arguments:?}: {errors}");
        serde_json::from_slice(&output.stdout).unwrap()
    }
}

fn example() -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/host")
}

fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap() {
        let (entry, to) = {
            let entry = entry.unwrap();
            let to = to.join(entry.file_name());
            (entry.path(), to)
        };
        if entry.is_dir() {
            fs::create_dir(&to).unwrap();
            copy(&entry, &to);
        } else {
            fs::copy(entry, to).unwrap();
        }
    }
}

/// What the role's file allows, in lower case.
fn allowed() -> BTreeSet<String> {
    let role = fs::read_to_string(example().join("role.json")).unwrap();
    let role: Value = serde_json::from_str(&role).unwrap();
    let statements = role["Statement"].as_array().unwrap();
    let actions = statements.iter().flat_map(|statement| match &statement["Action"] {
        Value::Array(actions) => actions.clone(),
        one => vec![one.clone()],
    });
    actions.map(|action| action.as_str().unwrap().to_ascii_lowercase()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn example_on_aws_survives_a_kill_and_stays_within_its_role() {
    let fixture = Fixture::new().await;
    let host = fixture.start(HOST, "amazon.toml");
    let docs: serde_json::Map<String, Value> = (0..12)
        .map(|n| {
            let document = if n == 4 { "<doc/>" } else { "<customer>ada</customer>" };
            (format!("d{n:02}.xml"), json!(document))
        })
        .collect();
    let order = json!({ "batch": "b-1", "ref": "r-7", "docs": docs }).to_string();
    let orders = fixture.url("acme-orders").await;
    fixture.sqs.send_message().queue_url(orders).message_body(order).send().await.unwrap();
    fixture.wait("the documents are there", async || fixture.objects("In/b-1/").await == 12).await;

    let _partner = fixture.start(PARTNER, "partner.toml");
    fixture.wait("the partner answers", async || fixture.objects("Acks/b-1/").await > 3).await;
    drop(host);
    let _host = fixture.start(HOST, "amazon.toml");
    let is_done = async || fixture.log(HOST).contains("went well");
    fixture.wait("the barrier has gone on", is_done).await;

    // A reply that contradicts an earlier one is consumed and changes nothing.
    let late = fixture.s3.put_object().bucket(BUCKET).key("Acks/b-1/d00.json");
    late.body(br#"{"status":"no"}"#.to_vec().into()).send().await.unwrap();
    for queue in ["acme-orders", "acme-acks"] {
        fixture.wait(queue, async || fixture.is_empty(queue).await).await;
    }
    let called: BTreeSet<String> = fixture.tables.take_actions().into_iter().collect();
    let status =
        || fixture.answer(&["status", "--store", "dynamodb://eu-central-1/scripts", "--json"]);
    fixture.wait("everything is handled", async || status()["pending"] == 0).await;
    assert_eq!(status()["quarantined"], 0);
    let list = ["quarantine", "list", "--inbox", "--store", "dynamodb://eu-central-1/scripts"];
    assert_eq!(fixture.answer(&[&list[..], &["--json"]].concat())["messages"], json!([]));

    let log = fixture.log(HOST);
    assert_eq!(log.matches("b-1: 12 documents sent").count(), 1, "{log}");
    assert_eq!(log.matches("b-1 (r-7): 11 of 12 went well").count(), 1, "{log}");
    assert_eq!(log.matches("went well").count(), 1, "{log}");
    assert!(log.contains("d04.xml: no customer") && !log.contains("hush"), "{log}");

    let tables = called.iter().map(|action| format!("dynamodb:{action}"));
    let others = fixture.moto.actions_of(HOST).unwrap();
    let others = others.iter().filter(|action| !action.starts_with("dynamodb:"));
    let mut asked: BTreeSet<String> =
        others.map(|a| a.to_ascii_lowercase()).chain(tables).collect();
    // Used only when a delivery is returned to the queue, which does not happen in every run.
    asked.insert("sqs:changemessagevisibility".to_owned());
    assert_eq!(asked, allowed());
}
