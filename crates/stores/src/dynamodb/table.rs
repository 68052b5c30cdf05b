//! Wraps the DynamoDB API calls that the store uses.

use std::collections::HashMap;
use std::time::Duration;

use aws_sdk_dynamodb::Client;
use aws_sdk_dynamodb::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_dynamodb::operation::transact_write_items::TransactWriteItemsError;
use aws_sdk_dynamodb::types::{
    AttributeValue, ConditionCheck, Delete, Put, PutRequest, ReturnValue, Select,
    TransactWriteItem, Update, WriteRequest,
};
use sendoff_amazon::{Amazon, AmazonOptions};
use sendoff_core::text::counted;
use sendoff_core::{Error, ErrorKind, Result};
use tokio::sync::OnceCell;

use super::error::{CONDITION_FAILED, code, failed};
use super::options::DynamoDbOptions;
use super::rows::{Attributes, Key, Row, bytes, text};
use super::sql::{PARTITION, SORT, TTL};

/// The most actions in a transaction.
pub(super) const TRANSACT_ITEMS_MAX: usize = 100;
/// The most rows in a batch write.
const BATCH_MAX: usize = 25;
/// Attempts to write a batch's unprocessed items.
const BATCH_TRIES: u32 = 8;
/// Attempts of a write that conflicts with a transaction.
const TRANSACT_TRIES: u32 = 8;
/// Repeats of a transaction that is still in progress. The pauses add up to 6.35 s, because
/// DynamoDB recovers a stuck transaction on a request that comes more than 5 s after the first.
const IN_PROGRESS_TRIES: u32 = 7;
const IN_PROGRESS: &str = "TransactionInProgressException";
const CONFLICT: &str = "TransactionConflictException";

/// A condition or update expression with its values.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Expression {
    pub(super) text: &'static str,
    pub(super) values: Vec<(&'static str, AttributeValue)>,
}

impl Expression {
    pub(super) fn plain(source: &'static str) -> Self {
        Self { text: source, values: Vec::new() }
    }

    pub(super) fn with(source: &'static str, values: Vec<(&'static str, AttributeValue)>) -> Self {
        Self { text: source, values }
    }
}

/// What a transaction action does to its row.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Action {
    /// Only checks the condition.
    Check,
    /// Writes it.
    Put(Row),
    /// Deletes it.
    Delete,
    /// Updates it.
    Update(Expression),
}

/// One action of a transaction.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct TransactItem {
    pub(super) key: Key,
    pub(super) action: Action,
    pub(super) condition: Option<Expression>,
}

/// The outcome of a transaction, other than an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Ended {
    /// It committed.
    Done,
    /// It was cancelled. This is the index of the first action whose condition failed.
    ConditionFailed(usize),
    /// It was cancelled by a conflicting transaction or by throttling.
    Contended,
}

/// A range of sort keys within a partition.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Range<'a> {
    /// The prefix of the sort keys.
    pub(super) prefix: &'a [u8],
    /// The exclusive lower bound.
    pub(super) after: Option<&'a [u8]>,
    /// The exclusive upper bound: the first key after all those with the prefix.
    pub(super) end: Option<&'a [u8]>,
}

/// The table and its client, which is created on first use.
#[derive(Debug)]
pub(super) struct Table {
    client: OnceCell<Client>,
    options: AmazonOptions,
    pub(super) name: String,
    pub(super) address: String,
}

impl Table {
    pub(super) fn new(options: &DynamoDbOptions) -> Self {
        Self {
            client: OnceCell::new(),
            options: AmazonOptions {
                region: Some(options.region.clone()),
                endpoint: options.endpoint.clone(),
                credentials: options.credentials.clone(),
                ..AmazonOptions::default()
            },
            name: options.table.clone(),
            address: options.address(),
        }
    }

    pub(super) async fn client(&self) -> Result<&Client> {
        let connect = || async {
            let amazon = Amazon::connect(self.options.clone()).await?;
            Ok(Client::new(amazon.config()))
        };
        self.client.get_or_try_init(connect).await
    }

    pub(super) async fn get(&self, operation: &'static str, key: &Key) -> Result<Option<Row>> {
        let call = self.client().await?.get_item().table_name(&self.name).consistent_read(true);
        let got = call.set_key(Some(key.attributes())).send().await;
        Ok(got.map_err(|error| failed(operation, &self.address, error))?.item.map(Row))
    }

