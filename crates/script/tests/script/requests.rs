//! A host's handling of requests, with the network replaced.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use sendoff_amazon::Credentials;
use sendoff_conformance::servers::{Calls, fresh_database};
use sendoff_core::step::{Step, StepEnd, StepSnapshot, StepStore};
use sendoff_core::store::{OutboxAdmin, OutboxStore};
use sendoff_core::{Error, ErrorKind, Message, PublishError, Result};
use sendoff_script::host::{Host, HostSettings, HttpRequest, HttpResponse, Outgoing};
use sendoff_stores::dynamodb::{DynamoDbOptions, DynamoDbStore};
use sendoff_stores::postgres::{PostgresOptions, PostgresStore};

use crate::script::fixture::{Fixture, limits};
use crate::script::harness::{Dirs, item, send, until};

/// Records URLs. It implements only `post`, as programs written for earlier releases do.
#[derive(Debug, Default)]
struct PostOnly(Mutex<Vec<String>>);

#[async_trait]
impl Outgoing for PostOnly {
    async fn post(&self, url: &str, _: bool, _: &Message) -> Result<(), PublishError> {
        self.0.lock().unwrap().push(url.to_owned());
        Ok(())
    }
}

/// Answers its first request with 503, the second with 200 and the third with 201.
#[derive(Debug, Default)]
struct Recovering(Mutex<Vec<String>>);

#[async_trait]
impl Outgoing for Recovering {
    async fn post(&self, _: &str, _: bool, _: &Message) -> Result<(), PublishError> {
        Err(PublishError::permanent("the host calls send"))
    }

    async fn send(&self, request: &HttpRequest) -> Result<HttpResponse, PublishError> {
        let mut ids = self.0.lock().unwrap();
        ids.push(request.message.id().to_owned());
        let mut response = HttpResponse::new([503, 200, 201][ids.len() - 1]);
        // Not UTF-8, and more than one DynamoDB item holds.
        response.body = vec![0xe9; 500_000];
        Ok(response)
    }
}

/// Commits the first reply but reports a failure, which leaves the request in the outbox as a kill
/// at that moment would. Refuses a message that says it is too large.
#[derive(Debug)]
struct LosesACommit(Arc<dyn StepStore>, AtomicBool);

#[async_trait]
impl StepStore for LosesACommit {
    async fn snapshot<'a>(&'a self) -> Result<Box<dyn StepSnapshot + 'a>> {
        self.0.snapshot().await
    }

    async fn commit(&self, step: &Step) -> Result<StepEnd> {
        if step.messages.iter().any(|message| message.body().starts_with(b"too large")) {
            return Err(Error::new(ErrorKind::TooLarge, "committing"));
        }
        let end = self.0.commit(step).await?;
        let is_reply = step.messages.iter().any(|message| message.topic().contains("$script"));
        if is_reply && !self.1.swap(true, Ordering::SeqCst) {
            return Err(Error::new(ErrorKind::Unreachable, "committing"));
        }
        Ok(end)
    }

    async fn sweep_items(&self, rows_max: u32) -> Result<u64> {
        self.0.sweep_items(rows_max).await
    }
}

/// Runs a host until nothing is pending.
async fn drain<S>(store: &Arc<S>, script: &str, outgoing: Arc<dyn Outgoing>)
where
    S: OutboxStore + OutboxAdmin + StepStore,
{
    let dirs = Dirs::new();
    let mut resident = dirs.resident("acme", script);
    resident.tenant.limits = limits();
    resident.tenant.http_hosts = vec!["partner.example".to_owned()];
    let steps = Arc::new(LosesACommit(store.clone(), AtomicBool::new(false)));
    let settings = HostSettings::default();
    let host = Host::from_parts(store.clone(), steps, vec![resident], &settings, &outgoing, |_| {});
    let store = Arc::clone(store);
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let running = tokio::spawn(host.unwrap().run(async { stopped.await.unwrap_or_default() }));
    until("nothing is pending", async || store.stats().await.unwrap().pending == 0).await;
    drop(stop);
    running.await.unwrap().unwrap();
}

