//! Probes, which recover lost acknowledgements with a user's query or a key prefix.

use std::pin::pin;
use std::time::Duration;

use futures_util::TryStreamExt;
use sendoff_core::barrier::{
    Ack, AckBatch, AckedBatch, Answer, BarrierId, EVIDENCE_MAX, Json, KeyProbe, MEMBERS_MAX,
    MemberName, Outcome, Probe, Refusal, RefusalCode, plain,
};
use sendoff_core::time::Timestamp;
use sendoff_core::{Error, Result};
use tokio_postgres::types::{FromSql, Type};
use tokio_postgres::{Row, Transaction};

use super::admin_executor::AdminExecutor;
use super::{Executor, Param, ack, call};
use crate::postgres::{PostgresStore, sql};

const OPERATION: &str = "running a barrier's probe";

/// The batch size for acknowledging probe rows.
const PART: i32 = 1_000;
/// The approximate limit on bytes read in one run.
const BYTES_MAX: usize = 64 << 20;

/// Runs a probe and acknowledges its results on the channel `probe`.
pub(super) async fn reconcile(
    store: &PostgresStore,
    id: &BarrierId,
    text: Option<&str>,
    timeout: Option<Duration>,
) -> Result<Answer<AckedBatch>> {
    let invalid = |detail: &str| Ok(Err(Refusal::new(RefusalCode::Invalid, detail)));
    match text.map(serde_json::from_str::<Probe>) {
        Some(Ok(Probe::Sql(query))) => {
            let found = store.admin.bounded(OPERATION, find(store, &query, timeout)).await?;
            let mut whole = take(store, id, Vec::new()).await?;
            for acks in found.chunks(usize::try_from(PART).unwrap_or(1)) {
                let Ok(whole) = &mut whole else { break };
                match take(store, id, acks.to_vec()).await? {
                    Ok(acked) => whole.join(acked),
                    Err(refusal) => return Ok(Err(refusal)),
                }
            }
            Ok(whole)
        }
        Some(Ok(Probe::Keys(prefix))) => {
            let source = store.keys.as_ref();
            KeyProbe::run(source, id, &prefix, timeout.is_some(), |acks| take(store, id, acks))
                .await
        }
        Some(Err(_)) => invalid("the barrier's probe cannot be decoded"),
        None => invalid("the barrier has no probe"),
    }
}

async fn take(store: &PostgresStore, id: &BarrierId, acks: Vec<Ack>) -> Result<Answer<AckedBatch>> {
    let batch = AckBatch::new(id.clone(), acks).by("probe");
    let mut executor = AdminExecutor { store, operation: OPERATION };
    let answer = ack::ack(&mut executor, &batch).await?;
    let Ok(acked) = &answer else { return Ok(answer) };
    // In chunks, because only the database knows which of these are unresolved members.
    for (acks, answers) in batch.acks.chunks(EVIDENCE_MAX).zip(acked.answers.chunks(EVIDENCE_MAX)) {
        let part = AckBatch::new(id.clone(), acks.to_vec()).by(&batch.channel);
        let unusable = plain::evidence(&part, answers, Timestamp::UNIX_EPOCH);
        if unusable.is_empty() {
            continue;
        }
        let params = [
            Param::Names(unusable.iter().map(|one| one.member.as_bytes()).collect()),
            Param::Texts(Some(unusable.iter().map(|one| one.channel.as_str()).collect())),
        ];
        if let Err(error) = executor.ask::<u64>(call(sql::BARRIER_UNUSABLE, id, params)).await {
            tracing::warn!(%error, barrier = %id, "failed to record rejected acknowledgements");
        }
    }
    Ok(answer)
}

/// Runs the query in a read-only transaction that is rolled back. The extended protocol allows only
/// one statement, so the query cannot end the transaction and continue outside it.
async fn find(store: &PostgresStore, query: &str, timeout: Option<Duration>) -> Result<Vec<Ack>> {
    let mut checkout = store.admin.checkout(OPERATION).await?;
    let result = match checkout.transaction().await {
        Ok(transaction) => read(&transaction, query, timeout).await,
        Err(error) => Err(ProbeError::Driver(error)),
    };
    // The connection is not reused: the query may have changed its settings.
    result.map_err(|failure| match failure {
        ProbeError::Driver(error) => checkout
            .failed(error)
            .advice("the query must be read-only and permitted for the role that runs it"),
        ProbeError::Shape(detail) => Error::invalid(OPERATION, detail),
    })
}

enum ProbeError {
    Driver(tokio_postgres::Error),
    Shape(String),
}

impl From<tokio_postgres::Error> for ProbeError {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Driver(error)
    }
}

async fn read(
    transaction: &Transaction<'_>,
    query: &str,
    timeout: Option<Duration>,
) -> std::result::Result<Vec<Ack>, ProbeError> {
    transaction.batch_execute(&sql::probe_session(timeout)).await?;
    // The statement is unnamed, so it works through a pooler. Rows are streamed, and the unread
    // ones are abandoned when the connection closes.
    let rows = transaction.query_typed_raw(query, std::iter::empty::<(i32, Type)>()).await?;
    let mut rows = pin!(rows);
    let mut acks = Vec::new();
    let mut bytes = 0;
    while let Some(row) = rows.try_next().await? {
        let ack = read_row(&row)?;
        bytes += row.raw_size_bytes() + ack.member.as_bytes().len();
        acks.push(ack);
        if acks.len() >= MEMBERS_MAX || bytes >= BYTES_MAX {
            break;
        }
    }
    Ok(acks)
}

/// Reads `(member, ok, error, result)`. Only the first column is required.
fn read_row(row: &Row) -> std::result::Result<Ack, ProbeError> {
    let member = match row.columns().first().map(|column| column.type_().clone()) {
        Some(Type::BYTEA) => row.try_get::<_, Option<Vec<u8>>>(0)?,
        Some(ty) if <String as FromSql<'_>>::accepts(&ty) => {
            row.try_get::<_, Option<String>>(0)?.map(String::into_bytes)
        }
        other => {
            let found = other.map_or_else(|| "missing".to_owned(), |ty| ty.to_string());
            return Err(ProbeError::Shape(format!(
                "the query's first column (the member name) must be text or bytea, found {found}"
            )));
        }
    };
    let member = MemberName::new(member.unwrap_or_default())
        .map_err(|error| ProbeError::Shape(error.to_string()))?;
    let is_ok = if row.len() > 1 { row.try_get::<_, Option<bool>>(1)? } else { None };
    let error = if row.len() > 2 { row.try_get::<_, Option<String>>(2)? } else { None };
    let mut outcome = Outcome::reported(is_ok, error);
    if row.len() > 3
        && let Some(Text(text)) = row.try_get::<_, Option<Text>>(3)?
    {
        outcome = match Json::parse(text) {
            Ok(result) => outcome.with_result(result),
            Err(_) => Outcome::unreadable("the query's result column is not JSON"),
        };
    }
    Ok(Ack { member, outcome })
}

/// A value of json, jsonb or text, as JSON text.
struct Text(String);

impl<'a> FromSql<'a> for Text {
    fn from_sql(
        ty: &Type,
        raw: &'a [u8],
    ) -> std::result::Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        let text = match (ty == &Type::JSONB, raw.split_first()) {
            (true, Some((1, text))) => text,
            (true, _) => return Err("unsupported jsonb format version".into()),
            (false, _) => raw,
        };
        Ok(Self(std::str::from_utf8(text)?.to_owned()))
    }

    fn accepts(ty: &Type) -> bool {
        [Type::JSON, Type::JSONB, Type::TEXT, Type::VARCHAR].contains(ty)
    }
}
