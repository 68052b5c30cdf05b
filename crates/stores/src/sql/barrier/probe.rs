//! The limits of a SQL probe, and how its rows become acknowledgements.

use std::time::Duration;

use sendoff_core::barrier::plain::Header;
use sendoff_core::barrier::{
    Ack, AckedBatch, Answer, BarrierId, Json, MemberName, Outcome, Probe, Refusal, RefusalCode,
};
use sendoff_core::{Error, ErrorKind, Result};
use tokio::sync::mpsc;

use crate::sql::value::{Fields, Value};

/// How long a probe may run: well under the relay's publish timeout.
pub(crate) const PROBE_TIME: Duration = Duration::from_secs(5);
/// Rows acknowledged per transaction.
pub(crate) const PAGE_ROWS: usize = 1_000;
pub(crate) const PROBING: &str = "running a barrier's probe";

/// The probe of a barrier that is to be reconciled.
pub(crate) fn of(id: &BarrierId, header: Option<Header>) -> Answer<Probe> {
    header.ok_or_else(|| Refusal::not_found(id))?.probe.ok_or_else(|| {
        Refusal::new(RefusalCode::Invalid, format!("the barrier {id} was created without a probe"))
    })
}

/// Runs `query`, which sends pages of rows, while `take` acknowledges them. The channel closes if
/// the barrier refuses a page.
pub(crate) async fn run<Q, T>(
    query: impl FnOnce(mpsc::Sender<Vec<Fields>>) -> Q,
    take: impl Fn(Vec<Ack>) -> T,
) -> Result<Answer<AckedBatch>>
where
    Q: Future<Output = Result<()>>,
    T: Future<Output = Result<Answer<AckedBatch>>>,
{
    let (sender, mut pages) = mpsc::channel::<Vec<Fields>>(1);
    let taking = async move {
        // An empty batch gives the barrier's state even if the query finds nothing.
        let mut total = take(Vec::new()).await?;
        while let Ok(total) = &mut total
            && let Some(rows) = pages.recv().await
        {
            let acks =
                rows.into_iter().map(ack).filter_map(Result::transpose).collect::<Result<_>>()?;
            match take(acks).await? {
                Ok(acked) => total.join(acked),
                Err(refusal) => return Ok(Err(refusal)),
            }
        }
        Ok::<_, Error>(total)
    };
    let (queried, taken) = futures_util::future::join(query(sender), taking).await;
    let taken = taken?;
    if taken.is_ok() {
        queried?;
    }
    Ok(taken)
}

pub(crate) fn not_a_query() -> Error {
    Error::invalid(PROBING, "it must be a single read-only query")
}

pub(crate) fn timed_out(address: &str) -> Error {
    Error::new(ErrorKind::Timeout, PROBING)
        .subject(address)
        .detail(format!("timed out after {PROBE_TIME:?}"))
}

/// Reads `member` and the optional `ok, error, result`. Skips a row without a valid name.
fn ack(mut row: Fields) -> Result<Option<Ack>> {
    let Some(Ok(member)) = row.maybe_bytes().map(MemberName::new) else { return Ok(None) };

    let ok_column = row.value();
    let ok = flag(&ok_column);
    if ok.is_none() && !matches!(ok_column, Value::Null) {
        let outcome = Outcome::unreadable("the query's ok column is neither true nor false");
        return Ok(Some(Ack { member, outcome }));
    }

    let mut outcome = Outcome::reported(ok, row.lossy_text());
    if let Some(result) = row.lossy_text() {
        // Text that is not JSON is taken as a string.
        let result = Json::parse(result.as_str())
            .or_else(|_| Json::parse(serde_json::Value::from(result).to_string()))?;
        outcome = outcome.with_result(result);
    }
    Ok(Some(Ack { member, outcome }))
}

/// Reads the usual ways to store a boolean.
fn flag(value: &Value) -> Option<bool> {
    let word = match value {
        Value::Null => return None,
        Value::Integer(number) => return Some(*number != 0),
        Value::Text(text) => text.as_bytes(),
        Value::Blob(bytes) => bytes,
    };
    match String::from_utf8_lossy(word).trim().to_ascii_lowercase().as_str() {
        "1" | "true" | "t" | "yes" | "y" | "ok" => Some(true),
        "0" | "false" | "f" | "no" | "n" => Some(false),
        _ => None,
    }
}
