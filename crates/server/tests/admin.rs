//! The admin API: its operations, and who may call them.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::backend::Store;
use sendoff_core::inbox::{ConsumerName, QuarantineEntry};
use sendoff_core::memory::{MemoryPublisher, MemoryStore};
use sendoff_core::relay::Routes;
use sendoff_core::store::{QuarantineReason, Retention};
use sendoff_core::{Message, Relay};
use sendoff_server::{Admin, Api};
use serde_json::{Value, json};

use crate::service::{BEARER, Service, TOKEN};

pub(crate) const READER: &str = "a-read-only-token";
pub(crate) const BARRIERS: &str = "a-token-for-barriers";

/// `bad-1` and `bad-2` are quarantined, `held` waits for `bad-1`, and `good` is retained. The
/// consumers `billing` and `mail` have each quarantined a `bad-1` too.
pub(crate) async fn store_with_failures() -> Store {
    let memory = Arc::new(MemoryStore::new());
    let store = Store::new(memory.clone())
        .with_barriers(memory.clone())
        .with_inbox(memory.clone())
        .with_pauses(memory.clone())
        .with_retention(memory.clone())
        .with_tail(memory);
    let hour = Retention::KeepFor(Duration::from_secs(3_600));
    store.retention().unwrap().set_retention(hour).await.unwrap();
    let messages = [
        ("bad-1", "lost", "a"),
        ("held", "orders", "a"),
        ("bad-2", "lost", "b"),
        ("good", "orders", "c"),
    ]
    .map(|(id, topic, key)| {
        Message::builder("shop", topic)
            .id(id)
            .key(key)
            .header("token", "hush")
            .body("secret")
            .build()
            .unwrap()
    });
    store.admin().send_all(&messages).await.unwrap();
    for consumer in ["billing", "mail"] {
        let entry = QuarantineEntry {
            consumer: ConsumerName::new(consumer).unwrap(),
            message: messages[0].clone(),
            reason: QuarantineReason::Permanent,
            error: "rejected".to_owned(),
            attempts: 1,
        };
        store.inbox().unwrap().set_aside(&entry).await.unwrap();
    }
    let routes = Routes::builder().target("main", Arc::new(MemoryPublisher::new()));
    let routes = routes.rule("orders".parse().unwrap(), "main").build().unwrap();
    let relay = Relay::routed(store.outbox(), routes).build().unwrap();
    relay.run_once(store.admin(), std::future::pending()).await.unwrap();
    store
}

pub(crate) fn admin(store: &Store) -> Admin {
    Admin::new(store).operator_token("ops", TOKEN).read_token("viewer", READER)
}

fn bearer(token: &str) -> String {
    format!("authorization: Bearer {token}\r\n")
}

