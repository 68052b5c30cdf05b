//! `relay --mode wal` as a process: what operators see, memory, and crash rounds.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::StreamExt;
use rustix::process::Signal;
use sendoff_conformance::cases::scaled;
use sendoff_conformance::servers::{Nats, Postgres, PostgresConfig};
use serde_json::Value;

use crate::program::folder::{Folder, Process, TIMEOUT, until};
use crate::program::http;

const KEYS: usize = 10;

fn shop(to: &str) -> (Folder, Postgres) {
    let settings = vec![("wal_level".to_owned(), "logical".to_owned())];
    let server =
        Postgres::start_with(PostgresConfig { settings, ..PostgresConfig::default() }).unwrap();
    sql(
        &server,
        "CREATE TABLE outboxevent (id int, aggregatetype text, aggregateid text, type text, payload text)",
    );
    let folder = Folder::new();
    let rest = "source = 'shop'\nlayout.name = 'debezium'\nrelay.mode = 'wal'";
    folder.write("sendoff.toml", format!("store = '{}'\nto = '{to}'\n{rest}", server.url()));
    let early = folder.run(&["relay"]);
    assert!(early.code == 5 && early.err.contains("sendoff wal init"), "{early:?}");
    folder.run(&["wal", "init"]).ok();
    (folder, server)
}

fn sql(server: &Postgres, sql: &str) -> String {
    server.execute("postgres", sql).unwrap().trim().to_owned()
}

/// Commits `count` events whose payload is their padded number, and leaves no row.
fn events(from: usize, count: usize, bytes: usize) -> String {
    format!(
        "BEGIN; INSERT INTO outboxevent SELECT n, 'order', n % {KEYS}, 'Placed', rpad(n::text, {bytes}) \
         FROM generate_series({from}, {from} + {count} - 1) n; DELETE FROM outboxevent; COMMIT;"
    )
}

/// A field of the first log event with this name.
fn logged(relay: &Process, event: &str, field: &str) -> String {
    let find = || {
        let log = relay.err();
        let mut events = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        Some(events.find(|one| one["event"] == event)?[field].as_str()?.to_owned())
    };
    until(event, || find().is_some());
    find().unwrap()
}

#[test]
fn lag_is_reported_and_a_briefly_altered_publication_stops_the_relay() {
    let (folder, server) = shop("file:out.jsonl");
    sql(&server, &events(0, 100, 1000));
    for mode in ["wal", "row-locks"] {
        let slot = &folder.run(&["status", "--json", "--mode", mode]).ok().json()["wal"][0];
        assert!(
            slot["lag_bytes"].as_u64() > Some(100_000) && slot["lag_ms"].as_u64() > Some(0),
            "{slot}"
        );
        assert!(
            folder.run(&["doctor", "--mode", mode]).out.contains("slot sendoff is inactive; lag")
        );
    }
    let relay = folder.start(&["relay", "--listen", "127.0.0.1:0", "--log-format", "json"]);
    let port = logged(&relay, "listening", "address").rsplit(':').next().unwrap().parse().unwrap();
    until("the lag falls", || {
        let page = http::text(port, "/metrics");
        let lag = page
            .lines()
            .find_map(|line| line.strip_prefix("sendoff_wal_lag_bytes{slot=\"sendoff\"} "));
        lag.is_some_and(|lag| lag.parse::<u64>().unwrap() < 100_000)
            && page.contains("wal_lag_seconds{")
    });
    assert!(folder.run(&["wal", "drop"]).err.contains("in use"));

    let publish = |what| format!("ALTER PUBLICATION sendoff SET (publish = '{what}');");
    sql(&server, &(publish("truncate") + &publish("insert")));
    let ended = relay.wait();
    assert!(ended.code == 5 && ended.err.contains("may be missing"), "{ended:?}");
    assert!(folder.run(&["status"]).out.contains("WAL GAP"));
    assert_eq!(folder.run(&["wal", "status", "--json"]).json()["worst"], "failure");
}