    /// Writes a row unconditionally.
    pub(super) async fn put(&self, operation: &'static str, row: Row) -> Result<()> {
        let call = self.client().await?.put_item().table_name(&self.name).set_item(Some(row.0));
        let written = retry_conflicts(|| call.clone().send()).await;
        written.map(drop).map_err(|error| failed(operation, &self.address, error))
    }

    /// Deletes a row, and returns it if it existed.
    pub(super) async fn delete(&self, operation: &'static str, key: &Key) -> Result<Option<Row>> {
        self.delete_if(operation, key, None).await
    }

    /// The same, but returns `None` if the condition fails.
    pub(super) async fn delete_if(
        &self,
        operation: &'static str,
        key: &Key,
        condition: Option<&Expression>,
    ) -> Result<Option<Row>> {
        let call = self.client().await?.delete_item().table_name(&self.name);
        let call = call.set_key(Some(key.attributes())).return_values(ReturnValue::AllOld);
        let call = call
            .set_condition_expression(condition.map(|expression| expression.text.to_owned()))
            .set_expression_attribute_values(values(None, condition));
        match retry_conflicts(|| call.clone().send()).await {
            Ok(gone) => Ok(gone.attributes.filter(|row| !row.is_empty()).map(Row)),
            Err(error) if code(&error) == Some(CONDITION_FAILED) => Ok(None),
            Err(error) => Err(failed(operation, &self.address, error)),
        }
    }

    /// Updates a row. Returns `false` if the condition failed.
    pub(super) async fn update(
        &self,
        operation: &'static str,
        key: &Key,
        update: &Expression,
        condition: Option<&Expression>,
    ) -> Result<bool> {
        let call = self.client().await?.update_item().table_name(&self.name);
        let call = call.set_key(Some(key.attributes())).update_expression(update.text);
        let call = call
            .set_condition_expression(condition.map(|expression| expression.text.to_owned()))
            .set_expression_attribute_values(values(Some(update), condition));
        let names = update.text.contains("#ttl").then(|| ("#ttl".to_owned(), TTL.to_owned()));
        let call = call.set_expression_attribute_names(names.map(|name| HashMap::from([name])));
        match retry_conflicts(|| call.clone().send()).await {
            Ok(_) => Ok(true),
            Err(error) if code(&error) == Some(CONDITION_FAILED) => Ok(false),
            Err(error) => Err(failed(operation, &self.address, error)),
        }
    }

    /// Reads up to `limit` rows of a partition.
    pub(super) async fn query(
        &self,
        operation: &'static str,
        partition: &str,
        range: Range<'_>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        let Range { prefix, after, end } = range;
        // DynamoDB rejects an empty key value.
        let after = after.filter(|after| !after.is_empty());
        let mut given = HashMap::from([(":pk".to_owned(), text(partition))]);
        let mut give = |name: &str, value: &[u8]| drop(given.insert(name.to_owned(), bytes(value)));
        let condition = match (after, end) {
            (Some(after), Some(end)) if after >= end => return Ok(Vec::new()),
            (Some(after), Some(end)) if after >= prefix => {
                give(":after", after);
                give(":end", end);
                "pk = :pk AND sk BETWEEN :after AND :end"
            }
            (Some(after), None) if after >= prefix => {
                give(":after", after);
                "pk = :pk AND sk > :after"
            }
            _ if prefix.is_empty() => "pk = :pk",
            _ => {
                give(":prefix", prefix);
                "pk = :pk AND begins_with(sk, :prefix)"
            }
        };
        let (mut rows, mut start) = (Vec::new(), None::<Attributes>);
        loop {
            // BETWEEN includes both bounds, which are filtered out below.
            let page = i32::try_from((limit - rows.len()).saturating_add(2)).unwrap_or(i32::MAX);
            let call = self.client().await?.query().table_name(&self.name).consistent_read(true);
            let call = call
                .key_condition_expression(condition)
                .set_expression_attribute_values(Some(given.clone()))
                .set_exclusive_start_key(start.take())
                .limit(page);
            let found =
                call.send().await.map_err(|error| failed(operation, &self.address, error))?;
            for row in found.items.unwrap_or_default().into_iter().map(Row) {
                let sort = row.bytes(SORT)?;
                if after != Some(sort) && end != Some(sort) && rows.len() < limit {
                    rows.push(row);
                }
            }
            start = found.last_evaluated_key.filter(|key| !key.is_empty());
            if start.is_none() || rows.len() >= limit {
                return Ok(rows);
            }
        }
    }