pub(crate) fn ids(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|one| one["id"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn every_admin_route_refuses_a_missing_or_too_weak_token() {
    let store = store_with_failures().await;
    let api = || Api::new().tokens([BARRIERS]).barriers(&store);
    let service = Service::at_root(api().admin(admin(&store))).await;
    let off = Service::at_root(api().admin(Admin::new(&store))).await;
    let mut checked = 0;
    for (method, path, operation) in
        service.operations().filter(|(_, path, _)| path.starts_with("/v1"))
    {
        let url = path.replace(['{', '}'], "");
        let as_reader = service.raw(&method, &url, &bearer(READER), "").await;
        if operation["tags"] != json!(["admin"]) {
            assert!([401, 503].contains(&as_reader.status), "{path}");
            continue;
        }
        for header in [String::new(), bearer(""), bearer(&TOKEN[1..]), bearer(BARRIERS)] {
            service.checked(operation, service.raw(&method, &url, &header, "").await, 401);
        }
        let found = if path.contains('{') { 404 } else { 200 };
        service.checked(operation, as_reader, if method == "GET" { found } else { 403 });
        assert!([405, 418].contains(&off.raw(&method, &url, &bearer(BARRIERS), "").await.status));
        checked += 1;
    }
    assert_eq!(checked, 30 + usize::from(cfg!(feature = "script")));
    assert_eq!(off.raw("GET", "/console/login", "", "").await.status, 418);
    for (name, token) in [("short", "guessable"), ("twice", READER), ("", BARRIERS)] {
        let api = api().admin(admin(&store).operator_token(name, token));
        assert!(!format!("{api:?}").contains(token));
        assert!(!api.router::<()>().unwrap_err().to_string().contains(token));
    }
}

#[tokio::test]
async fn the_quarantine_is_paged_counted_and_resolved() {
    let service =
        Service::at_root(Api::new().admin(admin(&store_with_failures().await).row_locks())).await;
    let get = async |path: &str| service.get(path, 200).await.json;
    assert_eq!(get("/v1/status").await["health"]["summary"], "2 messages in quarantine");
    let first = get("/v1/quarantine?limit=1").await;
    assert_eq!(
        (ids(&first["messages"]), &first["messages"][0]["held"]),
        (vec!["bad-1"], &json!(1))
    );
    assert_eq!(
        ids(&get(&format!("/v1/quarantine?after={}", first["next_after"])).await["messages"]),
        ["bad-2"]
    );
    assert_eq!(ids(&get("/v1/messages?key=a").await["messages"]), ["bad-1", "held"]);
    assert_eq!(get("/v1/messages?topic=orders").await["messages"][0]["held_behind"], "bad-1");
    assert_eq!(get("/v1/quarantine/groups").await["groups"][0]["messages"], 2);
    for query in ["limit=0", "limit=1001", "scan=0", "after=x", "kye=a", "key=%00", "error="] {
        service.get(&format!("/v1/messages?{query}"), 400).await;
    }

    let (requeue, discard) = ("/v1/quarantine/requeue", "/v1/quarantine/discard");
    for ambiguous in ["{}", r#"{"id":"bad-1","all":true}"#, r#"{"source":"x","all":true}"#] {
        let headers = format!("{BEARER}content-length: {}\r\n", ambiguous.len());
        assert_eq!(service.raw("POST", discard, &headers, ambiguous).await.status, 400);
    }
    let group = json!({ "reason": "no_route", "at_most": 1 });
    service.post(discard, group.clone(), 409).await;
    service.post(requeue, json!({ "id": "held" }), 404).await;
    assert_eq!(service.post(requeue, json!({ "id": "bad-2" }), 200).await.json["messages"], 1);
    assert_eq!(
        service.post(discard, group, 200).await.json,
        json!({ "messages": 1, "released": 1 })
    );
    assert_eq!(get("/v1/status").await["counts"]["quarantined"], 0);
}

#[tokio::test]
async fn a_consumers_quarantine_is_resolved_apart_from_the_others() {
    let service = Service::at_root(Api::new().admin(admin(&store_with_failures().await))).await;
    let list =
        async |query: &str| service.get(&format!("/v1/inbox/quarantine?{query}"), 200).await.json;
    let after = format!("after={}", list("limit=1").await["next_after"]);
    assert_eq!(list(&after).await["messages"][0]["consumer"], "mail");

    let one = json!({ "consumer": "billing", "id": "bad-1" });
    service.post("/v1/quarantine/requeue", one.clone(), 200).await;
    service.post("/v1/quarantine/requeue", one, 404).await;
    assert_eq!(list("consumer=mail").await["messages"][0]["requeued"], false);
    service.post("/v1/quarantine/discard", json!({ "consumer": "mail", "all": true }), 200).await;
    let left = list("id=bad-1").await;
    assert_eq!(ids(&left["messages"]), ["bad-1"]);
    assert_eq!(left["messages"][0]["requeued"], true);
    assert_eq!(service.get("/v1/status", 200).await.json["counts"]["quarantined"], 2);
}

#[tokio::test]
async fn nothing_is_counted_until_somebody_asks() {
    let store = Store::new(Arc::new(MemoryStore::new()));
    let service = Service::at_root(Api::new().admin(admin(&store))).await;
    tokio::task::yield_now().await;
    store.admin().send_all(&[Message::builder("shop", "orders").build().unwrap()]).await.unwrap();
    // An earlier count would still be cached.
    assert_eq!(service.get("/v1/status", 200).await.json["counts"]["due"], 1);
}

#[tokio::test]
async fn only_operators_see_bodies_and_only_if_allowed() {
    let store = store_with_failures().await;
    for (admin, token, body) in [
        (admin(&store), TOKEN, Value::Null),
        (admin(&store).show_bodies(), READER, Value::Null),
        (admin(&store).show_bodies(), TOKEN, json!("c2VjcmV0")),
    ] {
        let service = Service::at_root(Api::new().admin(admin)).await;
        let found = service.raw("GET", "/v1/messages?id=bad-1", &bearer(token), "").await.json;
        assert_eq!(found["messages"][0]["reason"], "no_route");
        assert_eq!(found["messages"][0]["body_base64"], body);
        let headers = if body.is_null() { Value::Null } else { json!({ "token": "***" }) };
        assert_eq!(found["messages"][0]["headers"], headers);
    }
}

#[tokio::test]
async fn pauses_and_resends_take_effect() {
    let service = Service::at_root(
        Api::new().admin(admin(&store_with_failures().await).target("main", "memory:")),
    )
    .await;
    let pause = json!({ "kind": "target", "name": "main", "reason": "upgrade" });
    service.post("/v1/pauses", pause.clone(), 200).await;
    assert_eq!(service.get("/v1/pauses", 200).await.json["pauses"][0]["reason"], "upgrade");
    assert_eq!(service.get("/v1/status", 200).await.json["targets"][0]["paused"], true);
    let findings = service.get("/v1/doctor", 200).await.json["findings"].take();
    let checks: Vec<_> = findings.as_array().unwrap().iter().map(|one| &one["check"]).collect();
    assert!(
        ["quarantined", "pauses"].iter().all(|check| checks.contains(&&json!(check))),
        "{findings}"
    );
    service.post("/v1/pauses/resume", pause.clone(), 200).await;
    service.post("/v1/pauses/resume", pause, 404).await;

    service.post("/v1/resend", json!({ "id": "held" }), 404).await;
    for (dry_run, state) in [(true, "gone"), (false, "ready")] {
        let resent =
            service.post("/v1/resend", json!({ "id": "good", "dry_run": dry_run }), 200).await;
        assert_eq!(resent.json["matched"], 1);
        assert_eq!(
            service.get("/v1/messages?id=good", 200).await.json["messages"][0]["state"],
            state
        );
    }
    let health = &service.get("/v1/status", 200).await.json["health"];
    assert_eq!((&health["grade"], &health["cause"]), (&json!("failure"), &json!("no_relay")));
}

#[tokio::test]
async fn barriers_are_listed_explained_and_changed() {
    let store = store_with_failures().await;
    let service =
        Service::at_root(Api::new().tokens([TOKEN]).barriers(&store).admin(admin(&store))).await;
    for id in ["a", "b"] {
        service
            .post("/v1/barriers", json!({ "id": id, "members": ["m"], "state": "secret" }), 201)
            .await;
    }
    service.post("/v1/barriers/b/acks", json!({ "member": "M" }), 422).await;
    let why = service.get("/v1/barriers/b/why", 200).await;
    assert_eq!(why.json["evidence"][0]["near"], why.json["waiting_for"]);
    let list = service.get("/v1/barriers?limit=1", 200).await;
    assert_eq!(list.json["next_after"], "a");
    assert!(!why.text.contains("secret") && !list.text.contains("secret"));
    service.get("/v1/barriers/b/why?tenant=other", 404).await;
    let excluded = service.post("/v1/barriers/b/exclude", json!({ "member": "m" }), 200).await;
    assert_eq!(excluded.json["complete"], true);
    assert_eq!(service.post("/v1/barriers/b/reopen", json!({}), 200).await.json["epoch"], 2);
    service.post("/v1/barriers/a/cancel", Value::Null, 200).await;
    assert_eq!(ids(&service.get("/v1/barriers?state=open", 200).await.json["barriers"]), ["b"]);
}
