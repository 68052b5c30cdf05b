//! Loads the fixtures with plain database clients, so that today's stores have no part in it.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use aws_sdk_dynamodb::types::{
    AttributeDefinition, AttributeValue, BillingMode, KeySchemaElement, TimeToLiveSpecification,
};
use base64::prelude::{BASE64_STANDARD, Engine};
use regex_lite::{Captures, Regex};
use sendoff_amazon::{Amazon, AmazonOptions, Credentials};
use sendoff_conformance::servers::{Calls, fresh_database, fresh_mysql_database, mysql_execute};
use sendoff_core::time::{Clock, Timestamp};
use sendoff_stores::dynamodb::{DynamoDbOptions, DynamoDbStore};
use sendoff_stores::mysql::{MySqlOptions, MySqlStore};
use sendoff_stores::postgres::{PostgresOptions, PostgresStore};
use sendoff_stores::sqlite::{SqliteOptions, SqliteStore};
use serde_json::Value;

use crate::migrations::{fixture, released};

/// Shifts all timestamps equally, as if the dump were `age` old. Otherwise its rows would expire.
fn aged(release: &str, name: &str, age: Duration) -> String {
    let dump = fixture(release, name);
    let written = fixture(release, "written-at").trim().parse().unwrap();
    let shift =
        (Clock::system().now() - age).duration_since(Timestamp::from_second(written).unwrap());
    // A delivery's seq has as many digits as a time in microseconds, but begins with 10.
    let timestamps = r#"(\d{4}-\d\d-\d\d [\d:.]+\+00)|\b(1[1-9]\d{14})\b|"(1\d{9})""#;
    let shifted = Regex::new(timestamps).unwrap().replace_all(&dump, |found: &Captures<'_>| {
        if let Some(text) = found.get(1) {
            (text.as_str().parse::<Timestamp>().unwrap() + shift).to_string()
        } else if let Some(micros) = found.get(2) {
            (micros.as_str().parse::<i128>().unwrap() + shift.as_micros()).to_string()
        } else {
            format!("\"{}\"", found[3].parse::<i64>().unwrap() + shift.as_secs())
        }
    });
    shifted.into_owned()
}

pub(super) fn sqlite(release: &str, folder: &Path, age: Duration) -> SqliteStore {
    let path = folder.join("store.db");
    load_sqlite(&path, release, "sqlite.sql", age);
    SqliteStore::open(&path, SqliteOptions::default()).unwrap()
}

pub(super) fn load_sqlite(path: &Path, release: &str, name: &str, age: Duration) {
    rusqlite::Connection::open(path).unwrap().execute_batch(&aged(release, name, age)).unwrap();
}

pub(super) async fn postgres(release: &str, age: Duration) -> PostgresStore {
    let url = fresh_database().unwrap();
    load_postgres(&url, release, "postgres.sql", age).await;
    PostgresStore::new(&url, PostgresOptions::default()).unwrap()
}

pub(super) async fn load_postgres(url: &str, release: &str, name: &str, age: Duration) {
    let (client, connection) = tokio_postgres::connect(url, tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(connection);
    for sql in [
        &released(release, "postgres/migrations/").concat(),
        // The dump already has the rows that migrations and triggers insert.
        "TRUNCATE sendoff.lane, sendoff.total, sendoff.retention, sendoff.inbox_retention",
        "ALTER TABLE sendoff.outbox DISABLE TRIGGER USER",
        &aged(release, name, age),
        "ALTER TABLE sendoff.outbox ENABLE TRIGGER USER",
    ] {
        client.batch_execute(sql).await.unwrap();
    }
}

pub(super) fn mysql(release: &str, age: Duration) -> MySqlStore {
    let url = fresh_mysql_database().unwrap();
    load_mysql(&url, release, "mysql.sql", age);
    MySqlStore::open(&url, &MySqlOptions::default()).unwrap()
}

pub(super) fn load_mysql(url: &str, release: &str, name: &str, age: Duration) {
    let (schema, rows) =
        (released(release, "mysql/migrations/").concat(), aged(release, name, age));
    // The dump already has the trigger's rows. Running the migrations again restores the trigger.
    let sql = format!("{schema}\nDROP TRIGGER sendoff_outbox_record_key;\n{rows}{schema}");
    mysql_execute(url, &sql).unwrap();
}

pub(super) async fn dynamodb(release: &str, moto: &Calls, age: Duration) -> DynamoDbStore {
    const TABLE: &str = "fixture";
    let endpoint = Some(moto.url());
    let credentials = Some(Credentials::new("local", "local", None, None, "test"));
    let amazon = Amazon::connect(AmazonOptions {
        region: Some(moto.region().to_owned()),
        endpoint: endpoint.clone(),
        credentials: credentials.clone(),
        attempts_max: None,
    });
    let client = aws_sdk_dynamodb::Client::new(amazon.await.unwrap().config());

    let mut create = client.create_table().table_name(TABLE);
    for (name, role, kind) in [("pk", "HASH", "S"), ("sk", "RANGE", "B")] {
        let key = KeySchemaElement::builder().attribute_name(name).key_type(role.into());
        let kind = AttributeDefinition::builder().attribute_name(name).attribute_type(kind.into());
        create =
            create.key_schema(key.build().unwrap()).attribute_definitions(kind.build().unwrap());
    }
    create.billing_mode(BillingMode::PayPerRequest).send().await.unwrap();
    let ttl = TimeToLiveSpecification::builder().enabled(true).attribute_name("ttl");
    let update = client.update_time_to_live().table_name(TABLE);
    update.time_to_live_specification(ttl.build().unwrap()).send().await.unwrap();

    for line in aged(release, "dynamodb.jsonl", age).lines() {
        let item: HashMap<String, Value> = serde_json::from_str(line).unwrap();
        let item = item.into_iter().map(|(name, value)| (name, attribute(&value))).collect();
        client.put_item().table_name(TABLE).set_item(Some(item)).send().await.unwrap();
    }
    let defaults = DynamoDbOptions::new(moto.region(), TABLE);
    DynamoDbStore::new(&DynamoDbOptions { endpoint, credentials, ..defaults })
}

fn attribute(typed: &Value) -> AttributeValue {
    let (kind, value) = typed.as_object().unwrap().iter().next().unwrap();
    match (kind.as_str(), value.clone()) {
        ("S", Value::String(text)) => AttributeValue::S(text),
        ("N", Value::String(text)) => AttributeValue::N(text),
        ("B", Value::String(text)) => {
            AttributeValue::B(BASE64_STANDARD.decode(text).unwrap().into())
        }
        ("BOOL", Value::Bool(flag)) => AttributeValue::Bool(flag),
        ("M", Value::Object(map)) => AttributeValue::M(
            map.into_iter().map(|(name, value)| (name, attribute(&value))).collect(),
        ),
        _ => panic!("unknown attribute type {kind}"),
    }
}