    /// Reads rows above a sort key in one request, so at most 1 MB, and whether more may follow.
    pub(super) async fn page(
        &self,
        operation: &'static str,
        partition: &str,
        after: &[u8],
        limit: usize,
    ) -> Result<(Vec<Row>, bool)> {
        let call = self.client().await?.query().table_name(&self.name).consistent_read(true);
        let call = call
            .key_condition_expression("pk = :pk AND sk > :after")
            .expression_attribute_values(":pk", text(partition))
            .expression_attribute_values(":after", bytes(after))
            .limit(i32::try_from(limit).unwrap_or(i32::MAX));
        let found =
            Box::pin(call.send()).await.map_err(|error| failed(operation, &self.address, error))?;
        let has_more = found.last_evaluated_key.is_some_and(|key| !key.is_empty());
        Ok((found.items.unwrap_or_default().into_iter().map(Row).collect(), has_more))
    }

    /// Counts the rows of a partition.
    pub(super) async fn count(&self, operation: &'static str, partition: &str) -> Result<u64> {
        let (mut count, mut start) = (0, None::<Attributes>);
        loop {
            let call = self.client().await?.query().table_name(&self.name).consistent_read(true);
            let call = call
                .select(Select::Count)
                .key_condition_expression("pk = :pk")
                .expression_attribute_values(":pk", text(partition))
                .set_exclusive_start_key(start.take());
            let found =
                call.send().await.map_err(|error| failed(operation, &self.address, error))?;
            count += u64::try_from(found.count).unwrap_or(0);
            start = found.last_evaluated_key.filter(|key| !key.is_empty());
            if start.is_none() {
                return Ok(count);
            }
        }
    }

    /// Writes rows unconditionally and not atomically. Only for rows that are not read yet.
    pub(super) async fn put_all(&self, operation: &'static str, rows: Vec<Row>) -> Result<()> {
        let mut rest = rows.into_iter().peekable();
        while rest.peek().is_some() {
            let mut batch = Vec::with_capacity(BATCH_MAX);
            for row in rest.by_ref().take(BATCH_MAX) {
                let put = PutRequest::builder().set_item(Some(row.0)).build();
                let put = put.map_err(|error| build_error(operation, error))?;
                batch.push(WriteRequest::builder().put_request(put).build());
            }
            self.batch(operation, batch).await?;
        }
        Ok(())
    }

