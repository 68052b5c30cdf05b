//! The send functions, and the trigger that checks every message and sets its lane.

use sendoff_core::Message;
use sendoff_core::lane::{LANES_DEFAULT, Lane};
use sendoff_core::memory::MemoryPublisher;
use sendoff_core::store::OutboxAdmin;

use crate::postgres::fixture::{Owner, connect, content, eventually, migrated, open};
use crate::postgres::running::relay;

/// Formatted as jsonb prints it.
const JSON: &str = r#"{"v": "C:\\new\\table, 12\" pan, café 🎪"}"#;

/// The messages that the statements send, in order.
async fn sent_by(statements: &str) -> Vec<Message> {
    let (store, url) = migrated().await;
    connect(&url).await.batch_execute(statements).await.unwrap();
    let mut rows = Owner::of(&store).await.rows(&store).await;
    rows.sort_by_key(|row| row.seq);
    rows.iter().map(|row| content(row).clone()).collect()
}

#[tokio::test]
async fn backslashes_quotes_and_non_ascii_text_arrive_intact() {
    let sent = sent_by(&format!(
        r#"SELECT sendoff.send_json('t', body => '{JSON}');
           SELECT sendoff.send_text('t', body => '{JSON}');
           CREATE TABLE things (v text);
           CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS
               $$ BEGIN PERFORM sendoff.send_json('t', body => to_jsonb(NEW)); RETURN NEW; END $$;
           CREATE TRIGGER announce AFTER INSERT ON things FOR EACH ROW EXECUTE FUNCTION announce();
           INSERT INTO things VALUES ('C:\new\table, 12" pan, café 🎪');
           SELECT sendoff.send_text('t', body => '\x41');
           SELECT sendoff.send('t', body => '\x41')"#
    ))
    .await;
    let bodies: Vec<_> = sent.iter().map(|one| str::from_utf8(one.body()).unwrap()).collect();
    assert_eq!(bodies, [JSON, JSON, JSON, r"\x41", "A"]);
}

#[tokio::test]
async fn send_json_sets_the_content_type_unless_the_caller_does() {
    let sent = sent_by(
        r#"SELECT sendoff.send_json('t');
           SELECT sendoff.send_json('t', headers => '{"content-type": null, "n": 1}');
           SELECT sendoff.send_json('t', headers => '{"Content-Type": "application/ld+json"}');
           SELECT sendoff.send_text('t')"#,
    )
    .await;
    let headers: Vec<_> = sent.iter().map(|one| one.headers().to_json()).collect();
    let expected = [
        r#"{"content-type":"application/json"}"#,
        r#"{"content-type":"application/json","n":"1"}"#,
        r#"{"Content-Type":"application/ld+json"}"#,
        "{}",
    ];
    assert_eq!(headers, expected);
}

#[tokio::test]
async fn all_send_functions_have_the_same_arguments_and_error_codes() {
    let (store, url) = migrated().await;
    let client = connect(&url).await;
    let code = async |call: &str| {
        let error = client.batch_execute(&format!("SELECT sendoff.{call}")).await.unwrap_err();
        error.code().unwrap().code().to_owned()
    };
    for name in ["send", "send_json", "send_text"] {
        let call = format!("{name}('t', 'k', '1', '{{}}', 's', '{name}', 'epoch')");
        let id = client.query_one(&format!("SELECT sendoff.{call}"), &[]).await.unwrap();
        assert_eq!(id.get::<_, &str>(0), name);
        let stored = "SELECT FROM sendoff.outbox WHERE id = $1 AND source = 's' AND topic = 't' \
                      AND key = 'k' AND body = '1' AND due_at = 'epoch'";
        assert_eq!(client.execute(stored, &[&name]).await.unwrap(), 1, "{name}");
        assert_eq!(code(&call).await, "23505");
        assert_eq!(code(&format!("{name}('')")).await, "23514");
        assert_eq!(code(&format!("{name}(NULL)")).await, "23502");
    }
    assert_eq!(code("send_json('t', body => '{')").await, "22P02");
    assert_eq!(code("send_json('t', headers => '[]')").await, "22023");
    assert_eq!(store.stats().await.unwrap().pending, 3);
}

#[tokio::test]
async fn null_for_an_optional_argument_means_its_default() {
    let both = |name| {
        format!(
            "SELECT sendoff.{name}('t'), sendoff.{name}('t', NULL, NULL, NULL, NULL, NULL, NULL);"
        )
    };
    let sent = sent_by(&["send", "send_text", "send_json"].map(both).concat()).await;
    assert_eq!(sent.len(), 6);
    for pair in sent.chunks(2) {
        let [omitted, null] = [&pair[0], &pair[1]]
            .map(|one| (one.source(), one.key(), one.headers(), one.body(), one.id().len()));
        assert_eq!(omitted, null);
    }
}

