//! `barrier_create_with_headers`, and its agreement with the Rust implementation.

use sendoff_core::Headers;
use sendoff_core::barrier::BarrierAdmin;
use serde_json::{Value, json};
use tokio_postgres::Client;

use crate::postgres::barrier_harness::{plan, setup};

/// Creates a barrier without members, and returns the answer.
async fn create(client: &Client, id: &str, headers: &Value) -> Value {
    let call =
        "SELECT sendoff.barrier_create_with_headers($1, '{}', $2::text::jsonb, 'done')::text";
    let row = client.query_one(call, &[&id, &headers.to_string()]).await.unwrap();
    serde_json::from_str(row.get(0)).unwrap()
}

#[tokio::test]
async fn sql_and_rust_accept_the_same_headers() {
    let (store, _url, client) = setup().await;
    let longest = "ü".repeat(32_767);
    let cases = [
        ("tenant", "a\t☃", None),
        ("größe", "", None),
        ("sendoff", "a", None),
        ("Content-Type", "text/plain", None),
        ("SENDOFF-BARRIER-EPOCH", "7", None),
        ("ab", longest.as_str(), None),
        ("abc", longest.as_str(), Some("too_large")),
        ("", "secret", Some("invalid")),
        ("a b", "secret", Some("invalid")),
        ("a\u{2003}", "secret", Some("invalid")),
        ("a\u{85}", "secret", Some("invalid")),
        ("a:", "secret", Some("invalid")),
        ("a", "secret\r", Some("invalid")),
        ("a", "secret\n", Some("invalid")),
        ("Sendoff-Batch", "secret", Some("invalid")),
        ("sendoff-barrier-other", "secret", Some("invalid")),
    ];

    for (index, (name, value, code)) in cases.into_iter().enumerate() {
        let id = index.to_string();
        let of_sql = create(&client, &id, &json!({ name: value })).await;
        assert_eq!(of_sql["refused"].as_str(), code, "{name:?}");
        assert!(!of_sql.to_string().contains("secret"), "{of_sql}");

        match plan(&id).members([""; 0]).header(name, value).build() {
            Ok(plan) => {
                let again = store.create_barrier(&plan).await.unwrap().unwrap();
                assert!(again.existing && !again.differs, "{name:?}");
            }
            Err(refusal) => assert_eq!(Some(refusal.code().as_str()), code, "{name:?}"),
        }
    }
}

#[tokio::test]
async fn only_an_object_of_strings_creates_a_barrier() {
    let (_store, _url, client) = setup().await;
    for headers in [json!([]), json!("a"), json!({"a": 1}), json!({"a": null}), json!({"a": {}})] {
        assert_eq!(create(&client, "b", &headers).await["refused"], "invalid", "{headers}");
    }

    let headers = json!({"tenant": "acme", "Content-Type": "text/plain", "sendoff-barrier": "c"});
    assert_eq!(create(&client, "b", &headers).await["existing"], false);
    let sent = client.query_one("SELECT headers::text FROM sendoff.outbox", &[]).await.unwrap();
    let expected = Headers::from_iter([
        ("content-type", "application/json"),
        ("sendoff-barrier", "b"),
        ("sendoff-barrier-epoch", "1"),
        ("sendoff-barrier-reason", "all"),
        ("tenant", "acme"),
    ]);
    assert_eq!(Headers::from_json(sent.get::<_, &str>(0).as_bytes()).unwrap(), expected);
}

#[tokio::test]
async fn without_headers_it_creates_what_barrier_create_does() {
    let (_store, _url, client) = setup().await;
    client.batch_execute("SELECT sendoff.barrier_create('b', '{}', 'done')").await.unwrap();
    for headers in [json!({}), Value::Null] {
        assert_eq!(create(&client, "b", &headers).await["differs"], false, "{headers}");
    }
    assert_eq!(create(&client, "b", &json!({"a": "b"})).await["differs"], true);
}
