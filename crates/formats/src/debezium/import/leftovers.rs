//! Decides on the connector options that have no setting: harmless, or unsupported.

use super::draft::{Draft, UNKNOWN};

/// Options that never change a routed record. A name also covers the options below it. The
/// `handling.mode`s concern column types that the router refuses.
const HARMLESS: &str = "
    config.action.reload custom.metric.tags database.history database.server.id database.server.name
    database.tcpKeepAlive decimal.handling.mode errors event.processing.failure.handling.mode
    extended.headers.enabled flush.lsn.source heartbeat.topics.prefix hstore.handling.mode
    include.schema.changes include.unknown.datatypes incremental.snapshot interval.handling.mode lsn.flush
    max.batch.size max.queue.size message.key.columns offset.flush offset.mismatch.strategy offset.storage
    poll predicates publication.autocreate.mode publish.via.partition.root query.fetch.size
    replica.identity.autoset.values retriable.restart.connector.wait.ms schema.exclude.list
    schema.history.internal schema.include.list schema.refresh.mode slot.failover slot.max.retries
    slot.retry.delay.ms snapshot.delay.ms snapshot.fetch.size snapshot.lock.timeout.ms snapshot.locking.mode
    snapshot.max.threads statistics.metrics.enabled status.update.interval.ms tasks.max tombstones.on.delete
    topic.heartbeat.prefix xmin.fetch.interval.ms";

/// Options that are harmless with these values only.
const RESTRICTED: [(&str, &[&str]); 9] = [
    ("binary.handling.mode", &["bytes"]),
    ("exactly.once.support", &["requested"]),
    ("field.name.adjustment.mode", &["none"]),
    ("include.schema.comments", &["false"]),
    ("provide.transaction.metadata", &["false"]),
    ("schema.name.adjustment.mode", &["none"]),
    ("slot.drop.on.stop", &["false"]),
    ("snapshot.mode", &["initial", "no_data", "never", "when_needed"]),
    ("time.precision.mode", &["adaptive", "adaptive_time_microseconds"]),
];

pub(super) fn check(draft: &mut Draft) {
    for (name, value) in std::mem::take(&mut draft.connector.0) {
        let value = value.to_ascii_lowercase();
        let is_under = |parent: &str| {
            name.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        let allowed = RESTRICTED.iter().find(|(option, _)| *option == name).map(|(_, it)| *it);
        match (name.as_str(), allowed) {
            ("name", _) => {}
            (_, Some(allowed)) if allowed.contains(&value.as_str()) => draft.ignore(name),
            (_, Some(allowed)) => draft.refuse(&name, &format!("must be {}", allowed.join(" or "))),
            ("skipped.operations", _) if !value.contains(['c', '$']) => draft.ignore(name),
            ("heartbeat.interval.ms" | "heartbeat.action.query", _) => {
                draft
                    .note(format!("{name}: the slot advances without a heartbeat topic or query."));
            }
            _ if HARMLESS.split_whitespace().any(is_under) => draft.ignore(name),
            _ if is_under("topic.creation") => {
                draft.refuse(&name, "Sendoff does not create topics: create them, and remove this");
            }
            _ => draft.refuse(&name, UNKNOWN),
        }
    }
}
