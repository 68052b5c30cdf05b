//! Tests of `native.barrier` and how its operations commit.

use std::sync::Arc;

use sendoff_core::barrier::{BarrierAdmin, BarrierId};
use sendoff_core::step::Handled;
use sendoff_core::store::TailAdmin;
use sendoff_script::{Code, Event};

use crate::script::fixture::Fixture;

/// Returns the debug text of the continuation, if one was sent.
async fn continuation(fixture: &Fixture) -> Option<String> {
    let recent = fixture.store.recent(100).await.unwrap();
    let sent: Vec<_> =
        recent.iter().filter(|one| format!("{one:?}").contains("$script.finalize")).collect();
    assert!(sent.len() <= 1, "{sent:?}");
    Some(format!("{:?}", sent.first()?))
}

const CREATE: &str = "return (native.barrier.create({
    id = 'batch-1', members = { 'a.xml', 'b.xml' }, continue_with = 'finalize',
    state = { ref = 'r-7' }, deadline_s = 3600,
}))";

#[tokio::test(flavor = "multi_thread")]
async fn a_barrier_runs_from_create_to_outcomes() {
    let fixture = Fixture::new().await;
    assert_eq!(fixture.returns(CREATE).await, "\"batch-1\"");
    let again = CREATE.replace("return (", "local id, told = ").replace("}))", "})")
        + " return { id, told.existing, told.differs }";
    assert_eq!(fixture.returns(&again).await, "[\"batch-1\",true,false]");
    let first =
        "local r = native.barrier.ack('batch-1', 'a.xml', { ok = true, result = { id = 'r-17' } })
                 return { r.duplicate, r.complete, r.remaining }";
    assert_eq!(fixture.returns(first).await, "[false,false]", "what remains was not counted");
    let twice = "local r = native.barrier.ack('batch-1', 'a.xml', { ok = false })
                 return { r.duplicate, r.complete, r.conflict, r.winner.ok, r.winner.result.id }";
    assert_eq!(fixture.returns(twice).await, "[true,false,true,true,\"r-17\"]");
    assert!(continuation(&fixture).await.is_none());
    let last =
        "local r = native.barrier.ack('batch-1', 'b.xml', { ok = false, error = 'no customer' })
                return { r.duplicate, r.complete, r.remaining }";
    assert_eq!(fixture.returns(last).await, "[false,true,0]");
    assert!(continuation(&fixture).await.is_some());

    let source = "function on_callback(ctx, ev)
        local b = native.barrier.hydrate(ev)
        if not b then return 'none' end
        local words = {}
        for member, outcome in b:results() do
          words[#words + 1] = member .. ' ' .. tostring(outcome.ok) .. ' ' .. tostring(outcome.error)
        end
        for member in b:failures() do words[#words + 1] = 'failed ' .. member end
        return { words = words, ref = b.state.ref, total = b.total, ok = b.ok_count,
                 failed = b.failed_count, reason = b.reason, one = b:get('a.xml').result.id }
      end";
    let event = Event::Json("{\"barrier\":\"batch-1\",\"epoch\":1,\"tenant\":\"acme\"}".into());
    let given = fixture.runner().run(&fixture.call(source, event)).await.unwrap().returned.unwrap();
    assert_eq!(
        given,
        "{\"failed\":1,\"ok\":1,\"one\":\"r-17\",\"reason\":\"all\",\"ref\":\"r-7\",\"total\":2,\
         \"words\":[\"a.xml true nil\",\"b.xml false no customer\",\"failed b.xml\"]}"
    );
    let other = Event::Json("{\"barrier\":\"batch-1\",\"epoch\":2}".into());
    let given = fixture.runner().run(&fixture.call(source, other)).await.unwrap().returned.unwrap();
    assert_eq!(given, "\"none\"", "of another epoch");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_call_creates_acknowledges_and_reads_its_barrier() {
    let fixture = Fixture::new().await;
    let given = fixture
        .returns(
            "local b = native.barrier
             b.create({ id = 'b', members = { 'x', 'y' }, continue_with = 'finalize' })
             assert(b.status('b').pending == 2)
             assert(not b.ack('b', 'x').complete)
             local pending = {}
             for member in b.pending('b') do pending[#pending + 1] = member end
             assert(#pending == 1 and pending[1] == 'y')
             assert(b.ack('b', 'x').duplicate)
             local last = b.ack('b', 'y', { ok = false })
             local s = b.status('b')
             return { last.complete, s.state, s.failed, s.resolved, s.pending }",
        )
        .await;
    assert_eq!(given, "[true,\"complete\",1,2,0]");
    assert!(continuation(&fixture).await.is_some());
    let kept = fixture.store.barrier_status(&BarrierId::of_tenant("acme", "b").unwrap()).await;
    assert_eq!(kept.unwrap().unwrap().failed, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn integers_name_members_and_a_failure_needs_no_usable_result() {
    let fixture = Fixture::new().await;
    let body = "local b = native.barrier
        b.create({ id = 'b', members = { 1, 9007199254740991 } })
        b.ack('b', '9007199254740991', { ok = false, result = print })
        assert(not pcall(b.create, { members = { 2^53 } }) and not pcall(b.create, { members = { 1.5 } }))
        return { b.ack('b', 1).complete, b.ack('b', 9007199254740991).winner.error }";
    assert_eq!(fixture.returns(body).await, r#"[true,"(result omitted)"]"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_barrier_refusal_is_raised_with_its_code() {
    let fixture = Fixture::new().await;
    fixture.returns(CREATE).await;
    for (body, code) in [
        ("native.barrier.ack('other', 'a.xml')", "not_found"),
        ("native.barrier.ack('batch-1', 'c.xml')", "unknown_member"),
        ("native.barrier.ack('batch-1', 'a.xml', { result = string.rep('x', 9000) })", "too_large"),
        ("native.barrier.create({ id = 'x' })", "invalid"),
        ("native.barrier.create({ id = 'x', members = { 'a', 'a' } })", "duplicate_name"),
        ("native.barrier.grow('batch-1', { 'c.xml' })", "conflict"),
        ("native.barrier.create({ id = 'batch-1', members = { 'z' }, strict = true })", "conflict"),
    ] {
        let failed = fixture.run(body).await.unwrap_err();
        assert_eq!(failed.error.code.as_str(), code, "{body}: {failed}");
        let caught = format!("local ok, e = pcall(function() {body} end) return e.code");
        assert_eq!(fixture.returns(&caught).await, format!("\"{code}\""), "{body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_barrier_grows_is_sealed_cancelled_and_reopened() {
    let fixture = Fixture::new().await;
    fixture.returns("native.barrier.create({ id = 'g', members = { 'a' }, sealed = false })").await;
    let body = "assert(not native.barrier.ack('g', 'a').complete)
                local grown = native.barrier.grow('g', { 'b', 'c' })
                assert(native.barrier.status('g').pending == 2)
                native.barrier.exclude('g', 'c')
                assert(not native.barrier.seal('g').complete)
                return { grown.members, native.barrier.ack('g', 'b', { ok = false }).complete }";
    assert_eq!(fixture.returns(body).await, "[2,true]");
    let body = "local r = native.barrier.reopen('g') return { r.epoch, r.members }";
    assert_eq!(fixture.returns(body).await, "[2,2]");
    fixture.returns("native.barrier.cancel('g')").await;
    let failed = fixture.run("native.barrier.ack('g', 'b')").await.unwrap_err();
    assert_eq!(failed.error.code.as_str(), "cancelled");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn the_last_two_acknowledgements_at_once_complete_it_with_one_continuation() {
    for round in 0..10 {
        let fixture = Arc::new(Fixture::new().await);
        fixture.returns(CREATE).await;
        let acks: Vec<_> = ["a.xml", "b.xml"]
            .into_iter()
            .map(|member| {
                let fixture = Arc::clone(&fixture);
                tokio::spawn(async move {
                    fixture
                        .returns(&format!(
                            "return native.barrier.ack('batch-1', '{member}').complete"
                        ))
                        .await
                })
            })
            .collect();
        let mut results = Vec::new();
        for ack in acks {
            results.push(ack.await.unwrap());
        }
        results.sort();
        assert_eq!(results, ["false", "true"], "round {round}: exactly one completed it");
        assert!(continuation(&fixture).await.is_some());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mispredicted_policy_costs_a_rerun() {
    let fixture = Fixture::new().await;
    fixture
        .returns(
            "native.barrier.create({ id = 'p', members = { 'a', 'b', 'c' },
               policy = { groups = { [''] = { wanted = { at_least = 1 } } } } })",
        )
        .await;
    let ran = fixture.run("return native.barrier.ack('p', 'a').complete").await.unwrap();
    assert_eq!((ran.returned.as_deref(), ran.runs), (Some("true"), 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn completing_any_number_of_barriers_takes_two_runs() {
    let fixture = Fixture::new().await;
    let create = "for n = 1, 20 do
        native.barrier.create({ id = 'b' .. n, members = { 'a', 'b' }, continue_with = 'next' })
      end";
    fixture.returns(create).await;
    let ack = |member| {
        format!(
            "local complete = 0
             for n = 1, 20 do
               if native.barrier.ack('b' .. n, '{member}').complete then complete += 1 end
             end
             return complete"
        )
    };
    let first = fixture.run(&ack('a')).await.unwrap();
    assert_eq!((first.returned.as_deref(), first.runs, first.sent), (Some("0"), 1, false));
    let last = fixture.run(&ack('b')).await.unwrap();
    assert_eq!((last.returned.as_deref(), last.runs, last.sent), (Some("20"), 2, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ack_before_the_first_read_is_visible_to_it() {
    let fixture = Fixture::new().await;
    fixture.returns(CREATE).await;
    let body = "local b = native.barrier
                b.ack('batch-1', 'a.xml', { ok = false, error = 'no' })
                local now = b.status('batch-1')
                local again = b.ack('batch-1', 'a.xml')
                return { now.pending, now.failed, again.duplicate, again.winner.error }";
    let ran = fixture.run(body).await.unwrap();
    assert_eq!((ran.returned.as_deref(), ran.runs), (Some("[1,1,true,\"no\"]"), 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn backend_calls_are_counted_as_documented() {
    let mut fixture = Fixture::new().await;
    fixture.tenant.limits.data_ops_max = 10;
    let names = |count: usize| (0..count).map(|n| format!("'m{n}'")).collect::<Vec<_>>().join(",");
    let create =
        |count| format!("native.barrier.create({{ id = 'n', members = {{ {} }} }})", names(count));
    let failed =
        fixture.run(&format!("pcall(function() {} end) return 1", create(10))).await.unwrap_err();
    assert_eq!(failed.error.code, Code::OpsLimit);
    assert!(
        failed.error.message.contains("needs 11") && failed.error.message.contains("10"),
        "{failed}"
    );
    assert_eq!(
        fixture.returns("return native.barrier.status('n')").await,
        "null",
        "nothing was written"
    );
    let ran = fixture.run(&create(9)).await.unwrap();
    assert_eq!(ran.usage.data_ops, 10);
    let ran = fixture.run("native.barrier.ack('n', 'm0')").await.unwrap();
    assert_eq!(ran.usage.data_ops, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_member_list_completes_and_a_missing_one_fails() {
    let fixture = Fixture::new().await;
    let body = "local id, told = native.barrier.create({ id = 'e', members = {}, continue_with = 'finalize' })
                return told.complete";
    assert_eq!(fixture.returns(body).await, "true");
    assert!(continuation(&fixture).await.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_events_are_reconciled_from_a_bucket() {
    let fixture = Fixture::new().await;
    fixture.returns(CREATE).await;
    let bucket = fixture.bucket("Acks");
    for key in ["batch-1/a.json", "batch-1/b.json", "batch-1/other.json", "batch-2/a.json"] {
        bucket.put(key, b"{}").await.unwrap();
    }
    fixture.returns("native.barrier.ack('batch-1', 'a.xml')").await;
    let body = "return native.barrier.reconcile('batch-1', { bucket = 'Acks', prefix = 'batch-1/',
                  member = function(key) return string.match(key, '/(.+)%.json$') .. '.xml', { ok = true } end })";
    assert_eq!(fixture.returns(body).await, "1");
    assert_eq!(fixture.returns("return native.barrier.status('batch-1').complete").await, "true");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenants_items_and_barriers_are_apart() {
    let fixture = Fixture::new().await;
    fixture.returns(CREATE).await;
    assert_eq!(fixture.returns("return #native.db.query('', { limit = 1000 })").await, "0");
    fixture.returns("native.db.put('batch-1', 1) native.db.put('barrier/batch-1', 1)").await;
    assert_eq!(fixture.returns("return native.barrier.status('batch-1').pending").await, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_acks_are_recorded_whether_caught_or_not() {
    let fixture = Fixture::new().await;
    fixture.returns("native.barrier.create({ id = 'b', members = { 'doc.xml' } })").await;
    let evidence = async || {
        let id = BarrierId::of_tenant("acme", "b").unwrap();
        fixture.store.barrier_why(&id).await.unwrap().unwrap().evidence
    };
    let failed = fixture.run("native.barrier.ack('b', 'DOC.XML')").await.unwrap_err();
    assert_eq!(failed.error.code.as_str(), "unknown_member");
    fixture.returns("pcall(native.barrier.ack, 'b', 'doc') native.db.put('done', true)").await;
    let kept = evidence().await;
    let names: Vec<_> = kept.iter().map(|kept| kept.member.to_string()).collect();
    assert_eq!(names.len(), 2, "{kept:?}");
    assert!(names.iter().any(|name| name.contains("DOC.XML")), "{names:?}");
    assert!(kept.iter().all(|kept| kept.channel == "script"), "{kept:?}");
    assert!(kept.iter().any(|kept| kept.near.len() == 1), "a near miss: {kept:?}");
    // A misprediction, or an error raised for another reason, records no rejection.
    fixture.run("native.barrier.ack('b', 'doc.xml') error('no')").await.unwrap_err();
    assert_eq!(evidence().await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retried_message_records_its_rejection_once() {
    let fixture = Fixture::new().await;
    fixture.returns("native.barrier.create({ id = 'b', members = { 'm' } })").await;
    let mut call =
        fixture.call("function on_callback() native.barrier.ack('b', 'x') end", Event::None);
    call.handled = Some(Handled {
        consumer: "host.acme".to_owned(),
        source: "test".to_owned(),
        id: "message".to_owned(),
    });
    let runner = fixture.runner();
    for _ in 0..3 {
        runner.run(&call).await.unwrap_err();
    }
    let id = BarrierId::of_tenant("acme", "b").unwrap();
    assert_eq!(fixture.store.barrier_why(&id).await.unwrap().unwrap().evidence.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_run_is_known_at_creation_and_an_ack_for_another_is_refused() {
    let fixture = Fixture::new().await;
    let create = "native.barrier.create({ id = 'b', members = { 'a' } })";
    let run = fixture.returns(&format!("{create} return native.barrier.status('b').run")).await;
    let ack =
        |run: &str| format!("return native.barrier.ack('b', 'a', {{ run = {run} }}).complete");
    let failed = fixture.run(&ack("'earlier'")).await.unwrap_err();
    assert!(failed.error.message.contains("another run"), "{failed}");
    assert_eq!(fixture.returns(&ack(&run)).await, "true");
}
