//! Writing scripts: `host test` agrees with a running host, errors have tracebacks, and `host types`.

use serde_json::{Value, json};

use crate::program::folder::{Folder, Process, RunOutput, until};
use crate::program::http::request_with;

const HOST: &str = "[db]\nurl = 'sqlite:shop.db'\n[queue]\nurl = 'store:'\n\
    [http]\nlisten = '127.0.0.1:0'\ntokens = ['a-token-for-every-tenant']\n\
    [tenant.acme]\nscripts = '.'\nqueue = true\nbuckets.In = 'folder:in'\n\
    http = { allow = ['127.0.0.1'], private = true }\n\
    secrets.key = 'file:key'\ncallbacks.hook = { query = 'token', secret = 'key' }\n";
const TOKEN: &str = "Authorization: Bearer a-token-for-every-tenant\r\n";

/// Logs a call's context and event. In hex, they read the same in every output format.
const SHOW: &str = "return function(ctx, ev)
  local text = native.json.encode({ script = ctx.script, source = ctx.source, event = ev })
  print('SAW ' .. string.gsub(text, '.', function(c) return string.format('%02x', c:byte()) end))
end";

fn tenant(files: &[(&str, &str)]) -> Folder {
    let folder = Folder::with_store();
    for name in ["lib", "in"] {
        std::fs::create_dir(folder.path(name)).unwrap();
    }
    folder.write("host.toml", HOST);
    folder.write("key", "a-token-for-one-callback");
    folder.write("lib/show.luau", SHOW);
    for (name, source) in files {
        folder.write(name, source);
    }
    folder
}

fn test(folder: &Folder, lines: &[Value]) -> RunOutput {
    let lines: Vec<String> = lines.iter().map(Value::to_string).collect();
    folder.feed(&["host", "test", "--tenant", "acme"], lines.join("\n").as_bytes())
}

fn start(folder: &Folder) -> (Process, u16) {
    let host = folder.start(&["host", "--json"]);
    until("it has started", || host.out().contains('\n'));
    let started: Value = serde_json::from_str(host.out().lines().next().unwrap()).unwrap();
    (host, u16::try_from(started["port"].as_u64().unwrap()).unwrap())
}

/// Returns what `lib/show.luau` logged, in order.
fn seen(output: &str) -> Vec<Value> {
    let decode = |rest: &str| {
        let hex = rest.split(|c: char| !c.is_ascii_hexdigit()).next().unwrap();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        serde_json::from_slice(&(0..hex.len()).step_by(2).map(byte).collect::<Vec<_>>()).unwrap()
    };
    output.split("SAW ").skip(1).map(decode).collect()
}

