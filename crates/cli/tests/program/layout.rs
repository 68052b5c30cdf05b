//! `relay`, `migrate`, `doctor` and `status` on external tables.

mod babelqueue {
    //! A producer in Python, Sendoff's relay, a file and NATS.

    use std::process::Command;

    use sendoff_conformance::servers::{Nats, fresh_database};
    use serde_json::Value;

    use crate::program::folder::Folder;

    /// Writes each order and its envelope in one transaction, as BabelQueue's Python SDK does. The
    /// third is rolled back.
    const PRODUCER: &str = r#"
import json, sys, uuid

ids = sys.argv[2]

def produce(db, mark):
    for n in (1, 2, 3):
        envelope = {"job": "urn:babel:orders:created", "trace_id": str(uuid.uuid4()), "data": {"n": n},
                    "meta": {"id": ids % n, "queue": "orders", "lang": "python", "schema_version": 1,
                             "created_at": 1749132727000}, "attempts": 0}
        body = json.dumps(envelope, separators=(",", ":"))
        db.execute("INSERT INTO orders VALUES (%s)" % mark, (n,))
        db.execute("INSERT INTO babelqueue_outbox (queue, body, created_at)"
                   " VALUES (%s, %s, CURRENT_TIMESTAMP)" % (mark, mark), ("orders", body))
        db.rollback() if n == 3 else db.commit()

if sys.argv[1].startswith("postgres"):
    import psycopg
    with psycopg.connect(sys.argv[1]) as db:
        db.execute("CREATE TABLE orders (n int)"); db.commit()
        produce(db, "%s")
else:
    import sqlite3
    db = sqlite3.connect(sys.argv[1])
    db.execute("CREATE TABLE orders (n int)"); db.commit()
    produce(db, "?")
"#;

    /// The SDKs' ids are UUIDs. The order's number follows this.
    const UUID_START: &str = "7b1f0c52-93de-4a60-8c11-5f2e6d4a900";

    fn produce(folder: &Folder, place: &str) {
        produce_with_ids(folder, place, &format!("{UUID_START}%d"));
    }

    fn produce_with_ids(folder: &Folder, place: &str, ids: &str) {
        folder.write("producer.py", PRODUCER);
        let python = Command::new(sendoff_conformance::servers::python("psycopg").unwrap())
            .args([folder.path("producer.py").as_os_str(), place.as_ref(), ids.as_ref()])
            .output()
            .unwrap();
        assert!(python.status.success(), "{}", String::from_utf8_lossy(&python.stderr));
    }

    fn ids(folder: &Folder) -> Vec<Value> {
        folder.deliveries("out.jsonl").iter().map(|line| line["id"].clone()).collect()
    }

    #[test]
    fn ids_that_are_not_uuids_wait_for_a_source() {
        let folder = Folder::new();
        let settings = "store = 'sqlite:app.db'\nto = 'file:out.jsonl'\nlayout.name = 'babelqueue'";
        folder.write("sendoff.toml", settings);
        folder.run(&["migrate"]).ok();
        produce_with_ids(&folder, folder.path("app.db").to_str().unwrap(), "m-%d");

        let refused = folder.run(&["relay", "--once"]);
        assert!(refused.code != 0 && refused.err.contains("no source is set"), "{refused:?}");
        assert!(folder.run(&["status"]).out.contains("no source is set"));
        assert_eq!(folder.run(&["status", "--json"]).json()["pending"], 2);

        folder.write("sendoff.toml", format!("source = 'shop'\n{settings}"));
        folder.run(&["relay", "--once"]).ok();
        assert_eq!(ids(&folder), ["m-1", "m-2"]);
        assert_eq!(folder.deliveries("out.jsonl")[0]["source"], "shop");
    }

