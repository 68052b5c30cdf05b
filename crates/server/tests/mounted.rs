//! Prefixes, fallbacks, authentication and limits in a service that has its own listener.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use sendoff_core::backend::Store;
use sendoff_core::memory::MemoryStore;
use sendoff_server::{Api, Signer};
use serde_json::json;

use crate::service::{BEARER, Service, TOKEN, api, store};

/// The API mounted in each way axum offers, with the prefix that clients use.
async fn mounts() -> Vec<(Service, &'static str)> {
    let nested = |pattern| Router::new().nest(pattern, api().router().unwrap());
    let mut services = Vec::new();
    for (router, prefix) in [
        (api().router().unwrap(), ""),
        (nested("/sendoff"), "/sendoff"),
        (nested("/slash/"), "/slash"),
        (Router::new().nest("/teams/{team}", nested("/v1")), "/teams/a%20b/v1"),
        (Router::new().nest_service("/service", api().router::<()>().unwrap()), "/service"),
    ] {
        services.push((Service::start(router, prefix).await, prefix));
    }
    services
}

#[tokio::test]
async fn every_returned_url_works_under_the_prefix() {
    for (service, prefix) in mounts().await {
        let body = json!({ "id": "b/1", "members": ["a", { "base64": "/w==" }], "callbacks_expire_s": 600 });
        let created = service.post(&format!("{prefix}/v1/barriers"), body, 201).await;
        let barrier = created.header("location");
        assert_eq!(barrier, format!("{prefix}/v1/barriers/b%2F1"));
        let issued =
            service.post(&format!("{barrier}/tokens"), json!({ "members": ["a"] }), 200).await;
        for token in [&created.json["callbacks"][1], &issued.json["tokens"][0]] {
            service.post(token["path"].as_str().unwrap(), json!({}), 200).await;
        }
        assert_eq!(service.get(barrier, 200).await.json["complete"], true);
        let first = service.get(&format!("{barrier}/results?limit=1"), 200).await;
        let second = service.get(first.json["next"].as_str().unwrap(), 200).await;
        assert_eq!(second.json["members"][0]["member"], json!({ "base64": "/w==" }));
    }
}

#[tokio::test]
async fn the_service_keeps_its_routes_and_fallback() {
    for (service, prefix) in mounts().await {
        assert_eq!(service.raw("GET", "/own", "", "").await.text, "the shop");
        assert_eq!(service.raw("PUT", "/own", "", "").await.text, "");
        assert_eq!(service.raw("GET", "/other", "", "").await.status, 418);
        // `nest_service` hands over the whole prefix.
        let unknown = if prefix == "/service" { 404 } else { 418 };
        assert_eq!(service.raw("GET", &format!("{prefix}/v1/other"), "", "").await.status, unknown);
        let wrong = service.raw("PUT", &format!("{prefix}/v1/barriers"), BEARER, "").await;
        assert_eq!(wrong.json["code"], "method_not_allowed");
    }
}

#[tokio::test]
async fn only_health_checks_and_the_document_need_no_token() {
    for (service, prefix) in mounts().await {
        let mut open = Vec::new();
        for (method, path, operation) in service.operations() {
            let url = format!("{prefix}{}", path.replace(['{', '}'], ""));
            if service.raw(&method, &url, "", "").await.status != 401 {
                assert_eq!(operation["security"], json!([]), "{path}");
                open.push(path);
                continue;
            }
            for header in ["authorization: Bearer \r\n", "authorization: Bearer wrong\r\n"] {
                service.checked(operation, service.raw(&method, &url, header, "").await, 401);
            }
        }
        assert_eq!(open, ["/health/live", "/health/ready", "/healthz", "/openapi.json"]);
    }
}

#[tokio::test]
async fn body_limits_hold_with_and_without_a_content_length() {
    let service = Service::at_root(api()).await;
    let headers = format!("{BEARER}content-length: {}\r\n", (32 << 20) + 1);
    assert_eq!(service.raw("POST", "/v1/barriers", &headers, "").await.json["code"], "too_large");

    let body = json!({ "members": ["a"], "callbacks_expire_s": 600 });
    let created = service.post("/v1/barriers", body, 201).await;
    let callback = created.json["callbacks"][0]["path"].as_str().unwrap();
    for (size, status) in [(65_537, 413), (65_536, 200)] {
        let chunks = format!("{size:x}\r\n{{}}{}\r\n0\r\n\r\n", " ".repeat(size - 2));
        let response =
            service.raw("POST", callback, "transfer-encoding: chunked\r\n", &chunks).await;
        assert_eq!(response.status, status, "{response:?}");
    }
}

#[tokio::test]
async fn a_body_that_never_arrives_times_out() {
    let service = Service::at_root(api().request_timeout(Duration::from_millis(50))).await;
    let headers = format!("{BEARER}content-length: 10\r\n");
    let response = service.raw("POST", "/v1/barriers", &headers, "").await;
    assert_eq!((response.status, &response.json["code"]), (503, &json!("timeout")));
}

#[test]
fn unusable_settings_are_refused_without_showing_secrets() {
    for (api, expected) in [
        (api().tokens([TOKEN, ""]), "bearer token 2 is shorter than 16 bytes"),
        (api().request_timeout(Duration::ZERO), "timeout is zero"),
        (api().barriers(&Store::new(Arc::new(MemoryStore::new()))), "does not support barriers"),
        (Api::new().barriers(&store()), "need a bearer token"),
    ] {
        assert!(!format!("{api:?}").contains(TOKEN));
        let error = api.router::<()>().unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains(TOKEN), "{error}");
    }
    assert!(Signer::new([TOKEN]).unwrap_err().to_string().contains("shorter than 32 bytes"));
    assert!(Signer::new(Vec::<String>::new()).is_err());
}

#[tokio::test]
async fn an_ack_is_checked_for_its_run_and_result() {
    let service = Service::at_root(api()).await;
    service.post("/v1/barriers", json!({ "id": "b", "members": ["a"] }), 201).await;
    let run = &service.get("/v1/barriers/b", 200).await.json["run"];
    service.post("/v1/barriers/b/acks", json!({ "member": "a", "run": "earlier" }), 409).await;
    let list = format!(
        "\u{feff}[{},{}]",
        r#"{"member":"a","result":1e999}"#,
        json!({ "member": "a", "run": run })
    );
    let headers = format!("{BEARER}content-length: {}\r\n", list.len());
    let applied =
        service.raw("POST", "/v1/barriers/b/acks?all_or_nothing=False", &headers, &list).await;
    assert_eq!(applied.json["answers"][0]["code"], "invalid", "{applied:?}");
    assert_eq!(applied.json["answers"][1]["answer"], "resolved");
}
