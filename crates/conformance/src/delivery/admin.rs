//! What operators see of subscribers.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::delivery::{
    Attempts, Change, DeliveryFilter, DeliveryState, HistoryOf, Period, Running, SubscriberStatus,
    WorkerReport,
};

use super::fixture::{HOUR, Subject, ids, message, start, subscribers};

/// Each index finds it, newest first.
pub async fn an_outcome_is_recorded_once_and_expires<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    let store = &client.deliveries;
    store.register(&subscribers(&[("billing", ">")]), HOUR).await?;
    store.subscribers().await?;
    client.append("a1 b1 3 4").await?;
    let rows = client.claim(&[]).await?;
    for (row, change) in
        [(0, Change::Complete), (0, Change::Complete), (1, Change::Discard), (2, Change::Skip)]
    {
        client.claim(&[(&rows[row], change)]).await?;
    }
    let found = async |of, before| -> Result<String> {
        let all = store.history(of, before, 10).await?.into_iter();
        Ok(Vec::from_iter(all.map(|one| format!("{} {}", one.names.id, one.outcome))).join(", "))
    };
    client.store.outbox().sweep(100).await?;
    let last = store.history(HistoryOf::All, i64::MAX, 1).await?[0].seq;
    for of in [HistoryOf::All, HistoryOf::Topic("orders.placed"), HistoryOf::Subscriber("billing")]
    {
        assert_eq!(found(of, i64::MAX).await?, "3 skipped, b1 discarded, a1 handled");
        assert_eq!(found(of, last).await?, "b1 discarded, a1 handled");
    }
    for (of, expected) in [
        (HistoryOf::Id("a1"), "a1 handled"),
        (HistoryOf::Key("b"), "b1 discarded"),
        (HistoryOf::Key("B"), ""),
        (HistoryOf::Subscriber("email"), ""),
    ] {
        assert_eq!(found(of, i64::MAX).await?, expected);
    }

    assert_eq!(store.history_retention(None).await?, HOUR * 24);
    assert_eq!(store.history_retention(Some(Duration::ZERO)).await?, Duration::ZERO);
    client.store.outbox().sweep(100).await?;
    client.claim(&[(&rows[3], Change::Complete)]).await?;
    assert_eq!(found(HistoryOf::All, i64::MAX).await?, "");
    Ok(())
}

/// Counts and lists reach past the first rows.
pub async fn a_backlog_hides_no_other_subscriber_or_key<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    let (store, email) = (&client.deliveries, subscribers(&[("email", ">")]));
    client.append("a1 a2 a3 a4 b1").await?;
    store.fan_out(&email, &[client.send(message("b2")?).await?]).await?;
    store.register(&email, HOUR).await?;
    let all = SubscriberStatus::read(&**store, 3).await?;
    let seen = Vec::from_iter(
        all.iter().map(|one| (&*one.name, one.state().as_str(), one.waiting.min(3))),
    );
    assert_eq!(seen, [("billing", "removed", 3), ("email", "no_worker", 1)]);
    for (subscriber, key, expected) in [
        (Some("email"), None, "b2"),
        (Some("billing"), None, "a1 a2"),
        (None, Some("b"), "b1 b2"),
        (Some("billing"), Some("b"), "b1"),
    ] {
        for (state, expected) in [
            (None, expected),
            (Some(DeliveryState::Waiting), expected),
            (Some(DeliveryState::Retrying), ""),
        ] {
            let mut filter = DeliveryFilter::first(2);
            (filter.subscriber, filter.key, filter.state) =
                (subscriber.map(Into::into), key.map(Into::into), state);
            assert_eq!(ids(&store.list(&filter).await?), expected, "{filter:?}");
        }
    }
    Ok(())
}

/// A dead worker's attempts still count, but not its running handlers.
pub async fn the_reports_of_workers_add_up<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    let store = &client.deliveries;
    for (worker, lease, handled, in_a_row) in
        [("a", HOUR, 0, 2), ("b", HOUR, 0, 4), ("c", Duration::ZERO, 2, 0)]
    {
        let (mut report, mut running, mut attempts) =
            (WorkerReport::default(), Running::default(), Attempts::default());
        (running.deliveries, attempts.handled, attempts.failed, attempts.busy) =
            (3, handled, 2, Duration::from_secs(8));
        report.running.insert("billing".to_owned(), running);
        report.attempts.insert("billing".to_owned(), attempts);

        // Another subscriber's successes must not end this one's failures.
        attempts.handled = 7;
        report.attempts.insert("mail".to_owned(), attempts);
        store.heartbeat(worker, lease, &report).await?;
        assert_eq!(store.periods("mail", Period::TOTAL).await?[0].failures_in_a_row, 0);

        let total = store.periods("billing", Period::TOTAL).await?[0];
        assert_eq!(
            (total.failures_in_a_row, total.failing_since.is_some()),
            (in_a_row, in_a_row > 0)
        );
    }
    store.register(&subscribers(&[("billing", ">")]), HOUR).await?;
    store.subscribers().await?;
    client.store.outbox().sweep(100).await?;
    let billing = SubscriberStatus::read(&**store, 10).await?.remove(0);
    assert_eq!((billing.workers.len(), billing.running(), billing.recent), (2, 6, billing.total));
    assert_eq!(
        (billing.total.failure_share(), billing.total.mean_ms()),
        (Some(0.75), Some(3_000.0))
    );
    for length in Period::LENGTHS {
        assert_eq!(
            store
                .periods("billing", length)
                .await?
                .iter()
                .map(|one| one.attempts.failed)
                .sum::<u64>(),
            6
        );
    }
    Ok(())
}
