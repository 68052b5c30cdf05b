//! Runs the shared statements on deliveries, pipelined.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use futures_util::future::{join, join_all, join3};
use sendoff_core::Result;
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};

use super::announce::Announcer;
use super::listen::Listener;
use super::pool::{Checkout, Pool};
use super::session::{Connector, Use};
use super::sql;
use super::statement::Prepared;
use crate::connections::Priority;
use crate::sql::delivery::{Database, Deliveries, Param, Purpose, READING, Statement, WRITING};
use crate::sql::dialect::Dialect;
use crate::sql::value::{Fields, Value};

#[derive(Debug)]
struct Pools {
    work: Pool,
    inspect: Pool,
    announcer: Announcer,
    listener: Arc<Listener>,
}

pub(super) fn open(connector: &Arc<Connector>, listener: &Arc<Listener>) -> Arc<Deliveries> {
    let work = Pool::new(connector, Use::Relay, Priority::Work);
    let inspect = Pool::new(connector, Use::Admin, Priority::Admin);
    Deliveries::new(
        Dialect::Postgres,
        Pools {
            work,
            inspect,
            announcer: Announcer::new(connector),
            listener: Arc::clone(listener),
        },
        Arc::clone(&connector.has_subscribers),
    )
}

/// Connections cache statements by their templates, of which there is a fixed set.
fn template(text: &str) -> &'static str {
    static TEMPLATES: Mutex<BTreeMap<String, &str>> = Mutex::new(BTreeMap::new());
    let mut known = TEMPLATES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(template) = known.get(text) {
        return template;
    }
    known.entry(text.to_owned()).or_insert_with(|| sql::delivery::template(text).leak())
}

type Bound<'a> = (Prepared, Vec<&'a (dyn ToSql + Sync)>);

async fn prepare<'a>(
    checkout: &mut Checkout<'_>,
    statements: &'a [Statement],
) -> Result<Vec<Bound<'a>>> {
    let mut all = Vec::new();
    for Statement { text, params, .. } in statements {
        all.push((checkout.statement(template(text)).await?, params.iter().map(bind).collect()));
    }
    Ok(all)
}

fn bind(param: &Param) -> &(dyn ToSql + Sync) {
    match param {
        Param::Integer(value) => value,
        Param::Text(value) => value,
        Param::Integers(values) => values,
        Param::Texts(values) => values,
        Param::Blobs(values) => values,
    }
}

fn fields(row: &Row) -> Result<Fields, tokio_postgres::Error> {
    let values = row.columns().iter().enumerate().map(|(at, column)| {
        let value = match *column.type_() {
            Type::INT8 => row.try_get::<_, Option<_>>(at)?.map(Value::Integer),
            Type::INT4 => {
                row.try_get::<_, Option<i32>>(at)?.map(|number| Value::Integer(number.into()))
            }
            Type::BYTEA => row.try_get::<_, Option<_>>(at)?.map(Value::Blob),
            _ => row.try_get::<_, Option<_>>(at)?.map(Value::Text),
        };
        Ok(value.unwrap_or(Value::Null))
    });
    values.collect::<Result<_, _>>().map(Fields::new)
}

/// Sends every request at its first poll, in order. `join_all` does not keep that order for a long list.
async fn pipeline<T, E>(requests: Vec<impl Future<Output = Result<T, E>>>) -> Result<Vec<T>, E> {
    let mut sent = Vec::from_iter(
        requests.into_iter().map(|one| Box::pin(futures_util::future::maybe_done(one))),
    );
    for request in &mut sent {
        let _ = futures_util::poll!(request);
    }
    join_all(&mut sent).await;
    sent.iter_mut().filter_map(|request| request.as_mut().take_output()).collect()
}

