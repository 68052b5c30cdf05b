//! What PostgreSQL adds to the shared statements on deliveries.

use crate::postgres::schema_name::SchemaName;
use crate::sql::delivery::Purpose;

pub(super) const LOCK: i64 = 7_236_834_120_711_234_160;

/// Writes a shared statement for the schema `sendoff`.
pub(in crate::postgres) fn template(shared: &str) -> String {
    shared.replace("sendoff_", "sendoff.").replace('`', "")
}

/// The commands that follow a write's `BEGIN`. All writers wait for the holder of the lock, so the holder must
/// not wait long for a row.
pub(in crate::postgres) fn begin_write(schema: &SchemaName, purpose: Purpose) -> String {
    let lock = format!("SELECT pg_advisory_xact_lock({})", schema.lock(LOCK));
    let commit =
        if purpose == Purpose::Durable { "" } else { "; SET LOCAL synchronous_commit = off" };
    match purpose {
        Purpose::Chore => format!("SET LOCAL lock_timeout = 1000{commit}"),
        _ => format!("{lock}; SET LOCAL lock_timeout = 200{commit}"),
    }
}

/// Fails if the claim is lost, or if the transaction was aborted or has ended, which COMMIT would not report.
pub(in crate::postgres) fn after_handler(
    schema: &SchemaName,
    claim: Option<(i64, i64)>,
    member_result: Option<[&str; 4]>,
    result: Option<&str>,
) -> String {
    let literal =
        |text: &str| format!("convert_from(decode('{}', 'hex'), 'UTF8')", hex::encode(text));

    let mut sql = "CLOSE inbox_handler".to_owned();
    if let Some((seq, token)) = claim {
        sql += &format!("; SELECT sendoff.delivery_check_claim({seq}, {token})");
    }
    if let Some(((seq, token), result)) = claim.zip(result) {
        sql +=
            &format!("; SELECT sendoff.delivery_keep_result({seq}, {token}, {})", literal(result));
    }
    if let Some(columns) = member_result {
        let values = columns.map(literal);
        sql += &format!(
            "; INSERT INTO sendoff.barrier_result VALUES ({}) ON CONFLICT DO NOTHING",
            values.join(", ")
        );
    }
    schema.sql_of(sql)
}
