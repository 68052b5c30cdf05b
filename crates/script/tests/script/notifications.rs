//! S3 notifications become object events.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use sendoff_conformance::servers::{Calls, Reply};
use sendoff_core::ErrorKind;
use sendoff_core::consumer::{ConsumerStore, Subscription};
use sendoff_core::inbox::ConsumerName;
use sendoff_core::step::StepStore;
use sendoff_core::store::{OutboxAdmin, OutboxStore};
use sendoff_script::bucket::{Bucket, S3};
use sendoff_script::host::{Intake, IntakeKind, Notified};
use serde_json::json;
use tempfile::TempDir;

use crate::script::amazon::Aws;
use crate::script::harness::until;
use crate::script::intake::{LossyAcks, Running, dynamodb, postgres, sqlite, until_empty};

/// Records each object and its content, and copies objects under `in/` to `out/`.
const NOTE: &str = "function on_queue(ctx, ev)
    local data = native.bucket.In.get(ev.key)
    native.db.put('seen/' .. ctx.id, table.concat({ ev.bucket, ev.key, ev.size, data or '-' }, ' '))
    local times = (native.db.get('times') or 0) + 1
    native.db.put('times', times)
    if string.sub(ev.key, 1, 3) == 'in/' then native.bucket.In.put('out/' .. ev.key, data) end
end";

pub(crate) fn intake(bucket: &S3, subscription: Arc<dyn Subscription>) -> Intake {
    let (tenant, name) = ("acme".to_owned(), "In".to_owned());
    let notified = Notified { tenant, name, bucket: bucket.clone() };
    Intake {
        name: ConsumerName::new("host-buckets/test").unwrap(),
        subscription,
        ordered: false,
        kind: IntakeKind::Objects(vec![notified]),
    }
}

/// Starts a host, and returns it with its bucket and queue URL.
async fn start<S>(aws: &Aws, store: (TempDir, Arc<S>), lost_acks: usize) -> (Running, S3, String)
where
    S: OutboxStore + OutboxAdmin + StepStore + ConsumerStore,
{
    let bucket = aws.bucket("acme", "acme/In").await;
    let queue = aws.queue().await;
    aws.notify().await;
    let to = Arc::new(aws.subscription(Duration::from_secs(2)));
    let subscription = Arc::new(LossyAcks { to, times: AtomicUsize::new(lost_acks) });
    let opened = bucket.clone();
    let prepare = move |tenant: &mut sendoff_script::Tenant| {
        tenant.buckets.insert("In".to_owned(), Arc::new(opened) as Arc<dyn Bucket>);
    };
    let intake = intake(&bucket, subscription);
    (Running::start(store, NOTE, prepare, intake), bucket, queue)
}

pub(crate) fn record(aws: &Aws, key: &str, sequencer: &str) -> String {
    let bucket = aws.queue_name();
    format!(
        r#"{{"eventName":"ObjectCreated:Put","eventTime":"2026-12-01T10:00:00.000Z",
            "s3":{{"bucket":{{"name":"{bucket}"}},
            "object":{{"key":"{key}","size":1,"eTag":"e","sequencer":"{sequencer}"}}}}}}"#
    )
}

pub(crate) async fn notify(aws: &Aws, queue: &str, body: &str) {
    aws.sqs.send_message().queue_url(queue).message_body(body).send().await.unwrap();
}

