//! Warns of set-ups in which subscribers that read one queue can still lose each other's messages.

use std::collections::BTreeSet;

use crate::store::delivery::Subscribers;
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
