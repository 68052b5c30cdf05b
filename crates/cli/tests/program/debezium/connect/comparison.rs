//! For each configuration, both publish the same writes to the same topics.

use std::collections::BTreeMap;

use sendoff_conformance::servers::Connect;

use super::servers::{Sender, Servers};

pub(super) fn compare_all(servers: &Servers) {
    let cases = include_str!("configurations.txt").split("\n\n");
    let differences: Vec<_> = cases.flat_map(|case| compare(servers, case)).collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

fn compare(servers: &Servers, case: &str) -> Vec<String> {
    let (title, options) = case.split_once('\n').unwrap();
    let Servers { postgres, connect, .. } = servers;
    let name = servers.database(include_str!("outbox.sql"));
    let consumer = servers.topics(&if options.contains("route.topic.regex") {
        vec![format!("eu0.{name}"), name.clone()]
    } else {
        vec![format!("outbox.event.{name}")]
    });
    let mut connector = Connect::outbox_connector(postgres, &name, options);
    connector["poll.interval.ms"] = 20.into();
    connect.run(postgres, &connector).unwrap();
    let folder = servers.import(&connector);
    let slot = format!("{name}_sendoff");
    folder.run(&["wal", "init", "--slot", &slot]).ok();

    let rows: usize =
        postgres.execute(&name, "SELECT write_events()").unwrap().trim().parse().unwrap();
    folder.run(&["relay", "--once", "--slot", &slot]).ok();
    let (mut theirs, mut ours) = (BTreeMap::new(), BTreeMap::new());
    while theirs.len() < rows || ours.len() < rows {
        let (sender, mut record) = servers.receive(&consumer);
        // Otherwise, producers use the current time and choose a partition at random.
        record.timestamp = record.timestamp.filter(|_| options.contains("event.timestamp"));
        record.partition = if record.key.is_some() { record.partition } else { -1 };
        let records = if sender == Sender::Debezium { &mut theirs } else { &mut ours };
        records.insert(record.headers[0].clone(), record);
    }
    connect.stop(postgres, &connector).unwrap();
    println!("{title}: compared {rows} records");
    let different = theirs.values().zip(ours.values()).filter(|(theirs, ours)| theirs != ours);
    different
        .map(|(theirs, ours)| format!("{title}\nDebezium {theirs:?}\nSendoff  {ours:?}"))
        .collect()
}
