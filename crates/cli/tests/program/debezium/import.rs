//! `sendoff import debezium`, and a relay that runs on its output.

use sendoff_conformance::servers::{Postgres, PostgresConfig};

use crate::program::folder::Folder;

const CONNECTOR: &str = include_str!("connector.properties");
const IMPORT: [&str; 3] = ["import", "debezium", "-"];

#[test]
fn the_output_runs_a_wal_relay_and_is_refused_by_a_polling_one() {
    let settings = vec![("wal_level".to_owned(), "logical".to_owned())];
    let config = PostgresConfig { fsync: false, settings, ..PostgresConfig::default() };
    let postgres = Postgres::start_with(config).unwrap();
    let sql = |sql| postgres.execute("postgres", sql).unwrap();
    let folder = Folder::new();
    folder.write("sendoff.toml", "a broken file does not prevent the import");
    let windows = format!("\u{feff}{}", CONNECTOR.replace('\n', "\r\n"));
    let toml = folder.feed(&IMPORT, windows.as_bytes()).ok().out;
    assert!(!toml.contains("hush"), "{toml}");
    folder.write("sendoff.toml", toml.replace("\"true\"", "true"));
    let variables = [("SENDOFF_STORE", &*postgres.url()), ("SENDOFF_TO", "file:out.jsonl")];
    let run = |arguments: &[&str]| folder.run_with(arguments, &variables);

    sql(
        "CREATE TABLE outboxevent (id int, aggregatetype text, aggregateid text, type text, payload jsonb)",
    );
    let output = run(&["wal", "init"]);
    assert!(output.code != 0 && format!("{output:?}").contains("no column created"), "{output:?}");
    sql("ALTER TABLE outboxevent ADD created date DEFAULT '1970-01-03'");
    sql(r#"INSERT INTO outboxevent VALUES (1, 'Order', 'ada', 'Placed', '{"n":2,"x":null}')"#);
    let output = run(&["relay", "--once", "--mode", "row-locks"]);
    assert!(output.code == 2 && output.err.contains("[debezium] needs"), "{output:?}");

    run(&["wal", "init", "--snapshot"]).ok();
    sql(r#"INSERT INTO outboxevent VALUES (2, 'Order', 'ada', 'Placed', '{"n":2}', NULL)"#);
    run(&["relay", "--once"]).ok();
    let deliveries = folder.deliveries("out.jsonl");
    assert_eq!(deliveries.len(), 2);
    for (delivery, id) in deliveries.iter().zip(["1", "2"]) {
        assert_eq!(delivery["headers"]["id"], id);
        assert_eq!(delivery["body"], r#"{"payload":{"n":2},"created":2}"#);
    }
}

#[test]
fn only_inserts_are_published_and_doctor_names_who_else_could_publish() {
    let settings = vec![("wal_level".to_owned(), "logical".to_owned())];
    let config = PostgresConfig { fsync: false, settings, ..PostgresConfig::default() };
    let postgres = Postgres::start_with(config).unwrap();
    let sql = |sql: &str| postgres.execute("postgres", sql).unwrap();
    sql("CREATE TABLE outboxevent (id int, aggregatetype text, aggregateid text, type text,
                                   payload jsonb, created date);
         CREATE ROLE reports LOGIN; CREATE ROLE shop LOGIN; GRANT INSERT ON outboxevent TO shop");
    let folder = Folder::new();
    let imported = folder.feed(&IMPORT, CONNECTOR.as_bytes()).ok().out;
    let variables = [("SENDOFF_STORE", &*postgres.url()), ("SENDOFF_TO", "file:out.jsonl")];
    let run = |arguments: &[&str]| folder.run_with(arguments, &variables);
    let send_a_message = || {
        sql(r#"SET ROLE reports;
               SELECT pg_logical_emit_message(true, 'sendoff', '{"topic": "t", "key": "ada"}')"#);
    };
    let publishers = |words: &str| {
        let doctor = run(&["doctor", "--json"]).json();
        let mut findings = doctor["findings"].as_array().unwrap().iter();
        let finding = findings.find(|finding| finding["check"] == "wal-publishers").unwrap();
        assert_eq!(finding["grade"], "ok", "{finding}");
        assert!(finding["found"].as_str().unwrap().ends_with(words), "{finding}");
    };

    folder.write("sendoff.toml", &imported);
    run(&["wal", "init"]).ok();
    sql("INSERT INTO outboxevent VALUES (1, 'Order', 'ada', 'Placed', '{}')");
    send_a_message();
    run(&["relay", "--once"]).ok();
    assert_eq!(folder.deliveries("out.jsonl").len(), 1);
    publishers("outboxevent can publish");

    // By default the message is kept, and does not hold back the key that it names.
    folder.write("sendoff.toml", imported.replace("prefix = \"none\"", ""));
    send_a_message();
    sql("INSERT INTO outboxevent VALUES (2, 'Order', 'ada', 'Placed', '{}')");
    for _ in 0..2 {
        assert_eq!(run(&["relay", "--once"]).code, 3);
        assert_eq!(folder.deliveries("out.jsonl").len(), 2);
        run(&["quarantine", "requeue", "--all"]).ok();
    }
    publishers("outboxevent can publish");

    folder.write("sendoff.toml", imported.replace("prefix = \"none\"", "prefix = \"sendoff\""));
    publishers("outboxevent: reports");
    run(&["relay", "--once"]).ok();
    assert_eq!(folder.deliveries("out.jsonl")[2]["topic"], "t");
}

#[test]
fn a_refusal_lists_every_option_and_prints_no_configuration() {
    let connector = format!("{CONNECTOR}key.converter=AvroConverter\ndatabase.sslpassword=hush");
    let output = Folder::new().feed(&IMPORT, connector.as_bytes());
    assert_eq!((output.code, output.out.as_str()), (2, ""));
    let named: Vec<_> = output.err.lines().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(named, ["database.sslpassword", "key.converter", "error"]);
    assert!(!output.err.contains("hush"), "{output:?}");
}

#[test]
fn set_takes_a_dotted_helm_value_and_warns_of_names_without_effect() {
    let connector = [CONNECTOR, "plugin.name=pgoutput\nslot.name={{ .Values.db.slot }}"].concat();
    let set = ["Values.db.slot=mine", "publication.name=ours", "TYPO=hush", "Values.typo=hush"];
    let arguments: Vec<_> =
        IMPORT.into_iter().chain(set.into_iter().flat_map(|it| ["--set", it])).collect();
    let output = Folder::new().feed(&arguments, connector.as_bytes()).ok();
    assert!(output.out.contains(r#"slot = "mine""#), "{output:?}");
    assert!(output.out.contains(r#"publication = "ours""#), "{output:?}");
    let named: Vec<_> = output.err.lines().filter_map(|line| line.split(' ').nth(2)).collect();
    assert_eq!(named, ["TYPO", "Values.typo"]);
    assert!(!output.err.contains("hush"), "{output:?}");
}

#[test]
fn to_replaces_the_connectors_target_and_its_secret_is_not_printed() {
    for brokers in ["", "producer.override.bootstrap.servers=127.0.0.1:1\n"] {
        let import = |to| {
            let connector = format!("{CONNECTOR}{brokers}");
            Folder::new()
                .feed(&[&IMPORT[..], &["--to", to]].concat(), connector.as_bytes())
                .ok()
                .out
        };
        let toml = import("file:out");
        assert!(toml.contains("\nto = \"file:out\"") && !toml.contains("kafka://"), "{toml}");
        let toml = import("amqp://shop:hush@127.0.0.1/");
        assert!(toml.contains("SENDOFF_TO") && !toml.contains("hush"), "{toml}");
    }
}