async fn a_reply_is_applied_once<S>(store: &Arc<S>)
where
    S: OutboxStore + OutboxAdmin + StepStore,
{
    let script = "function on_queue(ctx, ev)
      if not ev.status then
        return native.http.get('https://partner.example', { reply = 'default', context = { n = 7 } })
      end
      local seen = native.db.get('seen') or {}
      table.insert(seen, { ev.status, ev.attempts, ev.context.n, #ev.body, ev.body:byte(1) })
      native.db.put('seen', seen)
    end";
    store.migrate().await.unwrap();
    let partner = Arc::new(Recovering::default());
    send(&**store, "acme.go", ["1".to_owned()]).await;
    drain(store, script, partner.clone()).await;
    assert_eq!(item(&**store, "acme", "seen").await.unwrap(), "[[200,2,7,500000,233]]");
    assert_eq!(store.stats().await.unwrap().quarantined, 0);
    let ids = partner.0.lock().unwrap().clone();
    assert_eq!(ids, [ids[0].as_str(); 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_request_has_one_reply_on_sqlite() {
    let fixture = Fixture::new().await;
    a_reply_is_applied_once(&fixture.store).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_request_has_one_reply_on_postgres() {
    let store = PostgresStore::new(&fresh_database().unwrap(), PostgresOptions::default()).unwrap();
    a_reply_is_applied_once(&Arc::new(store)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_request_has_one_reply_on_dynamodb() {
    let emulator = Calls::start().unwrap();
    let mut options = DynamoDbOptions::new(emulator.region(), "scripts");
    options.endpoint = Some(emulator.url());
    options.credentials = Some(Credentials::new("local", "local", None, None, "tests"));
    a_reply_is_applied_once(&Arc::new(DynamoDbStore::new(&options))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_of_earlier_releases_are_sent_if_their_host_is_still_allowed() {
    let fixture = Fixture::new().await;
    let store = Arc::clone(&fixture.store);
    let request = |url: &str| {
        Message::builder("host.acme", "acme.$request").header("sendoff-url", url).build().unwrap()
    };
    let messages = vec![request("https://partner.example"), request("https://former.example")];
    store.commit(&Step { messages, ..Step::default() }).await.unwrap();
    let outgoing = Arc::new(PostOnly::default());
    drain(&store, "", outgoing.clone()).await;
    assert_eq!(*outgoing.0.lock().unwrap(), ["https://partner.example"]);
    assert_eq!(store.stats().await.unwrap().quarantined, 1);
}

/// Answers with a body that the store refuses.
#[derive(Debug)]
struct Verbose;

#[async_trait]
impl Outgoing for Verbose {
    async fn post(&self, _: &str, _: bool, _: &Message) -> Result<(), PublishError> {
        Err(PublishError::permanent("the host calls send"))
    }

    async fn send(&self, _: &HttpRequest) -> Result<HttpResponse, PublishError> {
        let mut response = HttpResponse::new(201);
        response.body = b"too large".to_vec();
        Ok(response)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_response_that_the_store_refuses_still_reaches_the_reply_script() {
    let script = "function on_queue(ctx, ev)
      if not ev.status then return native.http.get('https://partner.example', { reply = 'default' }) end
      native.db.put('seen', { ev.status, ev.truncated, ev.body, ev.error })
    end";
    let fixture = Fixture::new().await;
    send(&*fixture.store, "acme.go", ["1".to_owned()]).await;
    drain(&fixture.store, script, Arc::new(Verbose)).await;
    assert_eq!(
        item(&*fixture.store, "acme", "seen").await.unwrap(),
        r#"[201,true,"","the response to GET https://partner.example is too large to store"]"#
    );
}
