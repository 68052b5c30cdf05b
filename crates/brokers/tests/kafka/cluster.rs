//! Three brokers. Only `./test full` runs this.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sendoff_brokers::kafka::{KafkaPublisher, subscribe};
use sendoff_conformance::servers::KafkaCluster;
use sendoff_core::Relay;
use sendoff_core::inbox::ConsumerName;
use sendoff_core::memory::MemoryStore;
use sendoff_core::relay::RelaySettings;
use sendoff_core::store::{Grade, OutboxAdmin};

use super::settings::examine;
use super::topic::{PATIENT, Topic, decoded, until};

const COUNT: usize = 10_000;
const KEYS: usize = 20;

#[tokio::test(flavor = "multi_thread")]
async fn killing_the_leader_loses_nothing_keeps_key_order_and_uses_no_attempts() {
    let mut cluster = KafkaCluster::start().unwrap();
    let topic = Topic::on(cluster.node(0).clone(), 3, &[]);
    let url = format!("{}/{}", cluster.url(), topic.name);
    let findings = examine(&format!("{url}?{PATIENT}")).await;
    assert!(findings.iter().all(|finding| finding.grade == Grade::Ok), "{findings:?}");
    let mut leader = Some(topic.kafka.leader(&topic.name).unwrap());

    let store = Arc::new(MemoryStore::new());
    let settings = RelaySettings { attempts_max: Some(1), ..RelaySettings::default() };
    let relay = Relay::builder(store.clone(), Arc::new(KafkaPublisher::new(&url).unwrap()));
    let relay = tokio::spawn(relay.settings(settings).build().unwrap().run(std::future::pending()));
    let subscription = subscribe(&url, &ConsumerName::new("billing").unwrap()).unwrap();
    let nth = |n: usize| topic.draft(&n.to_string()).key((n % KEYS).to_string()).build().unwrap();
    let (mut sent, mut seen) = (0, BTreeSet::new());
    until("every message is consumed", async || {
        // Stay just ahead of the consumer, so that the kill interrupts both.
        let ahead = COUNT.min(seen.len() + 2_000);
        store.send_all(&(sent..ahead).map(nth).collect::<Vec<_>>()).await.unwrap();
        sent = ahead;
        if let Some(leader) = leader.take_if(|_| seen.len() > COUNT / 4) {
            tokio::time::sleep(Duration::from_millis(20)).await;
            cluster.node(leader).kill().unwrap();
        }
        for delivery in subscription.next(1_000).await.unwrap_or_default() {
            let id: usize = decoded(delivery.content).id().parse().unwrap();
            assert!(id < KEYS || seen.contains(&(id - KEYS)), "{id} overtook an earlier message");
            seen.insert(id);
            subscription.acknowledge(&delivery.receipt).await.unwrap();
        }
        assert_eq!(store.stats().await.unwrap().quarantined, 0);
        seen.len() == COUNT
    })
    .await;
    relay.abort();
}