#[test]
fn host_test_gives_scripts_the_events_of_a_running_host() {
    let default = "function on_queue(ctx, ev)
        require('./lib/show')(ctx, ev)
        if ev.bucket then return end
        native.queue.send('plain', { n = 1 })
        native.barrier.create({
          id = 'b', members = { 'x', 'y' }, policy = 'first_failure', continue_with = 'plain' })
        native.barrier.ack('b', 'x', { ok = false })
      end";
    let hook = "function on_callback(ctx, request)
        for _, name in { 'host', 'connection', 'content-length', 'content-type' } do
          request.headers[name] = nil
        end
        require('./lib/show')(ctx, request)
        return {}
      end";
    let folder = tenant(&[
        ("router.luau", "function on_route(...) require('./lib/show')(...) return 'default' end"),
        ("default.luau", default),
        ("plain.luau", "on_queue = require('./lib/show')"),
        ("hook.luau", hook),
        ("in/a.csv", "1,2"),
    ]);
    let message = json!({
        "topic": "acme.orders", "id": "m", "source": "sendoff", "key": "k",
        "headers": { "x-a": "1" }, "body": { "n": 1 },
    });
    let headers = json!({ "X-Given": "1", "x-given": "2", "Authorization": "Bearer x" });
    let lines = [
        json!({ "message": message }),
        json!({ "object": { "bucket": "In", "key": "a.csv" } }),
        json!({ "script": "plain", "event": { "n": 1 } }),
        json!({ "continuation": "b" }),
        json!({ "script": "hook", "request": { "query": "q=1&token=t", "headers": headers, "body": "<a/>" } }),
    ];
    let mut tested = seen(&test(&folder, &lines).ok().out);
    assert_eq!(tested.len(), 7);

    let (host, port) = start(&folder);
    let send = ["send", "--topic=acme.orders", "--id=m", "--key=k", "--header=x-a=1", r#"{"n":1}"#];
    folder.run(&send).ok();
    let headers = format!("{TOKEN}X-Given: 1\r\nx-given: 2\r\n");
    request_with(port, "POST", "/v1/tenants/acme/callbacks/hook?q=1&token=t", &headers, b"<a/>");
    until("every script has run", || {
        let log = host.err();
        log.ends_with('\n') && log.matches("SAW ").count() >= tested.len()
    });
    let mut hosted = seen(&host.err());
    for events in [&mut tested, &mut hosted] {
        events.sort_by_key(Value::to_string);
        // A router runs again if its script's call is retried.
        events.dedup();
    }
    assert_eq!(tested, hosted);
}

#[test]
fn an_event_that_no_host_would_route_gets_a_warning() {
    let source = "local show = require('./lib/show')
        on_queue, on_callback, on_schedule = show, show, show";
    let folder = tenant(&[("default.luau", source)]);
    let lines = [
        json!({ "event": { "id": "b-1" } }),
        json!({ "event": { "topic": "orders", "body": "text" } }),
        json!({ "event": { "bucket": "In", "key": "gone" } }),
        json!({ "script": "default", "event": { "id": "b-1" } }),
        json!({ "script": "default", "entry": "on_callback", "event": { "body": "text" } }),
        json!({ "script": "default", "entry": "on_schedule", "event": 1 }),
    ];
    let output = test(&folder, &lines).ok().out;
    assert_eq!(output.matches("warning a host routes").count(), 1, "{output}");
    let calls = seen(&output);
    assert_eq!(calls[0]["event"], json!({ "id": "b-1" }));
    assert_eq!(calls[1]["event"]["topic"], "acme.orders");
    assert_eq!(calls[2]["event"], json!({ "bucket": "In", "key": "gone", "size": 0, "etag": "" }));
    assert_eq!(calls[3]["event"], json!({ "id": "b-1" }));
    assert!(calls[4]["event"]["method"] == "POST" && calls[4]["event"]["body"] == "text");
    assert_eq!(calls[5], json!({ "script": "default", "source": "host.schedules" }));
}

#[test]
fn a_response_goes_to_the_reply_script_of_the_oldest_matching_request() {
    let source = "function on_queue()
        native.http.get('http://127.0.0.1/quiet')
        for n, path in { 'a', 'a', 'b' } do
          native.http.get('http://127.0.0.1/' .. path, { reply = 'sent', context = n })
        end
      end";
    let folder =
        tenant(&[("default.luau", source), ("sent.luau", "on_queue = require('./lib/show')")]);
    let lines = [
        json!({}),
        json!({ "response": { "url": "http://127.0.0.1/b", "status": 503 } }),
        json!({ "response": { "headers": { "ETag": "7" }, "body": "<ok/>" } }),
        json!({ "response": { "error": "timed out" } }),
        json!({ "response": {} }),
    ];
    let output = test(&folder, &lines);
    assert!(output.out.contains("5: testing scripts: no such request"), "{output:?}");
    let fields = ["context", "ok", "status", "error", "body", "headers"];
    let calls = seen(&output.out);
    let events: Vec<_> = calls.iter().map(|call| fields.map(|name| &call["event"][name])).collect();
    let expected = json!([
        [3, false, 503, "GET http://127.0.0.1 answered 503", "", {}],
        [1, true, 200, null, "<ok/>", { "etag": "7" }],
        [2, false, null, "timed out", "", {}],
    ]);
    assert_eq!(json!(events), expected);
}

#[test]
fn host_test_fails_where_a_host_would_and_carries_on() {
    let folder = tenant(&[
        ("router.luau", "function on_route(_, ev) return ev.topic and 'default' end"),
        ("default.luau", "function on_queue(_, ev) assert(ev.batch, 'no batch') end"),
        ("broken.luau", "\nreturn = 1"),
        ("fine.luau", "function on_queue() end"),
    ]);
    let cases = [
        (json!({ "message": { "body": { "batch": "b" } } }), "no batch"),
        (json!({ "event": { "batch": "b" } }), "on_route returned nil"),
        (json!({ "object": { "bucket": "In", "key": "a" } }), "on_route returned nil"),
        (json!({ "object": { "bucket": "Out", "key": "a" } }), "no bucket Out"),
        (json!({ "message": { "topic": "acme.$put" } }), "reserved for the host"),
        (json!({ "message": {}, "event": 1 }), "give one of"),
        (json!({ "message": {}, "entry": "on_schedule" }), "never passes"),
        (json!({ "continuation": "b" }), "has sent no continuation"),
        (json!({ "script": "broken" }), "broken:2:"),
        (json!({ "script": "show" }), "there is no script show"),
        (json!({ "script": "lib/show" }), "a script name must be"),
        (json!({ "entry": "on_route", "message": {} }), "returned \"default\""),
        (json!({ "script": "fine", "message": { "id": "m" } }), "fine"),
        (json!({ "script": "fine", "message": { "id": "m" } }), "duplicate"),
    ];
    let output = test(&folder, &cases.clone().map(|(line, _)| line));
    let results = output.out.replace("\n  ", " ");
    assert_eq!((output.code, results.lines().count()), (1, cases.len()), "{output:?}");
    for (result, (_, expected)) in results.lines().zip(cases) {
        assert!(result.contains(expected), "{expected}: {result}");
    }
}

#[test]
fn a_traceback_reaches_the_log_and_the_outbox_but_not_the_caller() {
    let module = "local function check()\nerror(string.rep('long ', 200))\nend\nreturn check";
    let script = "local check = require('./lib/check')
        function on_queue() check() end
        function on_callback() check() end";
    let folder = tenant(&[("lib/check.luau", module), ("default.luau", script)]);
    let frames = "(traceback: lib/check.luau:2 in check, default:2 in on_queue)";
    assert!(test(&folder, &[json!({ "message": {} })]).out.trim_end().ends_with(frames));

    let (host, port) = start(&folder);
    folder.run(&["send", "--topic=acme.orders", "--id=m", "x"]).ok();
    until("the error is stored", || folder.run(&["show", "m", "--json"]).out.contains(frames));
    let answer = request_with(port, "POST", "/v1/tenants/acme/callbacks/default", TOKEN, b"");
    assert!(answer.status == 500 && !answer.value.to_string().contains("check"), "{answer:?}");
    for frame in ["default:2 in on_queue)", "default:3 in on_callback)"] {
        until("the error is logged on one line", || {
            host.err().lines().any(|line| line.contains("WARN") && line.contains(frame))
        });
    }
}

#[test]
fn host_types_needs_no_configuration() {
    let output = Folder::new().run(&["host", "types"]).ok();
    assert_eq!(output.out, sendoff_script::DEFINITIONS);
}
