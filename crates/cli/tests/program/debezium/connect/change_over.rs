//! Follows the change-over guide under live writes: to Sendoff on Debezium's slot, and back.

use std::collections::{HashMap, HashSet};
use std::sync::mpsc::{self, TryRecvError};
use std::thread;

use rustix::process::Signal;
use sendoff_conformance::servers::Connect;

use super::servers::{Sender, Servers};
use crate::program::folder::until;

/// Each writer has one key and numbers its events. The sleep makes their transactions overlap.
const SCHEMA: &str = "
    CREATE TABLE outboxevent (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, payload jsonb);
    CREATE TABLE writers (name text PRIMARY KEY, written int);
    INSERT INTO writers VALUES ('a', 0), ('b', 0), ('c', 0);
    CREATE PROCEDURE write_events(writer text) LANGUAGE plpgsql AS $$ BEGIN
        FOR n IN 1..40 LOOP
            WITH next AS (UPDATE writers SET written = written + 1 WHERE name = writer RETURNING *)
            INSERT INTO outboxevent
            SELECT gen_random_uuid(), current_database(), writer, to_jsonb(written) FROM next;
            PERFORM pg_sleep(0.01);
            DELETE FROM outboxevent WHERE aggregateid = writer;
            IF n % 2 = 0 THEN COMMIT; END IF;
        END LOOP;
    END $$";

pub(super) fn there_and_back(servers: &Servers) {
    let Servers { postgres, connect, .. } = servers;
    let name = servers.database(SCHEMA);
    let sql = |sql: &str| postgres.execute(&name, sql).unwrap();
    let consumer = servers.topics(&[format!("outbox.event.{name}")]);
    let options = "key.converter=StringConverter value.converter=StringConverter";
    let mut connector = Connect::outbox_connector(postgres, &name, options);
    connect.run(postgres, &connector).unwrap();
    let folder = servers.import(&connector);

    let (mut ids, mut latest) = (HashSet::new(), HashMap::new());
    // Returns the sender and the running count of the next event that is not a duplicate.
    let mut next = || loop {
        let (sender, record) = servers.receive(&consumer);
        if ids.insert(record.headers) {
            let number: u32 = record.value.unwrap().parse().unwrap();
            let previous = latest.insert(record.key, number).unwrap_or(0);
            assert_eq!(number, previous + 1, "{sender:?} skipped or reordered an event");
            return (sender, ids.len());
        }
    };
    let mut receive_from = |sender| (0..300).for_each(|_| while next().0 != sender {});
    thread::scope(|scope| {
        // Writers stop when these are dropped, also in a panic.
        let _writing = ["a", "b", "c"].map(|writer| {
            let (writing, stopped) = mpsc::channel::<()>();
            scope.spawn(move || {
                while stopped.try_recv() == Err(TryRecvError::Empty) {
                    sql(&format!("CALL write_events('{writer}')"));
                }
            });
            writing
        });
        folder.run(&["wal", "init"]).ok();
        receive_from(Sender::Debezium);
        connect.stop(postgres, &connector).unwrap();
        let relay = folder.start(&["relay"]);
        receive_from(Sender::Sendoff);
        // Debezium has to cope with a slot that is well past its stored offset.
        let now = sql("SELECT pg_current_wal_lsn()");
        let passed = format!("SELECT restart_lsn > '{}' FROM pg_replication_slots", now.trim());
        until("the slot advances", || {
            sql("CHECKPOINT");
            sql(&passed).trim() == "t"
        });

        relay.signal(Signal::TERM);
        relay.wait().ok();
        folder.run(&["relay", "--once"]).ok();
        assert_eq!(sql("SELECT count(*) FROM sendoff.outbox").trim(), "0");
        folder.run(&["wal", "drop", "--keep-slot"]).ok();
        connector["offset.mismatch.strategy"] = "trust_slot".into();
        connect.run(postgres, &connector).unwrap();
        receive_from(Sender::Debezium);
    });
    sql("CALL write_events('a')");
    let written: usize = sql("SELECT sum(written) FROM writers").trim().parse().unwrap();
    while next().1 < written {}
    connect.stop(postgres, &connector).unwrap();
    println!("change-over: {written} events, none lost or out of order");
}
