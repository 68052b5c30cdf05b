//! A running host copes with markers, corrected uploads and lost answers, on each store.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use sendoff_amazon::Credentials;
use sendoff_conformance::servers::{Calls, fresh_database};
use sendoff_core::Message;
use sendoff_core::barrier::{BarrierAdmin, BarrierId, KeySource, Plan, Probe};
use sendoff_core::step::{Step, StepStore};
use sendoff_core::store::{MessageFilter, OutboxAdmin, OutboxStore, Which};
use sendoff_script::bucket::{Bucket, BucketKeys};
use sendoff_script::host::{HostSettings, Resident};
use sendoff_stores::dynamodb::{DynamoDbOptions, DynamoDbStore};
use sendoff_stores::postgres::{PostgresOptions, PostgresStore};
use sendoff_stores::sqlite::{SqliteOptions, SqliteStore};

use crate::script::amazon::Aws;
use crate::script::fixture;
use crate::script::harness::{Dirs, Running, item, send, until, watched};

const SCRIPT: &str = r#"function on_queue(ctx, event)
  local Docs, Out = native.bucket.Docs, native.bucket.Out
  if event.bucket then
    native.db.put(event.key, native.json.decode(native.bucket.In.get(event.key)).day)
  elseif event.barrier then
    local b = native.barrier.hydrate(event)
    native.db.put("ended", { b.ok_count, b:get("no").error, b.missing_count })
  elseif event.topic == "acme.probe" then
    native.barrier.create({ members = { "yes", "no", "cut", "lost", "cxml", "soap", "fine" }, continue_with = "default",
      deadline_s = 1, on_deadline = "continue", probe = "Out/acks/" })
    native.barrier.create({ id = "odd", members = { "a" } })
    native.barrier.ack("odd", "a", { ok = false, error = string.rep("\0\xfc", 9000) })
  else
    Out.put(event.id .. "/READY", "2", { last = true })
    Docs.put(event.id .. "/a", "a")
    Docs.put(event.id .. "/b", "b")
  end
end"#;

trait Store: OutboxStore + OutboxAdmin + StepStore + BarrierAdmin {}
impl<S: OutboxStore + OutboxAdmin + StepStore + BarrierAdmin> Store for S {}

fn resident(dirs: &Dirs) -> Resident {
    let mut resident = dirs.resident("acme", SCRIPT);
    resident.tenant.limits = fixture::limits();
    watched(&mut resident, "In", &dirs.folder("In"), Arc::new(dirs.folder("In")));
    for name in ["Docs", "Out"] {
        resident.tenant.buckets.insert(name.to_owned(), Arc::new(dirs.folder(name)));
    }
    resident
}

fn keys(dirs: &Dirs) -> Arc<dyn KeySource> {
    let mut keys = BucketKeys::default();
    keys.add("acme", &resident(dirs).tenant.buckets);
    Arc::new(keys)
}

fn sqlite(dirs: &Dirs) -> SqliteStore {
    let options = SqliteOptions { create: true, ..SqliteOptions::default() };
    SqliteStore::open(&dirs.path("host.db"), options).unwrap().with_key_source(keys(dirs))
}

fn host(dirs: &Dirs, store: &Arc<impl Store>) -> Running {
    let settings = HostSettings { attempts_max: 1, ..HostSettings::default() };
    Running::begin(store, vec![resident(dirs)], &settings)
}

/// Waits until the message that writes or announces `object` has an error that contains `text`.
async fn fails(store: &impl Store, object: &str, text: &str) -> Which {
    let mut filter = MessageFilter::default();
    (filter.key, filter.error) = (Some(format!("acme/{object}")), Some(text.to_owned()));
    let found = async || store.browse(&filter).await.unwrap().messages.pop();
    // Each listing is many requests on DynamoDB.
    let exists = async || {
        tokio::time::sleep(Duration::from_millis(250)).await;
        found().await.is_some()
    };
    until(&format!("{object}: {text}"), exists).await;
    Which::Id { id: found().await.unwrap().status.id, source: None }
}

