//! Eight clients that each commit an order and its event.
//!
//! Like most services, they wait for each statement's result. To leave the CPU to what is measured,
//! they share one thread and prepare their statements.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use tokio::sync::{mpsc, oneshot};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Statement};

use super::pipeline::Kind;
use crate::environment;
use crate::failure::{During, Failure, Result};
use crate::schedule::Committed;

const CLIENTS: u32 = 8;
pub(super) const KEYS: u32 = 10_000;
/// Brings a payload to about 256 bytes.
pub(super) const NOTE_BYTES: usize = 224;

type Commits = Vec<Committed>;
type Request = (Pace, oneshot::Sender<Result<Commits>>);

#[derive(Debug, Clone, Copy)]
pub(super) enum Pace {
    /// Back to back for this long.
    Saturated(Duration),
    /// This many transactions, this far apart. Their keys are their numbers.
    Steady(u32, Duration),
}

/// Connected clients. Dropping this disconnects them.
pub(super) struct Clients(mpsc::Sender<Request>);

impl Clients {
    pub(super) async fn connect(url: String, kind: Kind, topic: String) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.during("starting the clients' runtime")?;
        let (requests, mut received) = mpsc::channel::<Request>(1);
        let (clients, (connected, ready)) = (Self(requests), oneshot::channel());
        std::thread::spawn(move || {
            runtime.block_on(async {
                let connecting = (0..CLIENTS).map(|_| Writer::connect(&url, kind, &topic));
                let writers = match try_join_all(connecting).await {
                    Ok(writers) => writers,
                    Err(failure) => return drop(connected.send(Err(failure))),
                };
                drop(connected.send(Ok(())));
                while let Some((pace, answer)) = received.recv().await {
                    let start = Instant::now();
                    let runs = writers.iter().zip(0..).map(|(each, at)| each.run(pace, start, at));
                    drop(answer.send(try_join_all(runs).await.map(|each| each.concat())));
                }
            });
        });
        ready.await.during("connecting the clients")??;
        Ok(clients)
    }

    pub(super) async fn commit(&self, pace: Pace) -> Result<Commits> {
        let (answer, answered) = oneshot::channel();
        self.0.send((pace, answer)).await.map_err(|_| Failure::new("the clients have stopped"))?;
        answered.await.during("running the clients")?
    }
}

struct Writer {
    client: Client,
    /// Each takes a prefix of the event's key, payload and id.
    statements: Vec<Statement>,
}

impl Writer {
    async fn connect(url: &str, kind: Kind, topic: &str) -> Result<Self> {
        let call = |function| (format!("SELECT sendoff.{function}('{topic}', $1, $2::jsonb)"), 2);
        let plain = |sql: &str, parameters| (sql.to_owned(), parameters);
        let mut texts =
            vec![plain("BEGIN", 0), plain("INSERT INTO orders (customer) VALUES ($1)", 1)];
        match kind {
            Kind::Alone => {}
            Kind::Debezium | Kind::Wal => texts.extend([
                plain(
                    "INSERT INTO outboxevent VALUES ($3::uuid, 'Order', $1, 'Placed', $2::jsonb)",
                    3,
                ),
                plain("DELETE FROM outboxevent WHERE id = $3::uuid", 3),
            ]),
            Kind::SendJson => texts.push(call("send_json")),
            Kind::Emit => texts.push(call("emit")),
        }
        texts.push(plain("COMMIT", 0));
        let (client, mut statements) = (environment::connect(url).await?, Vec::new());
        for (sql, parameters) in texts {
            let prepared = client.prepare_typed(&sql, &vec![Type::TEXT; parameters]).await;
            statements.push(prepared.during("preparing a statement")?);
        }
        Ok(Self { client, statements })
    }

    async fn run(&self, pace: Pace, start: Instant, first: u32) -> Result<Commits> {
        let (note, mut commits) = ("x".repeat(NOTE_BYTES), Vec::new());
        for number in (first..).step_by(CLIENTS as usize) {
            let (key, late_by) = match pace {
                Pace::Saturated(time) if start.elapsed() < time => {
                    (fastrand::u32(..KEYS), Duration::ZERO)
                }
                Pace::Steady(count, gap) if number < count => {
                    let due = start + gap * number;
                    tokio::time::sleep_until(due.into()).await;
                    (number, due.elapsed())
                }
                _ => break,
            };
            let payload = format!(r#"{{"order": {number}, "note": "{note}"}}"#);
            let (key, id) = (key.to_string(), format!("{:032x}", fastrand::u128(..)));
            let values: [&(dyn ToSql + Sync); 3] = [&key, &payload, &id];
            for statement in &self.statements {
                let values = &values[..statement.params().len()];
                self.client.execute(statement, values).await.during("committing an order")?;
            }
            commits.push(Committed { number: number as usize, at: Instant::now(), late_by });
        }
        Ok(commits)
    }
}
