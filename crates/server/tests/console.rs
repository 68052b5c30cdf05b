//! The console's sessions and forms, mounted under a prefix. The CLI's tests use a real browser.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Router;
use sendoff_core::Message;
use sendoff_core::backend::Store;
use sendoff_core::barrier::Barriers;
use sendoff_core::memory::MemoryStore;
use sendoff_server::Api;
use serde_json::json;

use crate::admin::{BARRIERS, READER, admin, store_with_failures};
use crate::service::{Response, Service, TOKEN};

const BASE: &str = "/teams/a/console";

async fn start(store: &Store) -> Service {
    let api = Api::new().tokens([BARRIERS]).admin(admin(store)).router().unwrap();
    Service::start(Router::new().nest("/teams/{team}", api), "/teams/a").await
}

async fn submit(service: &Service, path: &str, headers: &str, form: &str) -> Response {
    let kind = "content-type: application/x-www-form-urlencoded";
    let headers = format!("{headers}{kind}\r\ncontent-length: {}\r\n", form.len());
    service.raw("POST", &format!("{BASE}{path}"), &headers, form).await
}

fn values<'a>(page: &'a str, before: &'a str) -> impl Iterator<Item = String> + 'a {
    page.split(before).skip(1).map(|rest| rest.split('"').next().unwrap().replace("&amp;", "&"))
}

