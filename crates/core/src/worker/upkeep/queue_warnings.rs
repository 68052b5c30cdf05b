//! Warns of set-ups in which subscribers that read one queue can still lose each other's messages.

use std::collections::BTreeSet;

use crate::store::delivery::{IntakeStatus, Subscribers};
use crate::worker::intake_state::Intake;

#[derive(Default)]
pub(super) struct QueueWarnings {
    /// The pairs of subscribers whose URLs have been compared, since that result does not change.
    compared: BTreeSet<(String, String)>,
}

impl QueueWarnings {
    pub(super) fn compare_urls(&mut self, intake: &Intake, registry: &Subscribers) {
        let subscriber = intake.name();

        for (other, theirs) in registry.queue_marks().filter(|(other, _)| *other != subscriber) {
            let mut own = intake.queues.iter().map(|(_, mark)| mark);
            let Some(ours) = own.find(|ours| ours.has_same_name(theirs)) else { continue };

            let problem = if !ours.is_same_queue(theirs) {
                "two subscribers name the same queue or group at different addresses; if that is \
                 one broker, give both the same address, or each drops the other's messages"
            } else if !ours.decodes_alike(theirs) {
                "two subscribers share a queue, but differ in `id_header` or `key_header`; give \
                 both the same, or ids and keys depend on which of them reads a message"
            } else {
                continue;
            };
            if self.compared.insert((subscriber.to_owned(), other.to_owned())) {
                tracing::warn!(event = "queue_urls_differ", subscriber, other, "{problem}");
            }
        }
    }
}

/// `reports` has each live worker's report for each of its subscribers with a broker.
pub(super) fn warn_of_old_readers(
    intake: &Intake,
    registry: &Subscribers,
    reports: &[(String, IntakeStatus)],
) {
    let sharers = intake.sharers().all;

    let is_on_queue = |name: &str, report: &IntakeStatus| {
        if name == intake.name() || registry.queue_marks().any(|(other, _)| other == name) {
            return sharers.len() > 1 && sharers.contains(name);
        }
        // Only workers of 0.1.6 have run that subscriber, and they do not register their queues.
        intake.names_its_queue() && report.broker == intake.subscription.address()
    };
    let old_reader = reports.iter().find(|(name, report)| {
        report.is_reader && !report.shares_queues && is_on_queue(name, report)
    });

    if let Some((other, _)) = old_reader {
        tracing::warn!(
            event = "old_worker_reads_queue",
            subscriber = intake.name(),
            other,
            "a worker of 0.1.6 reads from this broker, and drops the messages of other subscribers \
             that name the same queue or group; stop or upgrade it"
        );
    }
}