async fn a_marker_waits_for_a_quarantined_document(dirs: &Dirs, store: &impl Store) {
    // A folder is in the way of the first document.
    fs::create_dir_all(dirs.path("Docs/1/a")).unwrap();
    send(store, "acme.send", ["1".to_owned(), "2".to_owned()]).await;
    until("the other batch is ready", async || dirs.path("Out/2/READY").exists()).await;
    assert!(dirs.path("Docs/2/a").is_file() && dirs.path("Docs/2/b").is_file());
    fails(store, "Out/1/READY", "which is quarantined").await;
    assert!(!dirs.path("Out/1/READY").exists());
    fs::remove_dir(dirs.path("Docs/1/a")).unwrap();
    store.requeue(&fails(store, "Docs/1/a", "").await).await.unwrap();
    until("the marker appears", async || dirs.path("Out/1/READY").exists()).await;
    assert!(dirs.path("Docs/1/a").is_file());
}

async fn a_marker_is_quarantined_if_its_document_is_discarded(dirs: &Dirs, store: &impl Store) {
    fs::create_dir_all(dirs.path("Docs/3/b")).unwrap();
    send(store, "acme.send", ["3".to_owned()]).await;
    let document = fails(store, "Docs/3/b", "writing").await;
    until("it is discarded", async || store.discard(&document).await.unwrap().messages == 1).await;
    fails(store, "Out/3/READY", "was discarded").await;
    assert!(!dirs.path("Out/3/READY").exists());
}

