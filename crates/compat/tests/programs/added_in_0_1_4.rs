//! A worker with each kind of handler, and a batch.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff::backend::Options;
use sendoff::barrier::{Barriers, Json};
use sendoff::consumer::{HandlerError, Step};
use sendoff::inbox::ConsumerName;
use sendoff::sqlite::steps_by_rusqlite;
use sendoff::worker::{Completion, Delivery, Handler, Outcome, Subscriber, remove_subscriber};
use sendoff::{Message, Result, Worker};

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Audit;

#[async_trait]
impl Handler for Audit {
    async fn handle(&self, _: &ConsumerName, _: Vec<Delivery>, _: Duration) -> Outcome {
        Outcome::Applied
    }
}

fn record(transaction: &rusqlite::Transaction<'_>, message: &Message) -> Result<(), HandlerError> {
    let delivery = Delivery::current().unwrap();
    let what = match (&delivery.give_up, message.topic()) {
        (Some(give_up), _) => format!("gave up: {}", give_up.reason),
        (None, "orders.refused") => return Err(HandlerError::permanent("never")),
        (None, topic) => topic.to_owned(),
    };
    transaction.execute("INSERT INTO done VALUES (?1)", [what])?;
    Ok(())
}

fn video(step: Arc<dyn Step>) -> Result<Subscriber> {
    Subscriber::without_transaction(
        "video",
        ["videos.>"],
        move |delivery: Delivery, completion: Completion| {
            let step = step.clone();
            async move {
                assert_eq!(delivery.batch(), Some("day"));
                if delivery.attempt == 1 {
                    return Err(HandlerError::retry("not yet"));
                }
                delivery.set_result(Json::parse("7")?)?;
                completion.body("encoded").commit(&*step).await
            }
        },
    )
}

#[tokio::test]
async fn a_worker_finishes_a_batch() -> Result<()> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("shop.db");
    let mut database = rusqlite::Connection::open(&path).unwrap();
    database.busy_timeout(MINUTE).unwrap();
    database.execute_batch("CREATE TABLE done (what text)").unwrap();
    let url = format!("sqlite:{}", path.display());
    let store = sendoff::store_drivers().open(&url, &Options::default())?;
    store.admin().migrate().await?;

    let step = steps_by_rusqlite(&path, record);
    let billing = Subscriber::new("billing", ["orders.>", "day.done"], step.clone())?;
    let video = video(step.clone())?.backoff_first(Duration::from_millis(10)).backoff_max(MINUTE);
    let worker = Worker::builder(&store)?
        .subscribe(billing.timeout(MINUTE).attempts_max(12).on_give_up(step))
        .subscribe(video.concurrency(2))
        .subscribe(Subscriber::with_handler("audit", ["orders.>"], Arc::new(Audit))?)
        .concurrency(1)
        .around(|_, handling| handling)
        .stop_timeout(MINUTE)
        .build()?;
    worker.register().await?;

    let members = ["orders.placed", "orders.refused", "videos.uploaded"]
        .map(|topic| Message::builder("shop", topic).id(topic).build().unwrap());
    let (barriers, transaction) = (Barriers::new(), database.transaction().unwrap());
    let plan = barriers.plan("day").unwrap().continue_with("day.done");
    barriers.fan_out_blocking(&transaction, plan, &members).unwrap();
    transaction.commit().unwrap();

    let mut done = Vec::<String>::new();
    let seen = &mut done;
    let finished = async move {
        while seen.len() < 4 {
            tokio::time::sleep(Duration::from_millis(20)).await;
            let mut rows = database.prepare("SELECT what FROM done ORDER BY what").unwrap();
            *seen = rows.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect();
        }
    };
    tokio::time::timeout(2 * MINUTE, Box::pin(worker.run(finished))).await.unwrap();
    assert_eq!(done, ["day.done", "gave up: permanent", "orders.placed", "videos.uploaded"]);
    assert!(!remove_subscriber(&store, "unknown").await?);
    Ok(())
}