    fn relays(folder: &Folder, store: &str, python: &str) {
        let layout = ["--layout", "babelqueue", "--store", store];
        let of = |command: &[&'static str]| [command, &layout[..]].concat();
        let output = folder.run(&of(&["doctor"]));
        assert_eq!(
            (output.code, output.out.contains("there is no table babelqueue_outbox")),
            (11, true),
            "{output:?}"
        );
        let output = folder.run(&of(&["relay", "--to", "file:out.jsonl", "--once"]));
        assert_eq!(
            (output.code, output.err.contains("doctor --layout babelqueue")),
            (5, true),
            "{output:?}"
        );
        folder.run(&of(&["migrate"])).ok();
        produce(folder, python);
        let status = folder.run(&of(&["status", "--json"])).ok().json();
        assert_eq!(
            (&status["pending"], &status["quarantined"]),
            (&2.into(), &0.into()),
            "{status}"
        );
        let output =
            folder.run(&of(&["relay", "--to", "file:out.jsonl", "--once", "--json"])).ok().json();
        assert_eq!(output["tally"]["settled"], 2, "{output}");
        assert_eq!(ids(folder), [format!("{UUID_START}1"), format!("{UUID_START}2")]);
        let first = folder.deliveries("out.jsonl").remove(0);
        assert_eq!(
            (&first["topic"], &first["source"]),
            (&"orders".into(), &"babelqueue".into()),
            "{first}"
        );
        assert_eq!(first["headers"]["bq-job"], "urn:babel:orders:created", "{first}");
        folder.run(&of(&["doctor"])).ok();
        let output = folder.run(&of(&["migrate", "--down", "--json"])).ok().json();
        assert_eq!(output["state"], "removed", "{output}");
    }

    #[test]
    fn what_python_commits_on_sqlite_is_relayed_to_a_file() {
        let folder = Folder::new();
        folder.write("shop.db", "");
        relays(&folder, "sqlite:shop.db", &folder.path("shop.db").display().to_string());
    }

    #[cfg(feature = "nats")]
    #[test]
    fn what_python_commits_on_postgres_is_relayed_to_a_file() {
        let url = fresh_database().unwrap();
        relays(&Folder::new(), &url, &url);
    }

    #[cfg(feature = "nats")]
    #[tokio::test]
    async fn what_python_commits_on_postgres_is_relayed_to_nats() {
        use futures_util::StreamExt;
        let (url, nats) = (fresh_database().unwrap(), Nats::start().unwrap());
        let client = async_nats::connect(nats.url()).await.unwrap();
        let context = async_nats::jetstream::new(client);
        let stream = async_nats::jetstream::stream::Config {
            name: "ORDERS".to_owned(),
            subjects: vec!["ORDERS.>".to_owned()],
            ..Default::default()
        };
        let stream = context.create_stream(stream).await.unwrap();
        let folder = Folder::new();
        folder.write(
            "sendoff.toml",
            format!(
                "store = \"{url}\"\nto = \"{}/ORDERS\"\n[layout]\nname = \"babelqueue\"\n",
                nats.url()
            ),
        );
        folder.run(&["migrate"]).ok();
        produce(&folder, &url);
        folder.run(&["relay", "--once"]).ok();
        let consumer =
            stream.create_consumer(async_nats::jetstream::consumer::pull::Config::default());
        let mut messages = consumer.await.unwrap().messages().await.unwrap();
        for number in 1..=2 {
            let message = messages.next().await.unwrap().unwrap();
            let body: Value = serde_json::from_slice(&message.payload).unwrap();
            assert_eq!(
                (&body["data"]["n"], message.subject.as_str()),
                (&number.into(), "ORDERS.orders")
            );
            let header = |name: &str| {
                message.headers.as_ref().unwrap().get(name).unwrap().as_str().to_owned()
            };
            assert_eq!(header("Nats-Msg-Id"), format!("babelqueue/{UUID_START}{number}"));
            assert_eq!(header("bq-message-id"), format!("{UUID_START}{number}"));
        }
    }
}

use crate::program::folder::{Folder, until};

/// A table as a program in another language could have made it.
const TABLE: &str = "CREATE TABLE letters (no INTEGER PRIMARY KEY, about TEXT, body TEXT,
    state TEXT NOT NULL DEFAULT 'new', why TEXT);
    INSERT INTO letters (about, body) VALUES ('orders', 'a tent'), ('orders', 'a rope')";

const LAYOUT: &str = "store = 'sqlite:post.db'\nto = 'file:out.jsonl'\nsource = 'post'\n[layout]\n\
    name = 'custom'\ntable = 'letters'\norder = 'no'\nid = 'no'\ntopic = 'about'\nbody = 'body'\n\
    status = 'state'\nstatus_words = 'new, sent, dead'\nquarantine_reason = 'why'\n";

fn letters() -> Folder {
    let folder = Folder::new();
    let database = rusqlite::Connection::open(folder.path("post.db")).unwrap();
    database.execute_batch(TABLE).unwrap();
    folder.write("sendoff.toml", LAYOUT);
    folder
}

#[test]
fn a_custom_layout_of_the_file_is_relayed_until_it_is_stopped() {
    let folder = letters();
    folder.run(&["doctor"]).ok();
    let relay = folder.start(&["relay", "--json", "--listen", "127.0.0.1:0"]);
    until("it is drained", || folder.run(&["status", "--json"]).ok().json()["pending"] == 0);
    relay.signal(rustix::process::Signal::TERM);
    let output = relay.wait().ok().json();
    assert_eq!(output["tally"]["settled"], 2, "{output}");
    let bodies: Vec<_> =
        folder.deliveries("out.jsonl").iter().map(|line| line["body"].clone()).collect();
    assert_eq!(bodies, ["a tent", "a rope"]);
    assert_eq!(folder.deliveries("out.jsonl")[0]["source"], "post");
    let database = rusqlite::Connection::open(folder.path("post.db")).unwrap();
    let ours = "SELECT count(*) FROM sqlite_master WHERE name LIKE 'sendoff%'";
    assert_eq!(database.query_row(ours, [], |row| row.get(0)), Ok(0), "no table of ours is there");
}