#[test]
fn commands_in_polling_mode_say_that_emitted_messages_need_a_wal_relay() {
    const WARNING: &str = "need a WAL relay";
    let (folder, server) = shop("file:out.jsonl");
    folder.write("sendoff.toml", format!("store = '{}'\nto = 'file:out.jsonl'", server.url()));
    assert!(!folder.run(&["status"]).ok().out.contains(WARNING), "the slot is a table's");
    folder.run(&["wal", "init", "--slot", "emitted"]).ok();
    sql(&server, "SELECT sendoff.emit('t')");
    for command in [&["relay", "--once"][..], &["status"], &["doctor"]] {
        let output = folder.run(command);
        assert!(output.out.contains(WARNING), "{output:?}");
    }
    let output = folder.run(&["relay", "--once", "--mode", "wal", "--slot", "emitted"]).ok();
    assert!(output.out.contains("1 published") && !output.out.contains(WARNING), "{output:?}");
}

#[test]
fn a_change_from_before_the_outboxs_id_keeps_its_source() {
    let (folder, server) = shop("file:out.jsonl");
    let configured = folder.read("sendoff.toml");
    folder.write("sendoff.toml", configured.replace("source = 'shop'", "source = 'app'"));

    // The upgrade falls between the two commits, so an older relay may have published the first.
    sql(&server, "INSERT INTO outboxevent VALUES (1, 'order', 'a', 'Placed', '')");
    sql(&server, "UPDATE sendoff.outbox_identity SET made_at = clock_timestamp()");
    sql(&server, "INSERT INTO outboxevent VALUES (2, 'order', 'a', 'Placed', '')");
    folder.run(&["relay", "--once"]).ok();

    let id = sql(&server, "SELECT id FROM sendoff.outbox_identity");
    let deliveries = folder.deliveries("out.jsonl");
    assert_eq!(deliveries[0]["source"], "app");
    assert_eq!(deliveries[1]["source"], format!("app-{id}"));
}

#[test]
fn the_status_of_a_table_shows_the_error_of_its_relays_target() {
    let (folder, server) = shop("http://127.0.0.1:1/");
    let _relay = folder.start(&["relay"]);
    sql(&server, &events(1, 1, 1));

    until("the status names the outage", || {
        folder.run(&["status", "--json"]).json()["health"]["summary"] == "Target default is down"
    });
}

#[test]
fn only_uuids_are_published_without_a_source() {
    let (folder, server) = shop("file:out.jsonl");
    let configured = folder.read("sendoff.toml");
    folder.write("sendoff.toml", configured.replace("source = 'shop'", ""));
    let numbered = folder.run(&["relay", "--once"]);
    assert!(numbered.code == 5 && numbered.err.contains("no source is set"), "{numbered:?}");

    sql(&server, "ALTER TABLE outboxevent ALTER id TYPE text");
    sql(
        &server,
        "INSERT INTO outboxevent VALUES (gen_random_uuid(), 'order', 'a', 'Placed', ''),
                                        ('order-17', 'order', 'b', 'Placed', '')",
    );
    assert_eq!(folder.run(&["relay", "--once"]).code, 3);
    assert_eq!(folder.deliveries("out.jsonl").len(), 1);

    folder.write("sendoff.toml", configured);
    folder.run(&["quarantine", "requeue", "--all"]).ok();
    folder.run(&["relay", "--once"]).ok();
    assert_eq!(folder.deliveries("out.jsonl")[1]["source"], "shop");
}

#[cfg(target_os = "linux")]
#[test]
fn a_huge_transaction_is_relayed_in_bounded_memory() {
    let (folder, server) = shop("file:out.jsonl");
    let (rows, bytes) = (scaled(20_000, 1_000_000), scaled(10, 300));
    let relay = folder.start(&["relay", "--log-format", "json"]);
    // A relay's id starts with its process id.
    let status =
        format!("/proc/{}/status", logged(&relay, "started", "relay").split('-').next().unwrap());
    let peak_mib = || {
        let status = std::fs::read_to_string(&status).unwrap();
        let mut words = status.split_whitespace().skip_while(|word| *word != "VmHWM:");
        words.nth(1).unwrap().parse::<u64>().unwrap() / 1024
    };
    let before = peak_mib();
    sql(&server, &events(0, rows, bytes));
    let published = "SELECT published + (SELECT coalesce(sum(published), 0) FROM sendoff.tally) FROM sendoff.total";
    for part in (20_000..=rows).step_by(20_000) {
        until("more is published", || {
            std::thread::sleep(Duration::from_millis(200));
            sql(&server, published).parse::<usize>().unwrap() >= part
        });
    }
    println!("peak memory: {before} MiB, then {} MiB", peak_mib());
    assert!(peak_mib() < before + 128);
    assert!(folder.read("out.jsonl").lines().count() >= rows);
}

