//! Reads all that a worker's periodic check needs, in one statement.

use std::collections::BTreeMap;
use std::time::Duration;

use sendoff_core::store::LiveRelay;
use sendoff_core::store::delivery::{Peers, Subscribers};
use serde::de::IgnoredAny;

use super::aborts;
use super::read::{has_copies, integer, text, time};
use super::statement::Sql;
use crate::sql::value::Fields;

/// The first column says what a row is: a subscriber's topic, a live worker, a live relay, or a flag.
pub(super) fn query(sql: &Sql) -> String {
    format!(
        "SELECT 'topic', name, topic, added_at, abs({now} - seen_at) FROM sendoff_outbox_subscriber
         UNION ALL SELECT 'worker', id, running, NULL, NULL FROM sendoff_outbox_worker WHERE abs({now} - seen_at) < lease_us
         UNION ALL SELECT 'relay', id, target, NULL, NULL FROM sendoff_relay WHERE {} > {now}
         UNION ALL SELECT 'abort', '', NULL, NULL, NULL FROM ({}) a
         UNION ALL SELECT 'copies', '', NULL, NULL, NULL FROM (SELECT 1) one WHERE {}",
        sql.time("lease_until"),
        aborts::first_pending(sql),
        has_copies(sql.dialect),
        now = sql.now(),
    )
}

pub(super) fn parse(rows: Vec<Fields>) -> Peers {
    let mut peers = Peers::default();
    let mut relays = Vec::new();
    let mut registry = Subscribers::default();
    let mut added_at = BTreeMap::new();

    for mut row in rows {
        let kind = text(&mut row);
        let name = text(&mut row);

        match kind.as_str() {
            "topic" => {
                let key = (name, text(&mut row));
                added_at.insert(key.clone(), time(&mut row).unwrap_or_default());

                let age = integer(&mut row).and_then(|micros| micros.try_into().ok());
                peers.registered_ago.insert(key, age.map_or(Duration::MAX, Duration::from_micros));
            }
            "worker" => {
                let report: BTreeMap<String, IgnoredAny> =
                    serde_json::from_str(&text(&mut row)).unwrap_or_default();
                peers.workers.insert(name, report.into_keys().collect());
            }
            "relay" => {
                let mut relay = LiveRelay::new(name, 0);
                relay.target = row.lossy_text();
                relays.push(relay);
            }
            "abort" => peers.has_aborts = true,
            _ => registry.has_copies = true,
        }
    }

    for ((name, topic), since) in added_at {
        registry.add_since(&name, &topic, since);
    }
    peers.relays = Some(relays);
    peers.registry = Some(registry);
    peers
}