#[tokio::test]
async fn every_write_is_checked_and_its_error_names_the_column() {
    let (_store, url) = migrated().await;
    let client = connect(&url).await;
    let fault = async |statement: String| {
        let result = client.batch_execute(&format!("BEGIN; {statement}")).await;
        client.batch_execute("ROLLBACK").await.unwrap();
        let error = result.err()?;
        let error = error.as_db_error().unwrap();
        assert_eq!((error.schema(), error.table()), (Some("sendoff"), Some("outbox")));
        let name = if error.code().code() == "23502" { error.column() } else { error.constraint() };
        Some(format!("{} {}", error.code().code(), name.unwrap()))
    };
    client.batch_execute("SELECT sendoff.send('t')").await.unwrap();
    let columns = [("id", 255), ("source", 255), ("topic", 255), ("key", 1_024)];
    for role in ["origin", "replica"] {
        client.batch_execute(&format!("SET session_replication_role = {role}")).await.unwrap();
        for (column, max) in columns {
            let (length, is_required) = (format!("23514 outbox_{column}_bytes"), column != "key");
            for (value, expected) in [
                (format!("repeat('x', {max})"), None),
                (format!("repeat('x', {max} - 1) || 'é'"), Some(length.clone())),
                ("''".to_owned(), is_required.then_some(length)),
                ("NULL".to_owned(), is_required.then(|| format!("23502 {column}"))),
            ] {
                let row = columns.map(|(one, _)| match one {
                    _ if one == column => value.as_str(),
                    "key" => "NULL",
                    _ => "'x'",
                });
                let row = row.join(", ");
                let insert =
                    format!("INSERT INTO sendoff.outbox (id, source, topic, key) VALUES ({row})");
                assert_eq!(fault(insert).await, expected, "{role} {row}");
                let update = format!("UPDATE sendoff.outbox SET {column} = {value}");
                assert_eq!(fault(update).await, expected, "{role} {column} = {value}");
            }
        }
    }
}

#[tokio::test]
async fn the_lane_follows_the_key_however_a_row_is_written() {
    let (_store, url) = migrated().await;
    let client = connect(&url).await;
    let writes = "SELECT sendoff.send('t', nullif(n % 50, 0) || 'é') FROM generate_series(1, 200) n;
        UPDATE sendoff.outbox SET key = 'changed' WHERE seq = 1;
        UPDATE sendoff.outbox SET lane = 99 WHERE seq = 2;
        INSERT INTO sendoff.outbox (id, source, topic, lane) VALUES ('given', 's', 't', 99);
        CREATE FUNCTION tenant() RETURNS trigger LANGUAGE plpgsql AS
            $$ BEGIN NEW.key := 'tenant'; RETURN NEW; END $$;
        CREATE TRIGGER tenant BEFORE INSERT ON sendoff.outbox FOR EACH ROW EXECUTE FUNCTION tenant();
        SELECT sendoff.send('t', 'k');
        SET session_replication_role = replica;
        COPY sendoff.outbox (id, source, topic) FROM PROGRAM 'echo copied,s,t' (FORMAT csv)";
    client.batch_execute(writes).await.unwrap();
    let rows =
        client.query("SELECT coalesce(key, id), lane FROM sendoff.outbox", &[]).await.unwrap();
    assert_eq!(rows.len(), 203);
    for row in rows {
        let (name, lane): (&str, i16) = (row.get(0), row.get(1));
        assert_eq!(i32::from(lane), i32::from(Lane::of(name, LANES_DEFAULT).0), "{name}");
    }
}

#[tokio::test]
async fn a_send_without_triggers_is_delivered_in_order() {
    let (store, url) = migrated().await;
    let (client, target) = (connect(&url).await, MemoryPublisher::new());
    // As after a restore: replicas' sessions now skip the trigger.
    client
        .batch_execute("ALTER TABLE sendoff.outbox ENABLE TRIGGER ALL; CREATE SEQUENCE ids")
        .await
        .unwrap();
    let send = async |role: &str, topic: &str| {
        let send = format!("SELECT sendoff.send('{topic}', 'k', id => nextval('ids')::text)");
        client
            .batch_execute(&format!("SET session_replication_role = {role}; {send}"))
            .await
            .unwrap();
    };
    send("replica", "").await;
    let running = relay(open(&url), &target);
    for round in 1..=10 {
        for role in ["replica", "origin", "replica"] {
            send(role, "t").await;
        }
        eventually("they arrive", || async { (target.ids().len() == 3 * round).then_some(()) })
            .await;
    }
    running.stop().await;
    assert_eq!(target.ids(), Vec::from_iter((2..32).map(|id| id.to_string())));
    assert_eq!(store.quarantined(0, 10).await.unwrap()[0].id, "1");
}

#[tokio::test]
async fn a_fetch_first_assigns_the_lanes_of_a_bulk_load() {
    for count in [5_000, 5_001] {
        let (store, url) = migrated().await;
        let client = connect(&url).await;
        let load = format!(
            "ALTER TABLE sendoff.outbox DISABLE TRIGGER ALL;
             SELECT sendoff.send('t', 'k') FROM generate_series(1, {count})"
        );
        client.batch_execute(&load).await.unwrap();
        let first = &Owner::of(&store).await.rows(&store).await[0];
        assert_eq!((first.seq, first.lane), (1, Lane::of("k", LANES_DEFAULT)));
        assert_eq!(
            client.execute("SELECT DISTINCT lane FROM sendoff.outbox", &[]).await.unwrap(),
            1
        );
    }
}