    async fn batch(&self, operation: &'static str, mut batch: Vec<WriteRequest>) -> Result<()> {
        for tries in 0..BATCH_TRIES {
            let call = self.client().await?.batch_write_item().request_items(&self.name, batch);
            let done =
                call.send().await.map_err(|error| failed(operation, &self.address, error))?;
            batch = done
                .unprocessed_items
                .and_then(|mut left| left.remove(&self.name))
                .unwrap_or_default();
            if batch.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(20 << tries)).await;
        }
        Err(Error::new(ErrorKind::Unreachable, operation).subject(&self.address).detail(format!(
            "DynamoDB left {} of a batch unprocessed",
            counted(batch.len() as u64, "item")
        )))
    }

    /// Runs the actions atomically. After an error, the transaction may still commit.
    pub(super) async fn transact(
        &self,
        operation: &'static str,
        parts: &[TransactItem],
    ) -> Result<Ended> {
        let items: Result<Vec<TransactWriteItem>> = parts
            .iter()
            .map(|part| self.part(part).map_err(|error| build_error(operation, error)))
            .collect();
        let call = self.client().await?.transact_write_items().set_transact_items(Some(items?));
        // The SDK would generate a new token, and so a new transaction, for each `send`.
        let call = call.client_request_token(uuid::Uuid::now_v7().to_string());
        let mut repeats = 0;
        let error = loop {
            match Box::pin(call.clone().send()).await {
                Ok(_) => return Ok(Ended::Done),
                Err(error) if code(&error) == Some(IN_PROGRESS) && repeats < IN_PROGRESS_TRIES => {}
                Err(error) => break error,
            }
            tokio::time::sleep(Duration::from_millis(50 << repeats)).await;
            repeats += 1;
        };
        // A rejected repeat does not prove that the original request failed.
        if repeats > 0 {
            return Err(Error::new(ErrorKind::Timeout, operation)
                .subject(&self.address)
                .detail("the transaction was still in progress, and its outcome is unknown")
                .caused_by(error));
        }
        if let Some(TransactWriteItemsError::TransactionCanceledException(cancelled)) =
            error.as_service_error()
        {
            let codes = || cancelled.cancellation_reasons().iter().map(|reason| reason.code());
            let unmet = codes().position(|code| code == Some("ConditionalCheckFailed"));
            let is_busy = |code: Option<&str>| {
                matches!(
                    code,
                    Some(
                        "TransactionConflict" | "ThrottlingError" | "ProvisionedThroughputExceeded"
                    )
                )
            };
            if let Some(index) = unmet {
                return Ok(Ended::ConditionFailed(index));
            }
            if codes().any(is_busy) {
                return Ok(Ended::Contended);
            }
        }
        match code(&error) {
            Some(CONFLICT) => Ok(Ended::Contended),
            _ => Err(failed(operation, &self.address, error)),
        }
    }

    /// Runs the actions atomically, retrying conflicts. Returns `false` if a condition failed.
    pub(super) async fn transact_if(
        &self,
        operation: &'static str,
        parts: &[TransactItem],
    ) -> Result<bool> {
        for tries in 0..TRANSACT_TRIES {
            match self.transact(operation, parts).await? {
                Ended::Done => return Ok(true),
                Ended::ConditionFailed(_) => return Ok(false),
                Ended::Contended => tokio::time::sleep(pause(tries)).await,
            }
        }
        Err(Error::new(ErrorKind::Conflict, operation)
            .subject(&self.address)
            .detail("conflicted with other transactions"))
    }

    fn part(
        &self,
        part: &TransactItem,
    ) -> Result<TransactWriteItem, aws_sdk_dynamodb::error::BuildError> {
        let TransactItem { key, action, condition } = part;
        let key = Some(key.attributes());
        let source = condition.as_ref().map(|expression| expression.text.to_owned());
        let item = TransactWriteItem::builder();
        Ok(match action {
            Action::Check => item.condition_check(
                ConditionCheck::builder()
                    .table_name(&self.name)
                    .set_key(key)
                    .set_condition_expression(source)
                    .set_expression_attribute_values(values(None, condition.as_ref()))
                    .build()?,
            ),
            Action::Put(row) => item.put(
                Put::builder()
                    .table_name(&self.name)
                    .set_item(Some(row.0.clone()))
                    .set_condition_expression(source)
                    .set_expression_attribute_values(values(None, condition.as_ref()))
                    .build()?,
            ),
            Action::Delete => item.delete(
                Delete::builder()
                    .table_name(&self.name)
                    .set_key(key)
                    .set_condition_expression(source)
                    .set_expression_attribute_values(values(None, condition.as_ref()))
                    .build()?,
            ),
            Action::Update(update) => item.update(
                Update::builder()
                    .table_name(&self.name)
                    .set_key(key)
                    .update_expression(update.text)
                    .set_condition_expression(source)
                    .set_expression_attribute_values(values(Some(update), condition.as_ref()))
                    .build()?,
            ),
        }
        .build())
    }
}

/// A plain write fails while a transaction involves its item, and the SDK does not retry that.
#[allow(clippy::result_large_err, reason = "the SDK's own result is passed on")]
async fn retry_conflicts<T, E, F>(send: impl Fn() -> F) -> Result<T, SdkError<E>>
where
    E: ProvideErrorMetadata,
    F: Future<Output = Result<T, SdkError<E>>>,
{
    for tries in 1..TRANSACT_TRIES {
        match Box::pin(send()).await {
            Err(error) if code(&error) == Some(CONFLICT) => {}
            result => return result,
        }
        tokio::time::sleep(pause(tries)).await;
    }
    Box::pin(send()).await
}

/// Merges the values of an update and its condition. A shared placeholder must have one value.
fn values(one: Option<&Expression>, other: Option<&Expression>) -> Option<Attributes> {
    let expression = [one, other].into_iter().flatten();
    let all: Attributes = expression
        .flat_map(|expression| expression.values.iter())
        .map(|(name, value)| ((*name).to_owned(), value.clone()))
        .collect();
    (!all.is_empty()).then_some(all)
}

fn build_error(operation: &'static str, error: aws_sdk_dynamodb::error::BuildError) -> Error {
    Error::new(ErrorKind::Unexpected, operation).caused_by(error)
}

/// Returns a row's partition key, if it has one.
pub(super) fn partition_of(row: &Row) -> Option<&str> {
    row.maybe_text(PARTITION)
}

/// Returns the backoff before retrying a conflicting transaction.
pub(super) fn pause(tries: u32) -> Duration {
    Duration::from_millis((5 << tries.min(6)) + fastrand::u64(0..10))
}