async fn a_corrected_upload_replaces_a_quarantined_one(dirs: &Dirs, store: &impl Store) {
    for name in ["stock", "other"] {
        dirs.folder("In").put(name, b"{").await.unwrap();
        fails(store, &format!("In/{name}"), "json").await;
    }
    dirs.folder("In").put("stock", br#"{"day":2}"#).await.unwrap();
    until("it is read", async || item(store, "acme", "stock").await.is_some()).await;
    let left = store.quarantined(0, 100).await.unwrap();
    let left: Vec<_> = left.iter().filter_map(|left| left.key.as_deref()).collect();
    assert!(left.contains(&"acme/In/other") && !left.contains(&"acme/In/stock"), "{left:?}");
}

async fn a_probe_finds_answers(out: &dyn Bucket, store: &impl Store) {
    for (key, answer) in [
        ("yes", ""),
        ("no", r#"{"ok":false,"error":422}"#),
        ("cut", "{"),
        ("cxml", r#"<R><Status code="500" text="Oops"/></R>"#),
        ("soap", "<s:Body><s:Fault></s:Fault></s:Body>"),
        ("fine", r#"<R n="500"><Status code="200" text="OK"/></R>"#),
    ] {
        out.put(&format!("acks/{key}"), answer.as_bytes()).await.unwrap();
    }
    send(store, "acme.probe", ["probe".to_owned()]).await;
    until("the deadline", async || item(store, "acme", "ended").await.is_some()).await;
    assert_eq!(item(store, "acme", "ended").await.unwrap(), r#"[2,"422",4]"#);
}

async fn a_probe_reads_only_its_own_tenants_bucket(dirs: &Dirs, store: &impl Store) {
    a_probe_finds_answers(&dirs.folder("Out"), store).await;
    // Earlier versions stored whatever a script passed.
    let outside = format!("folder:{}/", dirs.path("Out/acks").display());
    for (tenant, probe) in [("beta", "bucket:Out/acks/"), ("acme", outside.as_str())] {
        let plan = Plan::builder(BarrierId::of_tenant(tenant, "old").unwrap()).members(["yes"]);
        let plan = plan.probe(Probe::Keys(probe.to_owned())).build().unwrap();
        store.create_barrier(&plan).await.unwrap().unwrap();
        let error = store.reconcile_barrier(plan.id()).await.unwrap_err().to_string();
        assert!(error.contains("no bucket of its tenant"), "{error}");
    }
}

async fn batches_finish(dirs: &Dirs, store: impl Store) {
    let store = Arc::new(store);
    store.migrate().await.unwrap();
    let host = host(dirs, &store);
    // Markers that wait at the same time would compete for the host's rate-limited lookups.
    let markers = async {
        a_marker_waits_for_a_quarantined_document(dirs, &*store).await;
        a_marker_is_quarantined_if_its_document_is_discarded(dirs, &*store).await;
    };
    tokio::join!(
        Box::pin(markers),
        Box::pin(a_corrected_upload_replaces_a_quarantined_one(dirs, &*store)),
        Box::pin(a_probe_reads_only_its_own_tenants_bucket(dirs, &*store)),
    );
    host.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_finish_on_sqlite() {
    let dirs = Dirs::new();
    Box::pin(batches_finish(&dirs, sqlite(&dirs))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_finish_on_postgres() {
    let dirs = Dirs::new();
    let store = PostgresStore::new(&fresh_database().unwrap(), PostgresOptions::default()).unwrap();
    Box::pin(batches_finish(&dirs, store.with_key_source(keys(&dirs)))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_finish_on_dynamodb() {
    let (dirs, aws) = (Dirs::new(), Calls::start().unwrap());
    let mut options = DynamoDbOptions::new(aws.region(), "scripts");
    options.endpoint = Some(aws.url());
    options.credentials = Some(Credentials::new("local", "local", None, None, "tests"));
    let store = DynamoDbStore::new(&options).with_key_source(keys(&dirs));
    Box::pin(batches_finish(&dirs, store)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn markers_and_probes_work_on_s3() {
    let (dirs, docs_aws, out_aws) = (Dirs::new(), Aws::new().await, Aws::new().await);
    // The documents' bucket does not exist yet.
    let docs = Arc::new(docs_aws.open("", "host"));
    let out = Arc::new(out_aws.bucket("partner/", "host").await);
    let mut resident = resident(&dirs);
    resident.tenant.buckets.insert("Docs".to_owned(), docs.clone());
    resident.tenant.buckets.insert("Out".to_owned(), out.clone());
    let mut keys = BucketKeys::default();
    keys.add("acme", &resident.tenant.buckets);
    let store = Arc::new(sqlite(&dirs).with_key_source(Arc::new(keys)));
    store.migrate().await.unwrap();
    let host = Running::begin(&store, vec![resident], &HostSettings::default());

    let marker = async {
        send(&*store, "acme.send", ["1".to_owned()]).await;
        fails(&*store, "Out/1/READY", "waiting for the put").await;
        assert!(out.get("1/READY").await.unwrap().is_none());
        docs_aws.bucket("", "host").await;
        until("the marker appears", async || out.get("1/READY").await.unwrap().is_some()).await;
        assert_eq!(docs.list("1/", None, 10).await.unwrap().len(), 2);
    };
    tokio::join!(Box::pin(marker), Box::pin(a_probe_finds_answers(&*out, &*store)));
    host.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replayed_document_does_not_appear_again_behind_its_marker() {
    let (dirs, scratch) = (Dirs::new(), fixture::Fixture::new().await);
    let mut call = scratch.call(
        "function on_callback()
           native.bucket.Out.put('READY', '', { last = true }) native.bucket.Docs.put('a', '')
         end",
        sendoff_script::Event::None,
    );
    call.tenant = Arc::new(resident(&dirs).tenant);
    let step = scratch.runner().draft(&call, Vec::new()).await.unwrap().step;
    let host = host(&dirs, &scratch.store);
    scratch.store.commit(&step).await.unwrap();
    until("the marker appears", async || dirs.path("Out/READY").exists()).await;
    fs::remove_file(dirs.path("Docs/a")).unwrap();
    // Another source gets the same message past the outbox's check for duplicates.
    let put = &step.messages[0];
    let replay = Message::builder("replay", put.topic()).id(put.id());
    let messages = vec![replay.headers(put.headers().clone()).build().unwrap()];
    scratch.store.commit(&Step { messages, ..Step::default() }).await.unwrap();
    until("it is handled", async || scratch.pending().await == 0).await;
    assert!(!dirs.path("Docs/a").exists());
    host.end().await;
}
