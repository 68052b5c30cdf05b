//! Secrets and `native.http` inside the sandbox, and the signatures of requests.

use std::collections::BTreeMap;

use sendoff_core::time::Timestamp;
use sendoff_script::{Code, Event, Signature, Tenant};
use serde_json::{Value, json};

use crate::script::fixture::Fixture;

const PRELUDE: &str =
    "local url, key, http = 'https://api.example.com/', native.secret('key'), native.http\n";

async fn fixture() -> Fixture {
    let mut fixture = Fixture::new().await;
    fixture.tenant.http_hosts = vec!["*.example.com".to_owned()];
    fixture.tenant.set_secret("key", "hush-acme").unwrap();
    fixture
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_signs_with_a_secret_but_cannot_read_or_store_it() {
    let fixture = fixture().await;
    let source = format!(
        "{PRELUDE} function on_callback()
           http.post(url .. key, {{ key = key }}, {{ basic = {{ user = key }}, headers = {{ a = key }} }})
           native.db.put('key', key)
           print(key)
           return {{ key, native.crypto.hmac_sha256('v1:' .. key, 'data'), native.crypto.equal(key, 'key') }}
         end"
    );
    let call = fixture.call(&source, Event::None);
    let drafted = fixture.runner().draft(&call, Vec::new()).await.unwrap();
    let returned: Value = serde_json::from_str(drafted.returned.as_ref().unwrap()).unwrap();
    // Computed with Python's hmac.
    assert_eq!(returned[1], "632ee910fa8cab644264c72c383478d3040e112c654680618911831844d1dfe2");
    assert_eq!(returned[2], false);
    let request = &drafted.step.messages[0];
    let body = String::from_utf8_lossy(request.body());
    let all = format!("{call:?} {drafted:?} {} {body}", request.headers().to_json());
    assert!(body.contains("secret.key.") && !all.contains("hush"), "{all}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_cannot_name_the_secret_of_another() {
    let mut fixture = fixture().await;
    fixture.tenant = Tenant::new("other").unwrap();
    fixture.tenant.http_hosts = vec!["*.example.com".to_owned()];
    fixture.tenant.set_secret("own", "hush-other").unwrap();
    let forged = "(native.secret('own'):gsub('own', 'key'))";
    for body in [
        "native.secret('key')".to_owned(),
        format!("native.http.post('https://a.example.com', {forged})"),
    ] {
        assert_eq!(fixture.run(&body).await.unwrap_err().error.code, Code::Denied, "{body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_cannot_be_sent_as_written_is_refused_at_the_call() {
    use Code::{Denied, Invalid, OpsLimit, TooLarge};
    let fixture = fixture().await;
    let stale = fixture.returns("return native.secret('key')").await;
    let stale = format!("http.get(url, {{ headers = {{ a = 'Bearer ' .. {stale} }} }})");
    for (body, code, words) in [
        ("http.get('https://example.org')", Denied, "http.get: this tenant may not"),
        ("http.login('https://example.org')", Denied, "example.org"),
        ("http.get('https://' .. key .. '.example.com')", Invalid, "host cannot be a secret"),
        ("http.get(url, { headers = { Host = 'b' } })", Invalid, "host cannot be set"),
        ("http.put(url, '', { headers = { ['Content-Length'] = '9' } })", Invalid, "cannot be set"),
        ("http.get(url, { headers = { ['webhook-id'] = 'x' } })", Invalid, "cannot be set"),
        ("http.post(url, '', { headers = { ['Sendoff-Request'] = '{}' } })", Invalid, "reserved"),
        ("http.get(url, { headers = { a = 'b\\r\\nc: d' } })", Invalid, "line feed"),
        ("http.get(url, { headers = { ['a b'] = '' } })", Invalid, "not a header name"),
        (
            "http.get(url, { headers = { Authorization = '' }, basic = { user = '' } })",
            Invalid,
            "twice",
        ),
        ("http.get(url, { form = {} })", Invalid, "unknown option"),
        ("http.get(url, { query = { a = { b = 1 } } })", Invalid, "query must map"),
        ("http.get(url, { context = 1 })", Invalid, "need reply"),
        ("http.get(url, { reply = '../other' })", Invalid, "script name"),
        ("http.post(url, 'a', { form = {} })", Invalid, "not both"),
        ("http.post(url, '', { sign = { secret = key, scheme = 'x' } })", Invalid, "github"),
        ("http.post(url, key:sub(5))", Invalid, "altered"),
        ("http.post(url, key:sub(1, -2))", Invalid, "altered"),
        ("http.get(url, { headers = { a = key:upper() } })", Invalid, "altered"),
        ("http.post(url, (key:gsub('.', '%0\\0')))", Invalid, "altered"),
        ("http.get(url .. '?key=***')", Invalid, "masks a secret"),
        ("http.post(url, key:rep(1e5))", Invalid, "more than 100 times"),
        ("native.crypto.sha256(key:rep(1e5))", Invalid, "more than 100 times"),
        ("native.base64.encode('user:' .. key)", Invalid, "option basic"),
        ("native.crypto.sha256(http.login(url))", Invalid, "only when a request is sent"),
        ("http.login(url, { body = http.login(url) })", Invalid, "token of another"),
        ("for n = 1, 99 do http.login(url .. n) end", Invalid, "16 different logins"),
        ("http.login(url, { body = ('x'):rep(1e5) })", TooLarge, "login"),
        ("http.get(url, { reply = 'r', context = ('x'):rep(1e5) })", TooLarge, "context"),
        ("http.get(url, { query = { a = table.create(1e5, ('x'):rep(1e6)) } })", TooLarge, "query"),
        ("http.put(url, nil, { form = { [''] = table.create(1e5, '') } })", TooLarge, "parameters"),
        (
            "local h, x = {}, ('x'):rep(1e6) for n = 1, 1e4 do h['h' .. n] = x end http.get(url, { headers = h })",
            TooLarge,
            "headers",
        ),
        ("while true do pcall(http.head, url) end", OpsLimit, "http.head"),
        (stale.as_str(), Invalid, "only in the call that made it"),
    ] {
        let error = fixture.run(&format!("{PRELUDE}{body}")).await.unwrap_err().error;
        assert!(error.code == code && error.message.contains(words), "{body}: {error}");
    }
    assert_eq!(fixture.pending().await, 0);
}

#[test]
fn signatures_of_common_senders_verify() {
    const NOW: i64 = 1_700_000_000;
    // The signatures were computed with Python's hmac.
    let secrets = ["b2xk".to_owned(), "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw".to_owned()];
    let sha512 = json!({
        "header": "Sig", "algorithm": "sha512", "encoding": "base64", "prefix": "HMAC ",
        "timestamp_header": "Time", "payload": "{timestamp}\n{body}",
    });
    for (scheme, value, is_timed) in [
        (
            json!("github"),
            "sha256=2cbd25f3012db7267cf86f149c8670d3442739998b1d86223d21101106e838a9",
            false,
        ),
        (json!("shopify"), "LL0l8wEttyZ8+G8UnIZw00QnOZmLHYYiPSEQEQboOKk=", false),
        (
            json!("stripe"),
            "t=1700000000,v1=00,v1=a11684e7966971ee3e114fbaae071551bfd33509266df21220411685e9309c71,v0=00",
            true,
        ),
        (
            json!("slack"),
            "v0=6f82de5483f179f14650fd774588a39a2bbed1a092dd82c8231f31367fb32bc8",
            true,
        ),
        (
            json!("standard-webhooks"),
            "v1,AAAA v1,NXsX/b1VdDYuccV57DhT6FY0k4TZ7iSFFqNDmqgA/IQ=",
            true,
        ),
        (
            json!({ "header": "sig", "algorithm": "sha1" }),
            "ED97E4DD76AF8A069AF3C1AC368365C15AF60EAC",
            false,
        ),
        (
            sha512,
            "HMAC fcIDF+mYfCfN/Snim3WooaoDCh1goqmJbx+0uKfbIrZMG8eQ47oBHOJA9RVypqxkOsc+7gztHhJmPGMy4viU6w==",
            true,
        ),
    ] {
        let signature: Signature = serde_json::from_value(scheme.clone()).unwrap();
        let times = ["time", "webhook-timestamp", "x-slack-request-timestamp"];
        let mut headers = BTreeMap::from(times.map(|name| (name.to_owned(), NOW.to_string())));
        headers.insert("webhook-id".to_owned(), "m-1".to_owned());
        headers.insert(signature.header().to_owned(), value.to_owned());
        let verifies = |secrets: &[String], body: &str, now: i64| {
            signature
                .verify(secrets, &headers, body.as_bytes(), Timestamp::from_second(now).unwrap())
                .is_ok()
        };
        assert!(verifies(&secrets, r#"{"order":7}"#, NOW + 300), "{scheme}");
        assert!(!verifies(&secrets, r#"{"order":8}"#, NOW), "{scheme}");
        assert!(!verifies(&secrets[..1], r#"{"order":7}"#, NOW), "{scheme}");
        let svix =
            headers.iter().map(|(name, value)| (name.replace("webhook-", "svix-"), value.clone()));
        let now = Timestamp::from_second(NOW).unwrap();
        signature.verify(&secrets, &svix.collect(), br#"{"order":7}"#, now).unwrap();
        for now in [NOW - 301, NOW + 301] {
            assert_eq!(verifies(&secrets, r#"{"order":7}"#, now), !is_timed, "{scheme}");
        }
    }
}

#[test]
fn a_signature_must_cover_the_body_and_its_timestamp() {
    for scheme in [
        json!({ "header": "s", "payload": "constant" }),
        json!({ "header": "s", "payload": "{url}{body}" }),
        json!({ "header": "s", "payload": "{timestamp}{body}" }),
        json!({ "header": "s", "payload": "{body}", "timestamp_header": "t" }),
        json!({ "header": "s", "tolerance_s": 60 }),
    ] {
        assert!(serde_json::from_value::<Signature>(scheme.clone()).is_err(), "{scheme}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_binary_header_gets_a_warning() {
    let body = format!(r"{PRELUDE} http.get(url, {{ headers = {{ digest = '\255' }} }})");
    let logs = fixture().await.run(&body).await.unwrap().logs;
    assert!(logs[0].text.contains("not UTF-8"), "{logs:?}");
}
