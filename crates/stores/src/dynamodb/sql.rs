//! What is said to the database as text: names of attributes, conditions and updates. It is no SQL; it
//! stands where the other databases have theirs.
//!
//! Names in expressions have an underscore or are no word: DynamoDB reserves many.

/// The table's keys, and the attribute by which DynamoDB deletes rows.
pub(super) const PARTITION: &str = "pk";
pub(super) const SORT: &str = "sk";
pub(super) const TTL: &str = "ttl";

/// Of items: the version, the value, and when it ends.
pub(super) const ITEM_VERSION: &str = "item_version";
pub(super) const ITEM_VALUE: &str = "item_value";
pub(super) const ENDS: &str = "ends_us";

/// Nothing is there, or what is there has ended.
pub(super) const IS_FREE: &str = "attribute_not_exists(pk) OR ends_us <= :now";
/// Nothing is there.
pub(super) const IS_NEW: &str = "attribute_not_exists(pk)";
/// Something is there.
pub(super) const IS_THERE: &str = "attribute_exists(pk)";
/// The item that was read.
pub(super) const IS_VERSION: &str =
    "item_version = :version AND (attribute_not_exists(ends_us) OR ends_us > :now)";
/// The barrier as it was judged: every change gives it another version.
pub(super) const STANDS: &str = "incarnation = :incarnation AND version_no = :version";
/// Nothing but the version changes.
pub(super) const NEXT: &str = "SET version_no = :next";
/// The barrier as a handler has read it.
pub(super) const READS_ALIKE: &str = "incarnation = :incarnation AND state_is = :state AND \
    epoch_no = :epoch AND is_sealed = :sealed";
/// The member is pending since the same epoch.
pub(super) const IS_PENDING: &str = "epoch_no = :epoch";

/// Members that a change made pending are in their places.
pub(super) const PLACED: &str = "REMOVE staged_at";
pub(super) const IS_STAGED: &str = "incarnation = :incarnation AND staged_at = :staged";
/// What was pending is given up.
pub(super) const CLOSED: &str = "SET is_closing = :no, version_no = :next";
/// A row is kept longer. The name of the attribute is one of DynamoDB's words.
pub(super) const KEEP: &str = "SET #ttl = :ttl";

/// What a barrier's end sends is claimed for the length of a lease, by one call. That one may ask twice, where the
/// first answer was lost.
pub(super) const CLAIM: &str = "SET claim_until_us = :until, claim_by = :me";
pub(super) const MAY_CLAIM: &str = "incarnation = :incarnation AND version_no = :version AND \
    attribute_not_exists(sent_us) AND (attribute_not_exists(claim_until_us) OR claim_until_us <= :now \
    OR claim_by = :me)";
/// It was sent.
pub(super) const MARK: &str = "SET sent_us = :at REMOVE claim_until_us, claim_by";
pub(super) const MAY_MARK: &str = "claim_by = :me";

/// A claim of the inbox's that is still had, and a note of what is done.
pub(super) const CLAIM_IS_MINE: &str = "claim_token = :token";
pub(super) const IS_NOTED: &str = "attribute_exists(noted_us)";
/// What was quarantined is to be handled again.
pub(super) const REQUEUE: &str = "SET requeued_us = :at";
pub(super) const MAY_REQUEUE: &str = "attribute_exists(pk) AND attribute_not_exists(requeued_us)";
pub(super) const IS_REQUEUED: &str = "attribute_exists(requeued_us)";

/// Requeuing a quarantined message of the queue.
pub(super) const RETRY_NOW: &str =
    "SET attempt_count = :zero, retry_us = :now REMOVE quarantine_why, quarantined_us";
pub(super) const IS_QUARANTINED: &str = "attribute_exists(quarantine_why)";

/// Lanes of the queue: renewed, given back, taken.
pub(super) const LANE_RENEW: &str = "SET lane_until_us = :until, lane_summary = :summary";
pub(super) const LANE_IS_MINE: &str = "lane_owner = :me AND lane_epoch = :epoch";
pub(super) const LANE_GIVE: &str = "REMOVE lane_owner, lane_until_us";
pub(super) const LANE_TAKE: &str =
    "SET lane_owner = :me, lane_until_us = :until, lane_epoch = :next";
pub(super) const LANE_MAY_TAKE: &str = "(attribute_not_exists(lane_owner) OR lane_until_us <= :now) \
    AND (attribute_not_exists(lane_epoch) OR lane_epoch = :epoch)";
/// The tally of what was published.
pub(super) const TALLY: &str = "ADD published_count :count";
