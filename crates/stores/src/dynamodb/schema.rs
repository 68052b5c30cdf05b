//! Creates and checks the table.

use std::time::Duration;

use async_trait::async_trait;
use aws_sdk_dynamodb::types::{
    AttributeDefinition, BillingMode, KeySchemaElement, KeyType, ScalarAttributeType,
    TableDescription, TableStatus, TimeToLiveSpecification, TimeToLiveStatus,
};
use sendoff_core::store::doctor::{Limits, judge_schema};
use sendoff_core::store::{Doctor, Finding, Schema, SchemaState};
use sendoff_core::{Error, ErrorKind, Result};
use sha2::{Digest, Sha256};

use super::error::{NO_TABLE, code, failed};
use super::sql::{PARTITION, SORT, TTL};
use super::store::DynamoDbStore;

/// The version of the row format.
const VERSION: u32 = 1;
/// How many times, and how often, a new table is polled until it is active.
const POLLS_MAX: u32 = 240;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const CREATING: &str = "creating the table";
const READING: &str = "describing the table";
const ONE_REGION: &str =
    "run all hosts and commands in one region: transactions and leases do not span regions";

impl DynamoDbStore {
    /// Creates the table if missing, and enables its TTL. Idempotent and safe to run concurrently.
    pub(super) async fn ensure_table(&self) -> Result<Schema> {
        let schema = self.table_schema().await?;
        if schema.state == SchemaState::Current {
            return Ok(schema);
        }
        if schema.version == 0 {
            self.create_table().await?;
            self.await_table().await?;
        }
        if !self.has_ttl().await? {
            self.enable_ttl().await?;
        }
        self.table_schema().await
    }

    async fn create_table(&self) -> Result<()> {
        let build_error = |error| Error::new(ErrorKind::Unexpected, CREATING).caused_by(error);
        let mut call = self.table.client().await?.create_table().table_name(&self.table.name);
        let keys = [
            (PARTITION, KeyType::Hash, ScalarAttributeType::S),
            (SORT, KeyType::Range, ScalarAttributeType::B),
        ];
        for (name, kind, holds) in keys {
            let key = KeySchemaElement::builder().attribute_name(name).key_type(kind);
            let held = AttributeDefinition::builder().attribute_name(name).attribute_type(holds);
            call = call
                .key_schema(key.build().map_err(build_error)?)
                .attribute_definitions(held.build().map_err(build_error)?);
        }
        match call.billing_mode(BillingMode::PayPerRequest).send().await {
            Ok(_) => Ok(()),
            // Another host is creating it.
            Err(error) if code(&error) == Some("ResourceInUseException") => Ok(()),
            Err(error) => Err(failed(CREATING, &self.table.address, error)),
        }
    }

