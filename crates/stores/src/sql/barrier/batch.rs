//! The statements on the columns that only batches and workers use.

use sendoff_core::Result;
use sendoff_core::barrier::MemberName;
use sendoff_core::barrier::plain::Header;
use sendoff_core::message::TopicPattern;
use sendoff_core::store::delivery::Cancellation;

use crate::sql::value::{Fields, Value};

/// Takes [`answered_by`].
pub(crate) const SET_ANSWERED_BY: &str = "UPDATE sendoff_barrier SET answered_by = ? WHERE no = ?";
pub(crate) const SET_CANCELLATION: &str =
    "UPDATE sendoff_barrier SET cancellation = ? WHERE no = ?";
pub(crate) const CANCELLATION: &str = "SELECT cancellation FROM sendoff_barrier WHERE no = ?";

/// Returns a row if the barrier is a batch, given [`is_batch_values`]. `$id` is a member's name as a message's
/// id, and `$keys` is the table of message keys. PostgreSQL's `barrier_is_batch` has the same rule.
/// That function also counts a barrier without members, which core checks for the other stores.
macro_rules! select_is_batch {
    ($id:literal, $keys:literal, $is_current:literal) => {
        concat!(
            "SELECT 1 FROM (SELECT ", $id, " AS id, channel, final_outcome FROM sendoff_barrier_member
                             WHERE barrier = ? ORDER BY name LIMIT 1000) m
              WHERE m.channel = 'worker' OR m.final_outcome IS NOT NULL OR coalesce(
                  (SELECT 1 FROM sendoff_outbox_delivery d WHERE d.id = m.id AND d.headers LIKE '%sendoff-batch%' LIMIT 1),
                  (SELECT 1 FROM ", $keys, " k WHERE k.id = m.id AND (SELECT instr(o.headers, 'sendoff-batch')
                      FROM sendoff_outbox o WHERE o.seq = k.seq) > 0 LIMIT 1),
                  (SELECT 1 FROM sendoff_barrier b WHERE b.tenant = '' AND b.id = m.id AND b.parent_id = ? ", $is_current, " LIMIT 1)) = 1
              LIMIT 1"
        )
    };
}
pub(crate) use select_is_batch;

pub(crate) fn is_batch_values(header: &Header) -> Vec<Value> {
    vec![Value::Integer(header.no), Value::text(header.id.id())]
}

pub(crate) fn answered_by(no: i64, topics: &[TopicPattern]) -> Vec<Value> {
    let json = serde_json::Value::from_iter(topics.iter().map(TopicPattern::as_str));
    vec![Value::Text(json.to_string()), Value::Integer(no)]
}

pub(crate) fn to_cancellation(mut rows: Vec<Fields>) -> Option<Cancellation> {
    rows.pop()?.lossy_text().as_deref().map(Cancellation::parse)
}

pub(crate) fn to_final(mut rows: Vec<Fields>) -> Result<Vec<(MemberName, String)>> {
    rows.iter_mut().map(|row| Ok((row.name()?, row.text()?))).collect()
}