async fn read(
    checkout: &Checkout<'_>,
    purpose: Purpose,
    queries: &[Bound<'_>],
) -> Result<Vec<Vec<Fields>>, tokio_postgres::Error> {
    if queries.is_empty() {
        return Ok(Vec::new());
    }
    let requests = Vec::from_iter(
        queries.iter().map(|(query, params)| query.query(checkout.client(), params)),
    );
    let results = match purpose {
        // The statistics do not know of a sudden backlog.
        Purpose::Inspect => transaction(checkout, sql::browse::BY_INDEX, requests).await?,
        _ => checkout.autocommit(pipeline(requests)).await?,
    };
    results.iter().map(|rows| rows.iter().map(fields).collect()).collect()
}

async fn write(
    checkout: &Checkout<'_>,
    purpose: Purpose,
    statements: &[Bound<'_>],
) -> Result<Vec<u64>, tokio_postgres::Error> {
    if statements.is_empty() {
        return Ok(Vec::new());
    }
    let requests = Vec::from_iter(
        statements.iter().map(|(one, params)| one.execute(checkout.client(), params)),
    );
    if purpose == Purpose::Lease {
        return checkout.autocommit(pipeline(requests)).await;
    }
    transaction(checkout, &sql::delivery::begin_write(checkout.schema(), purpose), requests).await
}

async fn transaction<T>(
    checkout: &Checkout<'_>,
    start: &str,
    requests: Vec<impl Future<Output = Result<T, tokio_postgres::Error>>>,
) -> Result<Vec<T>, tokio_postgres::Error> {
    let (begin, client) = (format!("{}; {start}", checkout.begin()), checkout.client());
    // After a failure the later statements do nothing, and `COMMIT` rolls back.
    let (begun, results, committed) =
        join3(client.batch_execute(&begin), pipeline(requests), client.batch_execute(sql::COMMIT))
            .await;
    begun.and(results).and_then(|results| committed.map(|()| results))
}

impl Pools {
    /// Runs a transaction and then queries.
    async fn run(
        &self,
        purpose: Purpose,
        statements: &[Statement],
        queries: &[Statement],
    ) -> Result<(Vec<u64>, Vec<Vec<Fields>>)> {
        let pool = if purpose == Purpose::Inspect { &self.inspect } else { &self.work };
        let operation = if statements.is_empty() { READING } else { WRITING };
        let call = async {
            let mut checkout = pool.checkout(operation).await?;
            let statements = prepare(&mut checkout, statements).await?;
            let queries = prepare(&mut checkout, queries).await?;
            let (counts, rows) = {
                let (write, read) =
                    (write(&checkout, purpose, &statements), read(&checkout, purpose, &queries));
                // A pooler may switch servers at the commit.
                if checkout.is_behind_pooler() {
                    (write.await, read.await)
                } else {
                    join(write, read).await
                }
            };
            let results = match counts {
                // The transaction has rolled back, so the connection can be used again.
                Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                    Err(checkout.rejected(operation, error))
                }
                counts => Ok(counts
                    .and_then(|counts| Ok((counts, rows?)))
                    .map_err(|error| checkout.failed(error))?),
            };
            checkout.keep();
            results
        };
        pool.bounded(operation, Box::pin(call)).await
    }
}

#[async_trait]
impl Database for Pools {
    fn is_behind_pooler(&self) -> bool {
        self.work.is_behind_pooler()
    }

    fn wake_workers(&self) {
        self.announcer.announce();
    }

    async fn woken(&self) {
        self.listener.wake_ups().for_workers().await;
    }

    async fn read(&self, purpose: Purpose, queries: Vec<Statement>) -> Result<Vec<Vec<Fields>>> {
        Ok(self.run(purpose, &[], &queries).await?.1)
    }

    async fn write(&self, purpose: Purpose, statements: Vec<Statement>) -> Result<Vec<u64>> {
        Ok(self.run(purpose, &statements, &[]).await?.0)
    }

    async fn claim(
        &self,
        purpose: Purpose,
        statements: Vec<Statement>,
        _: usize,
        queries: Vec<Statement>,
    ) -> Result<(Vec<u64>, Vec<Vec<Fields>>)> {
        self.run(purpose, &statements, &queries).await
    }
}