    async fn await_table(&self) -> Result<()> {
        for _ in 0..POLLS_MAX {
            let found = self
                .table
                .client()
                .await?
                .describe_table()
                .table_name(&self.table.name)
                .send()
                .await;
            let is_there = found.is_ok_and(|found| {
                found.table.is_some_and(|table| table.table_status == Some(TableStatus::Active))
            });
            if is_there {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(Error::new(ErrorKind::Timeout, CREATING)
            .subject(&self.table.address)
            .detail("it is not active after two minutes"))
    }

    async fn has_ttl(&self) -> Result<bool> {
        let call = self.table.client().await?.describe_time_to_live().table_name(&self.table.name);
        let found = call.send().await;
        let found = found.map_err(|error| failed(READING, &self.table.address, error))?;
        let Some(description) = found.time_to_live_description else { return Ok(false) };
        let is_on = matches!(
            description.time_to_live_status,
            Some(TimeToLiveStatus::Enabled | TimeToLiveStatus::Enabling)
        );
        Ok(is_on && description.attribute_name.as_deref() == Some(TTL))
    }

    async fn enable_ttl(&self) -> Result<()> {
        let time = TimeToLiveSpecification::builder().enabled(true).attribute_name(TTL).build();
        let time =
            time.map_err(|error| Error::new(ErrorKind::Unexpected, CREATING).caused_by(error))?;
        let call = self.table.client().await?.update_time_to_live().table_name(&self.table.name);
        match call.time_to_live_specification(time).send().await {
            Ok(_) => Ok(()),
            Err(error) => match self.has_ttl().await {
                // Another host has enabled it.
                Ok(true) => Ok(()),
                _ => Err(failed(CREATING, &self.table.address, error)),
            },
        }
    }

    async fn describe(&self) -> Result<Option<TableDescription>> {
        let call = self.table.client().await?.describe_table().table_name(&self.table.name);
        match call.send().await {
            Ok(found) => Ok(found.table),
            Err(error) if code(&error) == Some(NO_TABLE) => Ok(None),
            Err(error) => Err(failed(READING, &self.table.address, error)),
        }
    }

    /// A hash of the table's ARN, in the form of a SQL outbox's id.
    pub(super) async fn table_id(&self) -> Result<String> {
        let arn = self.describe().await?.and_then(|table| table.table_arn).ok_or_else(|| {
            Error::new(ErrorKind::SchemaMissing, READING).subject(&self.table.address)
        })?;

        Ok(Sha256::digest(arn)[..8].iter().map(|byte| format!("{byte:02x}")).collect())
    }

    /// Compares the table with the schema that this program needs.
    pub(super) async fn table_schema(&self) -> Result<Schema> {
        let table = self.describe().await?;
        if let Some(regions) = table.as_ref().and_then(replica_regions) {
            tracing::warn!(
                store = self.table.address,
                regions,
                "this is a global table; {ONE_REGION}"
            );
        }
        self.schema_of(table.as_ref()).await
    }

    async fn findings(&self) -> Result<Vec<Finding>> {
        let table = self.describe().await?;
        let schema = self.schema_of(table.as_ref()).await?;
        if schema.state != SchemaState::Current {
            return Ok(vec![Finding { check: "reachable", ..judge_schema(&schema) }]);
        }
        let mut findings = vec![Finding::ok("table", "reachable and migrated")];
        findings.extend(table.as_ref().and_then(replica_regions).map(|regions| {
            Finding::warning("global-table", format!("replicated to {regions}"), ONE_REGION)
        }));
        Ok(findings)
    }

    async fn schema_of(&self, table: Option<&TableDescription>) -> Result<Schema> {
        let schema = |version, state, missing: Vec<String>| {
            Ok(Schema { version, needed: VERSION, state, missing, changed: Vec::new() })
        };
        let Some(table) = table else {
            return schema(0, SchemaState::Missing, vec![format!("the table {}", self.table.name)]);
        };
        let keys: Vec<(String, String)> = table
            .attribute_definitions()
            .iter()
            .map(|one| (one.attribute_name.clone(), one.attribute_type.as_str().to_owned()))
            .collect();
        let has = |name: &str, holds: &str| keys.contains(&(name.to_owned(), holds.to_owned()));
        if !has(PARTITION, "S") || !has(SORT, "B") {
            return Err(Error::new(ErrorKind::SchemaChanged, READING)
                .subject(&self.table.address)
                .detail(format!(
                    "its keys are not {PARTITION} (string) and {SORT} (binary): it is another program's"
                ))
                .advice("use another table; this one was not changed"));
        }
        if !self.has_ttl().await? {
            let missing = vec![format!("time to live on the attribute {TTL}")];
            return schema(VERSION, SchemaState::Missing, missing);
        }
        schema(VERSION, SchemaState::Current, Vec::new())
    }
}

/// The regions of a global table.
fn replica_regions(table: &TableDescription) -> Option<String> {
    let regions: Vec<_> = table.replicas().iter().filter_map(|one| one.region_name()).collect();
    (!regions.is_empty()).then(|| regions.join(", "))
}

#[async_trait]
impl Doctor for DynamoDbStore {
    async fn examine(&self, _limits: &Limits) -> Vec<Finding> {
        self.findings().await.unwrap_or_else(|error| {
            let next = error.what_next().unwrap_or("check the URL and network access to AWS");
            vec![Finding::failure("reachable", error.to_string(), next)]
        })
    }
}
