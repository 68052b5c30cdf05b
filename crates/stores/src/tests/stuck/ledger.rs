//! Sends messages, and checks what the handlers' transactions wrote for them.

use std::collections::BTreeMap;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use sendoff_core::backend::Store;
use sendoff_core::consumer::HandlerError;
use sendoff_core::worker::{Delivery, Subscriber, WorkerBuilder};
use sendoff_core::{Message, Worker};

use crate::mysql::steps_by_mysql_async;
use crate::tests::database::{Database, Kind, Session};
use crate::tests::running::{settings, within};

/// Long enough for a busy machine. It is shorter than a handler's timeout and than MySQL's wait for
/// a lock, so neither of those can end a stall in time.
pub(super) const LIMIT: Duration = Duration::from_secs(25);

/// The messages of this key fail at their first attempt.
pub(super) const RETRIED_KEY: &str = "retried";
/// The messages that are listed under this name have no key.
pub(super) const NO_KEY: &str = "none";

/// The error says which guarantee was broken.
pub(super) type Verdict = Result<(), String>;

/// Returns what follows `INSERT INTO`.
fn row_for(message: &Message) -> Result<String, HandlerError> {
    let key = message.key().unwrap_or(NO_KEY);
    if key == RETRIED_KEY && Delivery::current().unwrap().attempt == 1 {
        return Err(HandlerError::retry("the first attempt fails"));
    }
    Ok(format!("applied (name, id) VALUES ('{key}', '{}')", message.id()))
}

/// A worker with its own connections, whose handler adds a row to the table `applied`.
pub(super) fn worker(database: &Database, concurrency: usize) -> WorkerBuilder {
    let step = if database.kind == Kind::Postgres {
        database.postgres().steps(concurrency, |tx, message| {
            Box::pin(async move {
                let sql = format!("INSERT INTO public.{}", row_for(message)?);
                Ok(tx.batch_execute(&sql).await?)
            })
        })
    } else {
        steps_by_mysql_async(mysql_async::Pool::new(database.mysql_options()), |tx, message| {
            Box::pin(async move {
                let sql = format!("INSERT INTO {}", row_for(message)?);
                Ok(tx.query_drop(sql).await?)
            })
        })
    };
    let builder = Worker::builder(&database.store()).unwrap().settings(settings());
    builder.concurrency(concurrency).subscribe(Subscriber::new("ledger", ["t"], step).unwrap())
}

pub(super) struct Ledger {
    store: Store,
    session: Session,
    /// The ids of each key's messages, in order.
    sent: BTreeMap<String, Vec<String>>,
}

impl Ledger {
    /// Starts an empty ledger, and registers its subscriber.
    pub(super) async fn new(database: &Database) -> Self {
        let mut session = database.session().await;
        session.run("CREATE TABLE IF NOT EXISTS applied (n SERIAL, name TEXT, id TEXT)").await;
        session.run("DELETE FROM applied").await;
        worker(database, 1).build().unwrap().register().await.unwrap();
        Self { store: database.store(), session, sent: BTreeMap::new() }
    }

    /// Sends a message for each key in one transaction, and returns their ids.
    pub(super) async fn send(&mut self, keys: &[impl AsRef<str>]) -> Vec<String> {
        let mut messages = Vec::new();
        for key in keys.iter().map(AsRef::as_ref) {
            let builder = Message::builder("shop", "t");
            let message = if key == NO_KEY { builder } else { builder.key(key) }.build().unwrap();
            self.sent.entry(key.to_owned()).or_default().push(message.id().to_owned());
            messages.push(message);
        }
        self.store.admin().send_all(&messages).await.unwrap();
        messages.iter().map(|message| message.id().to_owned()).collect()
    }

    async fn applied(&mut self) -> BTreeMap<String, Vec<String>> {
        let mut applied = BTreeMap::<_, Vec<_>>::new();
        for row in self.session.run("SELECT name, id FROM applied ORDER BY n").await {
            applied.entry(row[0].clone()).or_default().push(row[1].clone());
        }
        applied
    }

    /// The keys that have a message which is not applied yet.
    pub(super) async fn waiting_keys(&mut self) -> Vec<String> {
        let applied = self.applied().await;
        let waits = |key: &&String| applied.get(*key).map_or(0, Vec::len) < self.sent[*key].len();
        self.sent.keys().filter(waits).cloned().collect()
    }

    /// Sends messages with new keys. They must be applied, and so must all earlier messages except
    /// those of `stuck_max` keys.
    pub(super) async fn check_other_keys_go_on(&mut self, stuck_max: usize) -> Verdict {
        let keys = Vec::from_iter((0..16).map(|n| format!("new-{}", self.sent.len() + n / 2)));
        self.send(&keys).await;
        let mut waiting = Vec::new();
        let went_on = within(LIMIT, async || {
            waiting = self.waiting_keys().await;
            waiting.len() <= stuck_max && !waiting.iter().any(|key| keys.contains(key))
        });
        if went_on.await { Ok(()) } else { Err(format!("other keys were stuck: {waiting:?}")) }
    }

    pub(super) async fn check_all_applied_once_in_order(&mut self) -> Verdict {
        let left = "(SELECT seq FROM sendoff_outbox UNION ALL SELECT seq FROM sendoff_outbox_delivery) AS t";
        if !within(LIMIT, async || self.session.count(left).await == 0).await {
            let columns = "seq, ' ', state, ' ready ', coalesce(ready_at, 0), ' claim ', coalesce(claim, 0), ' suspicion ', suspicion";
            let rows = self
                .session
                .run(&format!("SELECT concat({columns}) FROM sendoff_outbox_delivery"))
                .await;
            return Err(format!(
                "keys {:?} still wait, with the deliveries {rows:?}",
                self.waiting_keys().await
            ));
        }
        let (applied, sent) = (self.applied().await, &self.sent);
        if applied == *sent { Ok(()) } else { Err(format!("sent {sent:?}, applied {applied:?}")) }
    }
}
