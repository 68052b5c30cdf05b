//! `sendoff host` on S3 and SQS, and the permissions that it uses.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use aws_sdk_s3::types::{Event, NotificationConfiguration, QueueConfiguration};
use aws_sdk_sqs::types::{MessageAttributeValue, QueueAttributeName};
use rustix::process::{Pid, Signal, kill_process};
use sendoff_amazon::{Amazon, AmazonOptions, Credentials};
use sendoff_conformance::servers::{Calls, Moto, MotoConfig, free_port};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(60);
const REGION: &str = "us-east-1";
/// The host's access key, which identifies its recorded requests.
const HOST: &str = "HOSTSKEY";

const FILE: &str = r#"
[db]
url = "sqlite:host.db"
[queue]
url = "sqs://us-east-1/orders"
[tenant.acme]
scripts = "scripts"
[tenant.acme.buckets]
Docs = { url = "s3://acme-docs/docs", notifications = "sqs://us-east-1/acme-docs" }
"#;

const SCRIPT: &str = r#"
function on_queue(ctx, ev)
    local Docs = native.bucket.Docs
    if ev.key then
        native.log('info', 'object ' .. ev.key .. ' ' .. Docs.get(ev.key))
        return
    end
    assert(not Docs.exists('out/' .. ev.id), 'it was handled before')
    Docs.put('out/' .. ev.id, ev.body)
    for _, key in Docs.list('old/') do Docs.delete(key) end
    native.log('info', 'order ' .. ev.id)
end
"#;

struct Fixture {
    moto: Moto,
    folder: TempDir,
    s3: aws_sdk_s3::Client,
    sqs: aws_sdk_sqs::Client,
    orders: String,
}

/// A host that is killed on drop.
struct Host(Child);

impl Drop for Host {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl Host {
    fn interrupt(mut self) {
        let pid = Pid::from_raw(i32::try_from(self.0.id()).unwrap()).unwrap();
        kill_process(pid, Signal::INT).unwrap();
        assert!(self.0.wait().unwrap().success());
    }
}

impl Fixture {
    async fn new() -> Self {
        let moto = Moto::start_with(MotoConfig { record: true }).unwrap();
        let options = AmazonOptions {
            region: Some(REGION.to_owned()),
            endpoint: Some(moto.url()),
            credentials: Some(Credentials::new("OWNERSKEY", "secret", None, None, "test")),
            ..AmazonOptions::default()
        };
        let amazon = Amazon::connect(options).await.unwrap();
        let config = aws_sdk_s3::config::Builder::from(amazon.config()).force_path_style(true);
        let s3 = aws_sdk_s3::Client::from_conf(config.build());
        let sqs = aws_sdk_sqs::Client::new(amazon.config());
        s3.create_bucket().bucket("acme-docs").send().await.unwrap();
        let orders = sqs.create_queue().queue_name("orders").send().await.unwrap();
        sqs.create_queue().queue_name("acme-docs").send().await.unwrap();
        let queue = QueueConfiguration::builder()
            .queue_arn(format!("arn:aws:sqs:{REGION}:123456789012:acme-docs"))
            .events(Event::S3ObjectCreated)
            .build()
            .unwrap();
        let notifications =
            NotificationConfiguration::builder().queue_configurations(queue).build();
        let put = s3.put_bucket_notification_configuration().bucket("acme-docs");
        put.notification_configuration(notifications).send().await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("scripts")).unwrap();
        fs::write(folder.path().join("scripts/default.lua"), SCRIPT).unwrap();
        fs::write(folder.path().join("host.toml"), FILE).unwrap();
        let orders = orders.queue_url().unwrap().to_owned();
        Self { moto, folder, s3, sqs, orders }
    }

