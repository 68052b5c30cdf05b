//! Scripts on DynamoDB: results, costs and error messages.
#![expect(clippy::unwrap_used, reason = "an error that a test does not expect is its failure")]

use std::sync::Arc;
use std::time::Duration;

use sendoff_amazon::Credentials;
use sendoff_conformance::servers::Calls;
use sendoff_core::barrier::{BarrierAdmin, BarrierId};
use sendoff_core::step::StepStore;
use sendoff_core::store::OutboxAdmin;
use sendoff_script::{Call, Code, Entry, Event, Failed, Program, Ran, Runner, Tenant};
use sendoff_stores::dynamodb::{DynamoDbOptions, DynamoDbStore};

struct Fixture {
    store: Arc<DynamoDbStore>,
    tenant: Tenant,
}

impl Fixture {
    async fn new() -> Self {
        let line = Calls::start().unwrap();
        let mut options = DynamoDbOptions::new(line.region(), "scripts");
        options.endpoint = Some(line.url());
        options.credentials = Some(Credentials::new("local", "local", None, None, "tests"));
        let store = Arc::new(DynamoDbStore::new(&options));
        store.migrate().await.unwrap();
        let mut tenant = Tenant::new("acme").unwrap();
        tenant.limits.wall = Duration::from_secs(60);
        tenant.limits.cpu = Duration::from_secs(20);
        Self { store, tenant }
    }

    async fn run(&self, body: &str) -> Result<Ran, Failed> {
        let source = format!("function on_callback(ctx, ev)\n{body}\nend");
        let call = Call {
            tenant: Arc::new(self.tenant.clone()),
            program: Arc::new(Program::compile("acme", "test", &source).unwrap()),
            entry: Entry::Callback,
            event: Event::None,
            handled: None,
        };
        Runner::new(Arc::clone(&self.store) as Arc<dyn StepStore>).run(&call).await
    }

    async fn returns(&self, body: &str) -> String {
        self.run(body).await.unwrap().returned.unwrap()
    }
}

const CREATE: &str = "return (native.barrier.create({
    id = 'b', members = { 'a', 'b' }, continue_with = 'finalize', state = { ref = 'r-7' },
}))";
const ACK: &str = "local r = native.barrier.ack('b', 'MEMBER')
    return { r.duplicate, r.complete }";

