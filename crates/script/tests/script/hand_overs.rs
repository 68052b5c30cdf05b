//! Runs `hand_overs.txt`, and checks that it covers every function of the script API.

use sendoff_script::{DEFINITIONS, Event, ExternalEvent};
use serde_json::json;

use crate::script::definitions::declared;
use crate::script::documents::fixture;

const TABLE: &str = include_str!("hand_overs.txt");

const HELPERS: &str = r#"
    local barrier, base64, bucket, crypto = native.barrier, native.base64, native.bucket.In, native.crypto
    local csv, db, http, json, log = native.csv, native.db, native.http, native.json, native.log
    local queue, secret, time, uuid, xml = native.queue, native.secret, native.time, native.uuid, native.xml
    local url, failures = 'https://api.example.com/', json.array()
    for _, key in { 'one', 'two' } do bucket.put(key, '\255') db.put(key, 1) end
    local function stored(value) db.put('stored', value) return 'stored' end
    local function keeps(value, convert) return convert(value) == value end
    local function city(encoding) return `<?xml version="1.0" encoding="{encoding}"?><a>Köln</a>` end
    local function open(member)
      return (barrier.create({ members = { member or 'a', 'b' }, sealed = false }))
    end
    local function ended(id)
      id = id or open()
      barrier.ack(id, 'a', { ok = false, error = 'no' }) barrier.ack(id, 'b') barrier.seal(id)
      return id
    end
    local function try(code, refusal, use)
      local ok, result = pcall(use)
      local is_refused = not ok and tostring(result):find(refusal, 1, true)
      if not (if refusal == '' then ok and result ~= false else is_refused) then
        table.insert(failures, `{code}: {result}`)
      end
    end"#;

fn lines<'a>(text: &'a str, sign: &'a str) -> impl Iterator<Item = &'a str> {
    text.lines().filter_map(move |line| line.strip_prefix(sign))
}

/// The event of a reply script, with a body in Latin-1.
fn response() -> Event {
    let headers = json!({ "date": "Tue, 01 Jan 2030 00:00:00 GMT", "content-length": "50" });
    let response = json!({ "status": 200, "attempts": 1, "context": "key", "headers": headers });
    Event::Message(Box::new(ExternalEvent {
        source: "acme".to_owned(),
        id: "1".to_owned(),
        topic: "acme.$script.test".to_owned(),
        key: None,
        headers: [("sendoff-response".to_owned(), response.to_string())].into(),
        body: b"<?xml version='1.0' encoding='latin1'?><a>K\xf6ln</a>"[..].into(),
    }))
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_function_returns_is_accepted_wherever_its_kind_is() {
    let mut fixture = fixture().await;
    fixture.tenant.limits.data_ops_max = 10_000;
    fixture.tenant.http_hosts = vec!["api.example.com".to_owned()];
    fixture.tenant.set_secret("key", "hush-acme").unwrap();
    let mut failures: Vec<String> = Vec::new();
    for kind in TABLE.split("\n= ").skip(1) {
        let refused = lines(kind, "! ").map(|line| line.split_once(" -- ").unwrap());
        let uses = lines(kind, "> ").map(|line| (line, "")).chain(refused);
        let tries = uses.flat_map(|(line, refusal)| {
            lines(kind, "< ").map(move |source| {
                let code = line.replace('$', source);
                format!("try({code:?}, {refusal:?}, function() return {code} end)\n")
            })
        });
        let tries: String = tries.collect();
        assert!(!tries.is_empty(), "{kind}");
        let script =
            format!("function on_callback(_, response) {HELPERS} {tries} return failures end");
        // A draft is not committed, so no request is sent.
        let call = fixture.call(&script, response());
        let returned = fixture.runner().draft(&call, Vec::new()).await.unwrap().returned.unwrap();
        failures.extend(serde_json::from_str::<Vec<String>>(&returned).unwrap());
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn every_function_is_a_source_and_has_a_use() {
    for name in declared() {
        let is_source = lines(TABLE, "< ").any(|line| line.split('(').next() == Some(&name));
        assert!(is_source, "add what {name} returns to hand_overs.txt");
        let own = name.rsplit('.').next().unwrap();
        let takes_nothing = name == "json.null" || DEFINITIONS.contains(&format!(" {own}: () ->"));
        let is_used = lines(TABLE, "> ").any(|line| line.contains(&format!("{name}(")));
        assert!(is_used || takes_nothing, "add what {name} takes to hand_overs.txt");
    }
}