    fn start(&self) -> Host {
        let log = self.folder.path().join("log");
        let log = fs::OpenOptions::new().create(true).append(true).open(log).unwrap();
        let child = Command::new(env!("CARGO_BIN_EXE_sendoff"))
            .args(["host", "--config", "host.toml"])
            .current_dir(self.folder.path())
            .env("AWS_ENDPOINT_URL", self.moto.url())
            .env("AWS_REGION", REGION)
            .env("AWS_ACCESS_KEY_ID", HOST)
            .env("AWS_SECRET_ACCESS_KEY", "hosts-secret")
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        Host(child)
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    async fn drop_object(&self, key: &str, data: &'static [u8]) {
        let put = self.s3.put_object().bucket("acme-docs").key(key);
        put.body(aws_sdk_s3::primitives::ByteStream::from_static(data)).send().await.unwrap();
    }

    async fn order(&self, id: &str) {
        let id = MessageAttributeValue::builder().data_type("String").string_value(id).build();
        let send = self.sqs.send_message().queue_url(&self.orders).message_body("an order");
        send.message_attributes("sendoff-id", id.unwrap()).send().await.unwrap();
    }

    async fn count(&self, name: QueueAttributeName) -> String {
        let asked = self.sqs.get_queue_attributes().queue_url(&self.orders);
        let all = asked.attribute_names(name.clone()).send().await.unwrap();
        all.attributes().unwrap()[&name].clone()
    }

    async fn wait(&self, what: &str, mut is: impl AsyncFnMut() -> bool) {
        let begun = Instant::now();
        while !is().await {
            assert!(begun.elapsed() < TIMEOUT, "{what}; the log:\n{}", self.log());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

/// The actions that the page says a role needs.
fn documented() -> BTreeSet<String> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/scripts/amazon.md");
    let page = fs::read_to_string(page).unwrap();
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `"));
    let actions = rows.filter_map(|row| row.split_once('`')).map(|(action, _)| action);
    actions.filter(|a| a.starts_with("s3:") || a.starts_with("sqs:")).map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_asks_amazon_for_the_documented_rights_and_for_nothing_else() {
    let fixture = Fixture::new().await;
    fixture.drop_object("docs/old/a", b"x").await;
    let host = fixture.start();
    fixture.wait("the object is an event", async || fixture.log().contains("object old/a x")).await;
    fixture.order("o-1").await;
    fixture.wait("the order is there", async || fixture.log().contains("order o-1")).await;
    let there = async |key: &str| {
        fixture.s3.head_object().bucket("acme-docs").key(key).send().await.is_ok()
    };
    fixture.wait("its object is there", async || there("docs/out/o-1").await).await;
    fixture.wait("the old one is gone", async || !there("docs/old/a").await).await;
    fixture.drop_object("docs/new b", b"y").await;
    fixture.wait("it is an event", async || fixture.log().contains("object new b y")).await;

    // Block all commits. The host must return received messages to the queue as soon as it stops.
    let blocking = rusqlite::Connection::open(fixture.folder.path().join("host.db")).unwrap();
    blocking.execute_batch("BEGIN IMMEDIATE").unwrap();
    fixture.order("o-2").await;
    let hidden = QueueAttributeName::ApproximateNumberOfMessagesNotVisible;
    fixture.wait("it is received", async || fixture.count(hidden.clone()).await == "1").await;
    host.interrupt();
    assert_eq!(fixture.count(QueueAttributeName::ApproximateNumberOfMessages).await, "1");
    blocking.execute_batch("COMMIT").unwrap();
    let _host = fixture.start();
    fixture.wait("it is handled", async || fixture.log().contains("order o-2")).await;

    assert_eq!(fixture.moto.actions_of(HOST).unwrap(), documented());
    let log = fixture.log();
    assert!(!log.contains("hosts-secret") && !log.contains("handled before"), "{log}");
    assert!(!log.contains("object out/"), "what a script writes is no event: {log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_starts_and_warns_of_buckets_that_cannot_work_as_written() {
    let fixture = Fixture::new().await;
    let doubtful = "Misspelt = 's3://acme-dcos'
        Directory = 's3://acme--usw2-az1--x-s3'
        Silent = { url = 's3://acme-docs/a', events = true }
        Off = { url = 's3://acme-docs/b', events = false, notifications = 'unused' }";
    fs::write(fixture.folder.path().join("host.toml"), format!("{FILE}{doubtful}")).unwrap();
    let _host = fixture.start();
    let message = fixture.sqs.send_message().queue_url(&fixture.orders).message_body("x");
    message.send().await.unwrap();
    fixture.wait("the script runs", async || fixture.log().contains("order ")).await;
    for part in ["NoSuchBucket", "directory buckets", "Silent: without", "Off: with `events"] {
        fixture.wait(part, async || fixture.log().contains(part)).await;
    }
}

#[test]
fn requests_use_the_proxy_and_a_profiles_credential_process() {
    let (proxy, home) = (Calls::start().unwrap(), tempfile::tempdir().unwrap());
    let keys = r#"{"Version":1,"AccessKeyId":"FROMPROCESS","SecretAccessKey":"secret"}"#;
    let config = home.path().join("config");
    fs::write(&config, format!("[profile test]\ncredential_process = echo '{keys}'\n")).unwrap();
    // Nothing listens there, so only the proxy can answer.
    let endpoint = format!("http://127.0.0.1:{}", free_port().unwrap());
    proxy.record();
    let output = Command::new(env!("CARGO_BIN_EXE_sendoff"))
        .args(["migrate", "--store", &format!("dynamodb://{}/scripts", proxy.region())])
        .env_clear()
        .env("HOME", home.path())
        .env("AWS_CONFIG_FILE", config)
        .envs([("AWS_PROFILE", "test"), ("AWS_EC2_METADATA_DISABLED", "true")])
        .envs([("AWS_ENDPOINT_URL", endpoint), ("HTTP_PROXY", proxy.url())])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(proxy.record()[0].request.contains("Credential=FROMPROCESS/"));
}