#[tokio::test(flavor = "multi_thread")]
async fn a_barrier_runs_from_create_to_outcomes() {
    let fixture = Fixture::new().await;
    assert_eq!(fixture.returns(CREATE).await, "\"b\"");
    let fails = "local r = native.barrier.ack('b', 'a', { ok = false, error = 'no' })
        return { r.duplicate, r.complete, native.barrier.hydrate({ barrier = 'b' }) == nil }";
    assert_eq!(fixture.returns(fails).await, "[false,false,true]");
    assert_eq!(fixture.returns(&ACK.replace("MEMBER", "b")).await, "[false,true]");
    let reads = "local b, all = native.barrier.hydrate({ barrier = 'b' }), {}
        for member, outcome in b:results() do table.insert(all, member .. tostring(outcome.ok)) end
        for member, outcome in b:failures() do table.insert(all, member .. outcome.error) end
        return { b.state.ref, b.total, b.ok_count, b.failed_count, all }";
    assert_eq!(fixture.returns(reads).await, r#"["r-7",2,1,1,["afalse","btrue","ano"]]"#);
    assert_eq!(fixture.store.stats().await.unwrap().pending, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_two_concurrent_acks_reports_completion() {
    let fixture = Fixture::new().await;
    fixture.returns(CREATE).await;
    let (one, other) = (ACK.replace("MEMBER", "a"), ACK.replace("MEMBER", "b"));
    let (one, other) = tokio::join!(fixture.returns(&one), fixture.returns(&other));
    let mut results = [one, other];
    results.sort();
    assert_eq!(results, ["[false,false]", "[false,true]"]);
    assert_eq!(fixture.store.stats().await.unwrap().pending, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_can_wait_as_long_as_a_barrier_lives() {
    let fixture = Fixture::new().await;
    fixture.returns("native.queue.send('s', 1, { delay_s = 604800 })").await;
    let stats = fixture.store.stats().await.unwrap();
    assert_eq!((stats.pending, stats.due), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_that_raises_has_done_nothing() {
    let fixture = Fixture::new().await;
    fixture.returns(CREATE).await;
    let raises = "native.db.put('k', 1) native.barrier.ack('b', 'a') error('no')";
    assert_eq!(fixture.run(raises).await.unwrap_err().error.code, Code::Raised);
    let is = "return { native.db.get('k') == nil, native.barrier.status('b').pending }";
    assert_eq!(fixture.returns(is).await, "[true,2]");
}

#[tokio::test(flavor = "multi_thread")]
async fn backend_calls_are_counted_and_limited_before_any_write() {
    let mut fixture = Fixture::new().await;
    let ops = |ran: Ran| ran.usage.data_ops;
    assert_eq!(ops(fixture.run(CREATE).await.unwrap()), 3, "one, and one for each member");
    let ack = |member| ACK.replace("MEMBER", member);
    assert_eq!(ops(fixture.run(&ack("a")).await.unwrap()), 3, "outcome, pending row, read");
    assert_eq!(ops(fixture.run(&ack("b")).await.unwrap()), 6, "and claim, send, mark");
    fixture.tenant.limits.data_ops_max = 5;
    let large = "native.barrier.create({ id = 'large', members = { '1', '2', '3', '4', '5' } })";
    let error = fixture.run(large).await.unwrap_err().error;
    assert_eq!(error.code, Code::OpsLimit);
    assert!(error.message.contains('6') && error.message.contains('5'), "{error}");
    let id = BarrierId::of_tenant("acme", "large").unwrap();
    assert!(fixture.store.barrier_status(&id).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_barrier_grows_is_sealed_and_is_reopened() {
    let fixture = Fixture::new().await;
    let begins = "native.barrier.create({
            id = 'g', members = { 'a' }, sealed = false, continue_with = 'finalize',
        })
        local grown = native.barrier.grow('g', { 'a', 'b', 'c', 'd', 'e', 'f', 'g' })
        return { grown.members, native.barrier.ack('g', 'b').complete }";
    assert_eq!(fixture.returns(begins).await, "[6,false]");
    let ends = "for _, name in { 'a', 'c', 'd', 'e' } do native.barrier.ack('g', name) end
        native.barrier.ack('g', 'f', { ok = false, error = 'no' })
        local sealed = native.barrier.seal('g').complete
        return { sealed, native.barrier.exclude('g', 'g').complete }";
    assert_eq!(fixture.returns(ends).await, "[false,true]");
    assert_eq!(fixture.store.stats().await.unwrap().pending, 1);
    let again = "local r = native.barrier.reopen('g', { 'f' })
        return { r.members, r.epoch, native.barrier.ack('g', 'f').complete }";
    assert_eq!(fixture.returns(again).await, "[1,2,true]");
    let reads = "local b, failed = native.barrier.hydrate({ barrier = 'g', epoch = 2 }), {}
        for member, outcome in b:failures() do table.insert(failed, member .. outcome.error) end
        return { b.total, b.ok_count, failed }";
    assert_eq!(fixture.returns(reads).await, r#"[7,6,["gexcluded"]]"#);
    assert_eq!(fixture.store.stats().await.unwrap().pending, 2, "one of each epoch");
}

#[tokio::test(flavor = "multi_thread")]
async fn quorum_and_child_barriers_report_actual_results() {
    let fixture = Fixture::new().await;
    let begins = "native.barrier.create({ id = 'offers', members = { 'a', 'b', 'c' }, policy = {
            groups = { [''] = { wanted = { at_least = 2 }, counting = 'successful' } },
        } })
        native.barrier.create({ id = 'all', members = { 'offers' } })
        native.barrier.create({
            id = 'part', members = { 'x' }, parent = { id = 'all', member = 'offers' },
        })
        return native.barrier.ack('offers', 'a').complete";
    assert_eq!(fixture.returns(begins).await, "false");
    assert_eq!(fixture.returns("return native.barrier.ack('offers', 'c').complete").await, "true");
    assert_eq!(fixture.returns("return native.barrier.ack('part', 'x').complete").await, "true");
    assert_eq!(fixture.store.stats().await.unwrap().pending, 1, "the errand to its parent");
}