/// The cookie header, and a form with the CSRF token.
async fn log_in(service: &Service, token: &str) -> (String, String) {
    let response = submit(service, "/login", "", &format!("token={token}")).await;
    let cookie =
        format!("cookie: {}\r\n", response.header("set-cookie").split(';').next().unwrap());
    let page = service.raw("GET", BASE, &cookie, "").await.text;
    let csrf = values(&page, r#"name="csrf" value=""#).next().unwrap();
    (cookie, format!("csrf={csrf}"))
}

#[tokio::test]
async fn login_sets_a_protected_cookie_and_stays_in_the_console() {
    let service = start(&store_with_failures().await).await;
    let form = format!("token={TOKEN}");
    assert_eq!(submit(&service, "/login", "", &format!("token={BARRIERS}")).await.status, 401);
    assert_eq!(
        submit(&service, "/login", "sec-fetch-site: same-site\r\n", &form).await.status,
        403
    );
    for (next, path) in [("/pauses", "/pauses"), ("https://example.invalid", ""), ("/%0A", "")] {
        let response =
            submit(&service, &format!("/login?next={next}"), "x-forwarded-proto: https\r\n", &form)
                .await;
        assert_eq!(response.header("location"), format!("{BASE}{path}"));
        let (session, attributes) = response.header("set-cookie").split_once("; ").unwrap();
        assert_eq!(
            attributes,
            format!("Path={BASE}; Max-Age=43200; HttpOnly; SameSite=Lax; Secure")
        );
        assert!(!session.contains(TOKEN));
        let cookie = format!("cookie: {session}\r\n");
        assert_eq!(service.raw("GET", "/teams/a/v1/status", &cookie, "").await.status, 401);
    }
}

#[tokio::test]
async fn every_link_works_under_the_prefix_needs_a_session_and_changes_nothing() {
    let store = store_with_failures().await;
    let service = start(&store).await;
    let (cookie, _) = log_in(&service, TOKEN).await;
    let (mut queue, mut seen) = (vec![BASE.to_owned()], BTreeSet::new());
    while let Some(url) = queue.pop() {
        let page = service.raw("GET", &url, &cookie, "").await;
        assert_eq!(page.status, 200, "{url}");
        let policy = page.header("content-security-policy");
        assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"));
        if !url.contains("/assets/") {
            assert!(!page.text.contains("secret"), "{url}");
            let refused = service.raw("GET", &url, "", "").await;
            assert!(refused.header("location").starts_with(&format!("{BASE}/login")));
            let links = values(&page.text, "href=\"").chain(values(&page.text, "src=\""));
            queue.extend(links.filter(|link| link != "#main" && seen.insert(link.clone())));
        }
    }
    for path in [
        "/messages?state=held&topic=orders",
        "/confirm/messages/discard?state=quarantined&topic=lost&reason=no_route",
        "/confirm/inbox/discard?consumer=mail",
        "/confirm/published/resend?state=published&topic=orders",
    ] {
        assert!(seen.contains(&format!("{BASE}{path}")), "{path}");
    }
    assert_eq!(store.admin().stats().await.unwrap().quarantined, 2);
}

#[tokio::test]
async fn a_change_needs_an_operators_session_and_its_csrf_token() {
    let store = store_with_failures().await;
    let service = start(&store).await;
    let (operator, csrf) = log_in(&service, TOKEN).await;
    let (reader, readers_csrf) = log_in(&service, READER).await;
    let cross_site = format!("{operator}sec-fetch-site: cross-site\r\n");
    let actions = "requeue discard pause resume reconcile exclude reopen retry-batch abort-batch run-schedule cancel demo \
                   messages/retry messages/requeue messages/quarantine messages/cancel messages/discard \
                   published/resend inbox/requeue inbox/discard";
    for action in actions.split(' ') {
        let path = format!("/confirm/{action}?id=bad-1");
        assert_eq!(service.raw("GET", &format!("{BASE}{path}"), &reader, "").await.status, 403);
        assert!(submit(&service, &path, "", &csrf).await.header("location").contains("/login"));
        for (headers, form) in [
            (&operator, ""),
            (&operator, &*readers_csrf),
            (&reader, &*readers_csrf),
            (&cross_site, &*csrf),
        ] {
            assert_eq!(submit(&service, &path, headers, form).await.status, 403, "{action}");
        }
    }
    let url = format!("{BASE}/confirm/discard?reason=no_route");
    let question = service.raw("GET", &url, &operator, "").await.text;
    assert!(question.contains("Discard 2 messages?"));
    let action = values(&question, "action=\"").last().unwrap();
    assert_eq!(action, format!("{url}&at_most=2"));
    assert_eq!(submit(&service, &action[BASE.len()..], &operator, &csrf).await.status, 303);
    assert_eq!(store.admin().stats().await.unwrap().quarantined, 0);
}

/// The confirmation's text, and the form that confirms it.
async fn ask(service: &Service, path: &str, (cookie, csrf): &(String, String)) -> (String, String) {
    let question = service.raw("GET", &format!("{BASE}{path}"), cookie, "").await.text;
    let picked = values(&question, r#"name="picked" value=""#).next().unwrap().replace(' ', "+");
    (question, format!("{csrf}&picked={picked}"))
}

#[tokio::test]
async fn a_filters_action_changes_only_what_was_confirmed() {
    let store = store_with_failures().await;
    let service = start(&store).await;
    let session @ (cookie, csrf) = &log_in(&service, TOKEN).await;
    let send = async |id: &str| {
        let message = Message::builder("shop", "mail.due").id(id).build().unwrap();
        store.admin().send_all(&[message]).await.unwrap();
    };
    send("early").await;
    let path = "/confirm/messages/discard?topic=mail.*";
    let (question, form) = ask(&service, path, session).await;
    assert!(question.contains("Discard 1 message?") && question.contains(">early<"), "{question}");
    send("late").await;
    assert_eq!(submit(&service, path, cookie, csrf).await.status, 400);
    assert!(submit(&service, path, cookie, &form).await.text.contains("Discarded 1 message"));
    assert!(submit(&service, path, cookie, &form).await.text.contains("Discarded 0 of 1 message"));
    let left = service.raw("GET", &format!("{BASE}/messages?topic=mail.*"), cookie, "").await.text;
    assert!(left.contains(">late<") && !left.contains(">early<"), "{left}");

    let no_ticks = format!("{BASE}/confirm/inbox/discard?back=/inbox");
    assert_eq!(service.raw("GET", &no_ticks, cookie, "").await.status, 400);
}

#[tokio::test]
async fn a_filter_narrows_the_quarantines_groups_and_the_consumers_list() {
    let store = store_with_failures().await;
    let service = start(&store).await;
    let session @ (cookie, _) = &log_in(&service, TOKEN).await;
    let page = service.raw("GET", &format!("{BASE}/quarantine?key=b"), cookie, "").await.text;
    assert!(!page.contains("Quarantined by consumers"), "{page}");
    let group = values(page.split("Discard group").next().unwrap(), "href=\"").last().unwrap();
    let (_, form) = ask(&service, &group[BASE.len()..], session).await;
    submit(&service, &group[BASE.len()..], cookie, &form).await;
    assert_eq!(store.admin().stats().await.unwrap().quarantined, 1);

    let path = "/confirm/inbox/discard?consumer=mail&topic=lost";
    let (_, form) = ask(&service, path, session).await;
    assert!(submit(&service, path, cookie, &form).await.text.contains("Discarded 1 message"));
    let page = service.raw("GET", &format!("{BASE}/quarantine?key=a"), cookie, "").await.text;
    assert!(page.contains(">billing<") && !page.contains(">mail<"), "{page}");
}

#[tokio::test]
async fn a_discard_skips_what_was_requeued_after_it_was_shown() {
    for (list, page) in [("messages", "/quarantine"), ("inbox", "/inbox")] {
        let store = store_with_failures().await;
        let service = start(&store).await;
        let session @ (cookie, _) = &log_in(&service, TOKEN).await;

        let page = service.raw("GET", &format!("{BASE}{page}"), cookie, "").await.text;
        let pick = values(&page, r#"name="pick" value=""#).next().unwrap();
        let path = |action: &str| format!("/confirm/{list}/{action}?pick={pick}&back=/");
        let (_, discard) = ask(&service, &path("discard"), session).await;

        let (_, requeue) = ask(&service, &path("requeue"), session).await;
        let requeued = submit(&service, &path("requeue"), cookie, &requeue).await.text;
        assert!(requeued.contains("Requeued 1 message"), "{requeued}");

        let result = submit(&service, &path("discard"), cookie, &discard).await.text;
        assert!(result.contains("Discarded 0 of 1 message"), "{result}");

        let stale_tick = format!("{BASE}{}", path("discard"));
        let question = service.raw("GET", &stale_tick, cookie, "").await.text;
        assert!(question.contains("Nothing to discard"), "{question}");
    }
}

#[tokio::test]
async fn a_confirmation_is_refused_once_its_subject_has_changed() {
    let store = store_with_failures().await;
    let service = start(&store).await;
    let session @ (cookie, _) = &log_in(&service, TOKEN).await;
    let confirm = async |path: &str| {
        let (_, form) = ask(&service, path, session).await;
        assert_eq!(submit(&service, path, cookie, &form).await.status, 303, "{path}");
    };
    confirm("/confirm/pause?kind=key&name=k&reason=mine").await;
    let plan = Barriers::new().plan("b").unwrap().members(["a"]).build().unwrap();
    store.barriers().unwrap().create_barrier(&plan).await.unwrap().unwrap();

    for (path, meanwhile) in [
        ("/confirm/discard?reason=no_route", "/confirm/requeue?id=bad-2"),
        ("/confirm/discard?consumer=mail&all=true", "/confirm/requeue?consumer=mail&all=true"),
        ("/confirm/resume?kind=key&name=k", "/confirm/pause?kind=key&name=k&reason=theirs"),
        ("/confirm/reopen?id=b", "/confirm/exclude?id=b&member=a"),
    ] {
        let (_, stale) = ask(&service, path, session).await;
        confirm(meanwhile).await;

        assert_eq!(submit(&service, path, cookie, &stale).await.status, 409, "{path}");
        confirm(path).await;
    }
}

#[tokio::test]
async fn a_misspelt_subscriber_is_not_paused() {
    let memory = Arc::new(MemoryStore::new());
    let store =
        Store::new(memory.clone()).with_pauses(memory.clone()).with_deliveries(memory.deliveries());
    let service = start(&store).await;
    let (cookie, csrf) = log_in(&service, TOKEN).await;

    let path = "/confirm/pause?kind=subscriber&name=emial";
    let question = service.raw("GET", &format!("{BASE}{path}"), &cookie, "").await;
    assert!(question.text.contains("no subscriber with this name"), "{}", question.text);
    assert_eq!(submit(&service, path, &cookie, &csrf).await.status, 404);
    service.post("/teams/a/v1/pauses", json!({ "kind": "subscriber", "name": "emial" }), 404).await;

    assert!(store.pauses().unwrap().pauses().await.unwrap().is_empty());
}
