//! Checks and advances the auto-increment counters. InnoDB keeps each ahead of its own table.

use crate::sql::sequence::Sequence;

pub(in crate::mysql) const ALL: [Sequence; 2] = [
    Sequence {
        name: "sendoff_outbox",
        stored_in: &[
            ("sendoff_message_key", "seq", "sent_at"),
            ("sendoff_outbox_blocker", "seq", "seq"),
            ("sendoff_failure", "seq", "seq"),
            ("sendoff_action_request", "seq", "seq"),
        ],
    },
    Sequence {
        name: "sendoff_barrier",
        // The last row is a sentinel, with the number of the next barrier.
        stored_in: &[("sendoff_barrier_member", "barrier - 1", "barrier")],
    },
];

/// The counter is read last, so concurrent inserts cannot make it look behind.
pub(in crate::mysql) fn is_behind(sequence: &Sequence) -> String {
    format!(
        "SELECT {} INTO @highest;
         SELECT @highest >= auto_increment FROM information_schema.tables
          WHERE table_schema = DATABASE() AND table_name = '{}'",
        sequence.sampled(""),
        sequence.name
    )
}

pub(in crate::mysql) fn advance(sequence: &Sequence) -> String {
    format!(
        "SET @advance = CONCAT('ALTER TABLE {} AUTO_INCREMENT = ', 1 + {}); \
         PREPARE advance FROM @advance; EXECUTE advance",
        sequence.name,
        sequence.exact("")
    )
}