async fn objects<S>(store: (TempDir, Arc<S>))
where
    S: OutboxStore + OutboxAdmin + StepStore + ConsumerStore,
{
    let aws = Aws::new().await;
    let (host, bucket, queue) = start(&aws, store, 1).await;
    aws.drop_object("acme/Acks/b 1/Zo\u{eb}+1%.json", b"{}").await;
    aws.drop_object("other/nobodys.json", b"{}").await;
    aws.drop_object("acme/in/a", b"12").await;
    let seen = host.until_seen(2).await;
    let expected = ["In Acks/b 1/Zo\u{eb}+1%.json 2 {}".to_owned(), "In in/a 2 12".to_owned()];
    assert_eq!(seen, expected.into());
    // The script's write follows the commit. It causes a notification, but no event.
    while !bucket.exists("out/in/a").await.unwrap() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    until_empty(&aws, &queue).await;
    aws.drop_object("acme/last", b"").await;
    assert_eq!(host.until_seen(3).await.len(), 3);
    until_empty(&aws, &queue).await;
    assert_eq!(host.seen().await.1, "3", "the first deletion was lost, and it is applied once");
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_external_writes_raise_events_on_sqlite() {
    objects(sqlite().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_external_writes_raise_events_on_postgres() {
    objects(postgres().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_external_writes_raise_events_on_dynamodb() {
    objects(dynamodb().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_and_late_notifications_raise_one_event() {
    let aws = Aws::new().await;
    let (host, bucket, queue) = start(&aws, sqlite().await, 0).await;
    // An external write, without a script's marker.
    aws.drop_object("acme/doc", b"newest").await;
    host.until_seen(1).await;
    for sequencer in ["0055AED6DCD90281E6", "0055AED6DCD90281E5", "0055AED6DCD90281E6"] {
        let record = record(&aws, "acme%2Fdoc", sequencer);
        notify(&aws, &queue, &format!("{{\"Records\":[{record}]}}")).await;
    }
    let both = record(&aws, "acme%2Fdoc", "0055AED6DCD90281E5");
    notify(&aws, &queue, &format!("{{\"Records\":[{both},{both}]}}")).await;
    until_empty(&aws, &queue).await;
    host.until_seen(1).await;
    bucket.delete("doc").await.unwrap();
    let gone = record(&aws, "acme%2Fdoc", "0055AED6DCD90281E9");
    notify(&aws, &queue, &format!("{{\"Records\":[{gone}]}}")).await;
    until_empty(&aws, &queue).await;
    aws.drop_object("acme/last", b"").await;
    let begun = std::time::Instant::now();
    while !host.seen().await.0.contains("In last 0 ") {
        assert!(begun.elapsed() < Duration::from_secs(60), "{:?}", host.seen().await);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let (seen, times) = host.seen().await;
    assert_eq!(times, "2", "the overwritten uploads add no event: {seen:?}");
    // Another upload of the same bytes does, even within the same second.
    let etag = bucket.list("last", None, 1).await.unwrap().remove(0).tag;
    let again = record(&aws, "acme%2Flast", "F1").replace(r#""e""#, &format!("{etag:?}"));
    notify(&aws, &queue, &format!("{{\"Records\":[{again},{again}]}}")).await;
    until("its event", async || host.seen().await.1 == "3").await;
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_notifications_are_quarantined_and_test_events_ignored() {
    let aws = Aws::new().await;
    let (host, _bucket, queue) = start(&aws, sqlite().await, 0).await;
    notify(&aws, &queue, r#"{"Service":"Amazon S3","Event":"s3:TestEvent"}"#).await;
    notify(&aws, &queue, "<xml/>").await;
    notify(&aws, &queue, r#"{"Event":"else"}"#).await;
    let bad = record(&aws, "acme%2Fdoc%zz", "1");
    notify(&aws, &queue, &format!("{{\"Records\":[{bad}]}}")).await;
    let quarantined = host.until_quarantined(3).await;
    let errors: Vec<&str> = quarantined.iter().map(|(_, error)| error.as_str()).collect();
    for words in ["not an S3 notification", "no records", "cannot be decoded"] {
        assert!(errors.iter().any(|error| error.contains(words)), "{words}: {errors:?}");
    }
    until_empty(&aws, &queue).await;
    assert_eq!(host.until_quarantined(3).await.len(), 3);
    assert_eq!(host.seen().await.1, "0");
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn notifications_through_sns_and_eventbridge_raise_events() {
    let aws = Aws::new().await;
    aws.bucket("acme", "acme/In").await;
    for key in ["sns 1", "bridge+1", "bridge 2", "both", "tagged"] {
        aws.drop_object(&format!("acme/{key}"), b"x").await;
    }
    let (host, bucket, queue) = start(&aws, sqlite().await, 0).await;
    let etag = bucket.list("", None, 1).await.unwrap().remove(0).tag;
    let sns = |message: &str| json!({ "Type": "Notification", "Message": message }).to_string();
    let bridge = |kind: &str, key: &str| {
        let object = json!({ "key": key, "etag": etag, "sequencer": "617f08299329d189" });
        let detail = json!({ "bucket": { "name": aws.queue_name() }, "object": object });
        json!({ "source": "aws.s3", "detail-type": kind, "detail": detail }).to_string()
    };
    for body in [
        sns(r#"{"Service":"Amazon S3","Event":"s3:TestEvent"}"#),
        bridge("Object Tags Added", "acme/tagged"),
        sns(&format!("{{\"Records\":[{}]}}", record(&aws, "acme/sns+1", "1"))),
        bridge("Object Created", "acme/bridge+1"),
        bridge("Object Created", "acme/bridge+2"),
        sns(&bridge("Object Created", "acme/both")),
    ] {
        notify(&aws, &queue, &body).await;
    }
    until_empty(&aws, &queue).await;
    let expected = ["sns 1", "bridge+1", "bridge 2", "both"].map(|key| format!("In {key} 1 x"));
    assert_eq!(host.until_seen(4).await, expected.into());
    assert_eq!(host.until_quarantined(0).await, []);
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_scripts_object_raises_an_event() {
    let aws = Aws::new().await;
    let (host, bucket, _queue) = start(&aws, sqlite().await, 0).await;
    bucket.put("draft", b"").await.unwrap();
    let name = aws.queue_name();
    // Tools copy a large object by uploading it with the source's metadata.
    let source = aws.s3.head_object().bucket(name).key("acme/draft").send().await.unwrap();
    let upload = aws.s3.put_object().bucket(name).key("acme/uploaded");
    upload.set_metadata(source.metadata).send().await.unwrap();
    // An older release wrote only this marker.
    let old = aws.s3.put_object().bucket(name).key("acme/old");
    old.metadata("sendoff-script", "acme/In").send().await.unwrap();
    let copy = aws.s3.copy_object().bucket(name).key("acme/copied");
    copy.copy_source(format!("{name}/acme/old")).send().await.unwrap();
    let expected = ["In uploaded 0 ", "In copied 0 "].map(str::to_owned);
    assert_eq!(host.until_seen(2).await, expected.into());
    host.stop().await;
}

/// Only `Invalid` and `NotFound` quarantine a notification.
#[tokio::test]
async fn a_failed_head_request_is_classified_by_its_cause() {
    let proxy = Calls::start().unwrap();
    let aws = Aws::at(proxy.url()).await;
    let missing = aws.open("acme", "acme/In").exists("a").await.unwrap_err();
    assert!(missing.to_string().contains("NoSuchBucket"), "{missing}");
    let bucket = aws.bucket("acme", "acme/In").await;

    // The SDK answers an expired token by trying again with new credentials.
    for (code, attempts, kind) in
        [("ExpiredToken", 3, ErrorKind::Denied), ("InvalidToken", 1, ErrorKind::Unreachable)]
    {
        let refusal = Reply::new(400, format!("<Error><Code>{code}</Code></Error>"));
        proxy.inject("HEAD /", Reply::new(400, ""));
        proxy.inject("list-type", refusal.times(attempts));
        assert_eq!(bucket.exists("a").await.unwrap_err().kind(), kind);
    }
    proxy.inject("HEAD /", Reply::new(400, ""));
    assert!(!bucket.exists("a").await.unwrap(), "the token was refreshed in between");
    proxy.inject("HEAD /", Reply::new(400, "").times(2));
    assert_eq!(bucket.exists("a").await.unwrap_err().kind(), ErrorKind::Invalid);
}