/// The numbers of the events in the stream.
#[cfg(feature = "nats")]
#[tokio::main(flavor = "current_thread")]
async fn stream(nats: &Nats) -> Vec<usize> {
    let context = async_nats::jetstream::new(async_nats::connect(nats.url()).await.unwrap());
    let stream = context.get_stream("SHOP").await.unwrap();
    let count = usize::try_from(stream.cached_info().state.messages).unwrap();
    let ordered = async_nats::jetstream::consumer::pull::OrderedConfig::default();
    let messages = stream.create_consumer(ordered).await.unwrap().messages().await.unwrap();
    let numbers = messages.take(count).map(|message| {
        str::from_utf8(&message.unwrap().payload).unwrap().trim().parse::<usize>().unwrap()
    });
    tokio::time::timeout(TIMEOUT, numbers.collect()).await.unwrap()
}

#[cfg(feature = "nats")]
#[test]
fn killing_relays_the_database_and_the_broker_loses_and_reorders_nothing() {
    let mut nats = Nats::start().unwrap();
    let (folder, mut server) = shop(&format!("{}/SHOP?create=true", nats.url()));
    let start = || {
        folder.start(&[
            "relay",
            "--lease",
            "3s",
            "--publish-timeout",
            "2s",
            "--spill-bytes",
            "16KiB",
        ])
    };
    let (mut relays, mut sent) = ([start(), start()], 0);
    let mut write = |server: &Postgres| {
        sql(server, &(0..10).map(|n| events(sent + n * 30, 30, 10)).collect::<String>());
        sent += 300;
    };
    let slot_catches_up = |server: &Postgres| {
        let end = sql(server, "SELECT pg_current_wal_lsn()");
        until("the slot advances", || {
            std::thread::sleep(Duration::from_millis(200));
            sql(server, &format!("SELECT confirmed_flush_lsn >= '{end}' FROM pg_replication_slots"))
                == "t"
        });
    };
    for round in 0..scaled(4_u64, 60) {
        // Pausing another key each round keeps messages moving into and out of the outbox.
        write(&server);
        slot_catches_up(&server);
        sql(
            &server,
            &format!(
                "DELETE FROM sendoff.pause; INSERT INTO sendoff.pause VALUES ('key', {round} % {KEYS})"
            ),
        );
        write(&server);
        std::thread::sleep(Duration::from_millis(round * 137 % 700));
        write(&server);
        match round % 5 {
            0 | 3 => {
                relays.iter().for_each(|relay| relay.signal(Signal::KILL));
                relays = [start(), start()];
            }
            1 => server.kill().and_then(|()| server.restart()).unwrap(),
            2 => {
                nats.kill().unwrap();
                write(&server);
                slot_catches_up(&server);
                nats.restart().unwrap();
            }
            _ => {
                relays[0].signal(Signal::STOP);
                write(&server);
                slot_catches_up(&server);
                relays[0].signal(Signal::CONT);
            }
        }
    }
    sql(&server, "DELETE FROM sendoff.pause");
    folder.run(&["relay", "--once"]).ok();
    let (mut next, mut distinct) = (HashMap::new(), 0);
    for number in stream(&nats) {
        let next = next.entry(number % KEYS).or_insert(number % KEYS);
        assert!(number <= *next, "{number} arrived before {next}");
        if number == *next {
            (*next, distinct) = (number + KEYS, distinct + 1);
        }
    }
    assert_eq!(distinct, sent);
}
