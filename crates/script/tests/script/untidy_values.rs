//! Odd errors, nulls, surplus log lines and options, within one call.

use sendoff_core::Message;
use sendoff_core::step::Handled;
use sendoff_script::{Code, Event};

use crate::script::fixture::Fixture;

#[tokio::test(flavor = "multi_thread")]
async fn a_rejection_resolves_its_member_whatever_its_error_is() {
    let mut fixture = Fixture::new().await;
    // Without optimisation, converting the longest error takes about half a second.
    fixture.tenant.limits.cpu *= 20;
    let errors = fixture
        .returns(
            r#"local cycle = {} cycle.again = cycle
            local errors = { 422, { text = "ung\xfcltig" }, "\xff", true, buffer.fromstring("b"),
              native.json.null, false, cycle, print, string.rep("é", 1e6) }
            local seen = {}
            for i, error in errors do
              local id = native.barrier.create({ members = { "a" } })
              native.barrier.ack(id, "a", { ok = false, error = error })
              local text = native.barrier.hydrate({ barrier = id }):get("a").error or "none"
              seen[i] = if #text > 8000 then text:sub(-5) else text:sub(1, 32)
            end
            return seen"#,
        )
        .await;
    let unconverted = "the error could not be converted";
    let object = "{\"text\":\"ung\u{fffd}ltig\"}";
    assert_eq!(
        serde_json::from_str::<Vec<String>>(&errors).unwrap(),
        ["422", object, "\u{fffd}", "true", "b", "none", "none", unconverted, unconverted, "é..."]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_without_ok_is_a_failure() {
    let fixture = Fixture::new().await;
    for (outcome, successes) in [
        ("error = 'no stock'", "0"),
        ("ok = native.json.null, error = 422", "0"),
        ("error = ''", "1"),
        ("error = 0", "1"),
        ("ok = true, error = 'late'", "1"),
    ] {
        let script = format!(
            "local id = native.barrier.create({{ members = {{ 'a' }} }})
             native.barrier.ack(id, 'a', {{ {outcome} }})
             return native.barrier.hydrate({{ barrier = id }}).ok_count"
        );
        let ran = fixture.run(&script).await.unwrap();
        assert_eq!(ran.returned.as_deref(), Some(successes), "{outcome}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_keep_their_nulls_and_read_as_before() {
    let fixture = Fixture::new().await;
    for (luau, json) in [
        ("t.b = 2 return t", r#"{"a":null,"b":2}"#),
        ("t.a = 0 return t", r#"{"a":0,"b":1}"#),
        ("t.b = nil return { table.freeze(table.clone(t)) }", r#"[{"a":null}]"#),
        ("return setmetatable(t, {})", r#"{"a":null,"b":1}"#),
        ("native.db.put('k', t) return (native.db.get('k'))", r#"{"a":null,"b":1}"#),
        ("return { t.a == nil, getmetatable(t) == nil, next(t, 'b') == nil }", "[true,true,true]"),
        ("return { x = native.json.null, y = { native.json.null } }", r#"{"x":null,"y":[null]}"#),
        (
            r#"return native.json.decode('[{"x":null,"x":null},{"x":null},{"y":null}]')"#,
            r#"[{"x":null},{"x":null},{"y":null}]"#,
        ),
        // The bookkeeping is out of reach.
        ("return { native.json._null_fields == nil, getmetatable(native.json.null) }", "[true]"),
        ("return (pcall(function() native.json.null.x = 1 end))", "false"),
    ] {
        let script = format!(r#"local t = native.json.decode('{{"a":null,"b":1}}') {luau}"#);
        assert_eq!(fixture.returns(&script).await, json, "{luau}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn remembered_nulls_count_against_the_memory_limit() {
    let mut fixture = Fixture::new().await;
    fixture.tenant.limits.memory_bytes = 6 << 20;
    fixture.tenant.limits.cpu = std::time::Duration::from_secs(30);
    let hoard = r#"local text, kept = '{"%d' .. string.rep('x', 2e4) .. '":null}', {}
        for i = 1, 400 do kept[KEY] = native.json.decode(text:format(i)) end"#;
    let failed = fixture.run(&hoard.replace("KEY", "i")).await.unwrap_err();
    assert_eq!(failed.error.code, Code::MemoryLimit);
    fixture.run(&hoard.replace("KEY", "1")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn surplus_log_lines_are_dropped_and_counted() {
    let fixture = Fixture::new().await;
    let ran = fixture.run("for i = 1, 250 do print(i) end native.queue.send('s', 1)").await;
    let logs = ran.unwrap().logs;
    assert_eq!((logs.len(), logs[199].text.as_str()), (201, "200"));
    assert_eq!(logs[200].text, "dropped 50 log lines beyond log_lines = 200");
    assert_eq!(fixture.pending().await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_found_no_function_can_be_handled_later() {
    let fixture = Fixture::new().await;
    for (source, returned) in [("", None), ("function on_callback() return 1 end", Some("1"))] {
        let mut call = fixture.call(source, Event::None);
        call.handled = Some(Handled { consumer: "c".into(), source: "s".into(), id: "1".into() });
        assert_eq!(fixture.runner().run(&call).await.unwrap().returned.as_deref(), returned);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn last_puts_are_sent_last_unless_a_later_write_replaces_them() {
    let fixture = Fixture::new().await;
    let source = "function on_callback()
        local In = native.bucket.In
        for _, key in { 'm1', 'put', 'deleted', 'm2' } do In.put(key, 'last', { last = true }) end
        In.put('put', ('data'):gsub('a', 'b')) In.delete('deleted') In.put('doc', '', {})
      end";
    let drafted = fixture.runner().draft(&fixture.call(source, Event::None), Vec::new()).await;
    let messages = drafted.unwrap().step.messages;
    let keys: Vec<_> = messages.iter().filter_map(Message::key).collect();
    assert_eq!(keys, ["put", "deleted", "doc", "m1", "m2"].map(|key| format!("acme/In/{key}")));
}

#[tokio::test(flavor = "multi_thread")]
async fn members_can_be_in_the_groups_of_a_policy() {
    let fixture = Fixture::new().await;
    let script = "local id = native.barrier.create({
          members = { core = { 'a' }, rest = { 'b' } }, sealed = false,
          policy = { groups = { core = { wanted = 'all' }, rest = { wanted = { at_least = 1 } } } },
        })
        native.barrier.grow(id, { rest = { 'c' } }) native.barrier.seal(id)
        return { native.barrier.ack(id, 'c').complete, native.barrier.ack(id, 'a').complete }";
    assert_eq!(fixture.returns(script).await, "[false,true]");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_option_is_refused() {
    let fixture = Fixture::new().await;
    fixture.returns("native.barrier.create({ id = 'b', members = { 'm' }, sealed = false })").await;
    for call in [
        "bucket.In.put('a', '', { lats = true })",
        "bucket.In.get('a', { etag = '1' })",
        "db.delete('a', { version = '1' })",
        "json.encode({}, { pretty = true })",
        "barrier.grow('b', { 'a' }, { group = 'g' })",
        "barrier.reconcile('b', { bucket = 'In', member = print, prefx = 'a' })",
        "barrier.create({ members = { 'a' }, parent = { id = 'b', member = 'm', x = 1 } })",
    ] {
        let failed = fixture.run(&format!("native.{call}")).await.unwrap_err();
        assert!(failed.to_string().contains("unknown option"), "{call}: {failed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_option_that_cannot_work_is_refused() {
    let fixture = Fixture::new().await;
    for (call, code) in [
        ("bucket.In.put('a', '', { last = 'yes' })", Code::Invalid),
        ("db.put('a', 1, 'forever')", Code::Invalid),
        ("db.put('a', 1, { expires_s = 0 / 0 })", Code::Invalid),
        ("barrier.create({ members = {}, deadline_s = 9, probe = 'In/' })", Code::Invalid),
    ] {
        let failed = fixture.run(&format!("native.{call}")).await.unwrap_err();
        assert_eq!(failed.error.code, code, "{call}: {failed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_probe_can_name_only_the_tenants_buckets() {
    let fixture = Fixture::new().await;
    let address = fixture.bucket("Acks").address().to_owned();
    for (probe, code) in [
        ("Acks", None),
        ("Acks/b-", None),
        (&format!("{address}/b/"), None),
        (&format!("{address}2/"), Some(Code::Denied)),
        (&format!("{address}/../other/"), Some(Code::Invalid)),
        ("Acks/../other/", Some(Code::Invalid)),
        ("Acks//other/", Some(Code::Invalid)),
        ("Other/", Some(Code::Denied)),
        ("folder:other/", Some(Code::Denied)),
        ("bucket:Other/", Some(Code::Denied)),
    ] {
        let create = format!(
            "native.barrier.create({{ members = {{ 'a' }}, deadline_s = 9,
               on_deadline = 'continue', probe = [[{probe}]] }})"
        );
        let failed = fixture.run(&create).await.err();
        assert_eq!(failed.map(|failed| failed.error.code), code, "{probe}");
    }
}
