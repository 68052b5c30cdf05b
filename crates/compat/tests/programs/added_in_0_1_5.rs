//! A schedule, and a subscriber that runs only the latest update.

use std::time::Duration;

use sendoff::backend::Options;
use sendoff::consumer::HandlerError;
use sendoff::schedule::{Schedule, Tick};
use sendoff::sqlite::steps_by_rusqlite;
use sendoff::time::Timestamp;
use sendoff::worker::{Isolation, Subscriber, run_now, run_tick};
use sendoff::{ErrorKind, Message, Outbox, Result, Worker};
use tokio::sync::watch;

#[tokio::test]
async fn a_worker_runs_a_tick_and_the_latest_update() -> Result<()> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("shop.db");
    let url = format!("sqlite:{}", path.display());
    let store = sendoff::store_drivers().open(&url, &Options::default())?;
    store.admin().migrate().await?;

    let friday: Timestamp = "2026-01-02T02:00:00Z".parse().unwrap();
    let monday: Timestamp = "2026-01-05T02:00:00Z".parse().unwrap();
    let weekdays = Schedule::cron("0 3 * * MON-FRI")?.in_zone("Europe/Oslo")?;
    assert_eq!(weekdays.next_after(friday), Some(monday));
    assert_eq!(weekdays.tick_at(monday), Tick::new(monday, friday));

    let (record, mut handled) = watch::channel(Vec::new());
    let step = steps_by_rusqlite(&path, move |_: &rusqlite::Transaction<'_>, message: &Message| {
        let what = match (message.topic(), message.id()) {
            (Tick::TOPIC, _) => Tick::of(message)?.since.to_string(),
            (_, "garbled") => return Err(HandlerError::undecodable("not a mail")),
            (_, id) => id.to_owned(),
        };
        record.send_modify(|all| all.push(what));
        Ok(())
    });
    let report = Subscriber::scheduled("report", weekdays, step.clone())?;
    let search = Subscriber::new("search", ["changed"], step.clone())?;
    let worker = Worker::builder(&store)?
        .subscribe(report.isolation(Isolation::Serializable))
        .subscribe(search.latest().wait(Duration::from_millis(10)))
        .subscribe(Subscriber::new("mail", ["mail"], step)?.continue_after_give_up())
        .concurrency(1)
        .without_timers()
        .build()?;
    worker.register().await?;

    let mut database = rusqlite::Connection::open(&path).unwrap();
    let transaction = database.transaction().unwrap();
    for (topic, id) in
        [("changed", "old"), ("changed", "new"), ("mail", "garbled"), ("mail", "welcome")]
    {
        let message = Message::builder("shop", topic).id(id).key("k").build().unwrap();
        Outbox::new("shop").send_blocking(&transaction, &message).unwrap();
    }
    transaction.commit().unwrap();
    run_tick(&store, "report", Tick::new(monday, friday)).await?;
    assert_eq!(run_now(&store, "search").await.unwrap_err().kind(), ErrorKind::NotFound);

    let finished = async { drop(handled.wait_for(|all| all.len() >= 3).await) };
    tokio::time::timeout(Duration::from_secs(120), Box::pin(worker.run(finished))).await.unwrap();
    let mut handled = handled.borrow().clone();
    handled.sort();
    assert_eq!(handled, ["2026-01-02T02:00:00Z", "new", "welcome"]);
    Ok(())
}