#[test]
fn an_older_table_gets_its_quarantine_by_the_command_that_doctor_names() {
    let folder = Folder::new();
    let database = rusqlite::Connection::open(folder.path("shop.db")).unwrap();
    let table = "CREATE TABLE messaging_outbox (seq INTEGER PRIMARY KEY AUTOINCREMENT, source TEXT NOT \
                 NULL, id TEXT NOT NULL, header TEXT NOT NULL, data BLOB, created_at TEXT, published_at TEXT)";
    database.execute_batch(table).unwrap();
    let of = |command| [command, "--layout", "messaging", "--store", "sqlite:shop.db"];
    let output = folder.run(&of("doctor"));
    assert!(
        output.code == 11 && output.out.contains("sendoff migrate --layout messaging"),
        "{output:?}"
    );
    folder.run(&of("migrate")).ok();
    folder.run(&of("migrate")).ok();
    folder.run(&of("doctor")).ok();
}

#[test]
fn missing_external_table_does_not_advise_our_migration() {
    let folder = letters();
    let database = rusqlite::Connection::open(folder.path("post.db")).unwrap();
    database.execute_batch("ALTER TABLE letters RENAME TO cards").unwrap();
    for command in [&["status"][..], &["quarantine", "list"], &["show", "1"], &["relay", "--once"]]
    {
        let output = folder.run(command);
        let words = "sendoff doctor --layout custom";
        assert!(output.code == 5 && output.err.contains(words), "{output:?}");
    }
}

#[test]
fn columns_without_a_layout_are_refused() {
    let folder = letters();
    folder.write("sendoff.toml", LAYOUT.replace("name = 'custom'\n", ""));
    let output = folder.run(&["relay", "--once"]);
    assert!(output.code == 2 && output.err.contains("no layout is named"), "{output:?}");
}

#[test]
fn attempt_limit_is_refused_without_a_column_to_record_it() {
    let folder = letters();
    let bare = LAYOUT.replace("quarantine_reason = 'why'\n", "published_at = 'state'\n");
    let bare = bare.replace("status = 'state'\nstatus_words = 'new, sent, dead'\n", "");
    folder.write("sendoff.toml", bare);
    let output = folder.run(&["relay", "--once", "--attempts-max", "3"]);
    assert_eq!(output.code, 2, "{output:?}");
    assert!(
        output.err.contains("--attempts-max") && output.err.contains("quarantined"),
        "{output:?}"
    );
}

#[test]
fn settings_that_do_not_go_together_are_refused_by_name() {
    let folder = letters();
    for (arguments, words) in [
        (&["relay", "--mode", "lanes"][..], "row locks"),
        (&["relay", "--hold", "none"], "--hold"),
        (&["relay", "--in-flight", "5"], "--in-flight"),
        (&["relay", "--layout", "other"], "messaging"),
        (&["relay", "--layout", "messaging"], "layout.table"),
        (&["relay", "--schema", "x"], "--schema"),
        (&["migrate"], "the application creates this table"),
        (&["migrate", "--down"], "--layout"),
    ] {
        let output = folder.run(arguments);
        assert_eq!(output.code, 2, "{output:?}");
        assert!(output.err.contains(words), "{words}: {output:?}");
    }
}

#[test]
fn where_the_file_has_a_layout_the_advice_for_sendoffs_own_outbox_names_it() {
    let folder = crate::program::folder::Folder::new();
    folder.write("sendoff.toml", "store = \"sqlite:shop.db\"\n[layout]\nname = \"messaging\"\n");
    assert_eq!(folder.run(&["migrate"]).code, 0);
    let refused = folder.run(&["send", "--topic", "orders.placed", "a tent"]);
    assert_eq!(refused.code, 5, "{}", refused.err);
    assert!(refused.err.contains("`sendoff migrate --layout none`"), "{}", refused.err);
    assert_eq!(folder.run(&["migrate", "--layout", "none"]).code, 0);
    let sent = folder.run(&["send", "--topic", "orders.placed", "a tent"]);
    assert_eq!(sent.code, 0, "{}", sent.err);
}

#[test]
fn layout_claims_in_batches_by_default() {
    for (flags, commits) in [(&[][..], 1), (&["--hold", "key"], 1), (&["--batch", "1"], 2)] {
        let output = letters().run(&[&["relay", "--once", "--json"], flags].concat()).ok().json();
        assert_eq!(output["tally"]["settlements"], commits, "{output}");
    }
}

#[test]
fn layout_follows_routes_and_quarantines_unrouted_rows() {
    let folder = letters();
    let database = rusqlite::Connection::open(folder.path("post.db")).unwrap();
    database
        .execute_batch("INSERT INTO letters (about, body) VALUES ('lost', ''), ('mail', '')")
        .unwrap();
    let routes = ["orders", "mail"].map(|name| {
        format!(
            "[target.{name}]\nto = 'file:{name}'\n[[route]]\ntopics = '{name}'\ntarget = '{name}'\n"
        )
    });
    folder.write("sendoff.toml", LAYOUT.replace("to = 'file:out.jsonl'\n", "") + &routes.concat());
    let output = folder.run(&["relay", "--once"]);
    assert_eq!(output.code, 3, "{output:?}");
    assert_eq!((folder.deliveries("orders").len(), folder.deliveries("mail").len()), (2, 1));
    let unrouted = "SELECT no FROM letters WHERE why LIKE 'no_route%'";
    assert_eq!(database.query_row(unrouted, [], |row| row.get(0)), Ok(3));
}
