//! Claims, and the order of a key.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::delivery::DeliveryState::{Quarantined, Retrying};
use sendoff_core::store::delivery::{
    Change, FanOut, GiveUp, Release, Subscribers, Update, Want, WorkerReport,
};
use sendoff_core::time::Timestamp;
use tokio::time::sleep;

use super::fixture::{
    Client, HOUR, Subject, behind, exchange, ids, message, ready, release, start, subscribers,
};

/// A result frees the next delivery within its own exchange.
pub async fn only_the_first_of_a_key_is_claimed<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    client.append("a1 b1 c1 d1 a2 b2 c2 d2 1 2").await?;
    let first = client.claim(&[]).await?;
    assert_eq!(ids(&first), "a1 b1 c1 d1 1 2");
    let results = [
        Change::Complete,
        release(Retrying, HOUR, true),
        release(Quarantined, Duration::ZERO, true),
        release(Retrying, HOUR, false),
    ];
    assert_eq!(ids(&client.claim(&Vec::from_iter(first.iter().zip(results))).await?), "a2 d2");
    let (_, _, due_in) = client.deliveries.queues().await?.ready[0];
    assert!(due_in > HOUR / 2 && due_in <= HOUR, "{due_in:?}");
    Ok(())
}

/// The first delivery is claimed whatever its size.
pub async fn a_claim_keeps_to_its_limits<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    client.append("1 2 3 4 5 6 7").await?;
    for (rows_max, bytes_max, expected) in
        [(9, 0, "1"), (9, 100, "2"), (9, 101, "3 4"), (2, 999, "5 6")]
    {
        let mut exchange = exchange(ready(rows_max));
        exchange.bytes_max = bytes_max;
        assert_eq!(ids(&client.deliveries.exchange(&exchange).await?.rows), expected);
    }
    Ok(())
}

/// One exchange can claim for several subscribers.
pub async fn each_queue_of_a_claim_has_its_own_limits<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    let all = subscribers(&[("audit", ">"), ("billing", ">"), ("mail", ">")]);
    for id in ["1", "2", "3", "4"] {
        client.deliveries.fan_out(&all, &[client.send(message(id)?).await?]).await?;
    }

    // Each message has 100 bytes.
    let mut exchange = exchange(ready(9));
    exchange.bytes_max = 201;
    for (queue, from, rows_max) in [
        ("audit", Timestamp::UNIX_EPOCH, 1),
        ("mail", Timestamp::MAX, 9),
        ("unknown", Timestamp::UNIX_EPOCH, 9),
    ] {
        exchange.wants.push(Want::Ready { queue: queue.to_owned(), from, rows_max });
    }

    let rows = client.deliveries.exchange(&exchange).await?.rows;
    let claimed = rows.iter().map(|row| format!("{} {}", row.subscriber, row.names.id));
    assert_eq!(Vec::from_iter(claimed), ["audit 1", "billing 1", "billing 2", "billing 3"]);
    Ok(())
}

/// A store may claim a delivery with its fan-out, or with the end of the delivery before it. A store that
/// does neither leaves the same deliveries ready.
pub async fn early_claims_keep_order_and_limits<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    let store = &client.deliveries;
    client.append("a1 b1 c1 d1 a2 b2 c2").await?;
    let first = client.claim(&[]).await?;
    store.update(&[Update::new(&client.all().await?[5], release(Retrying, HOUR, true))]).await?;

    let (mut request, mut fan_out) = (exchange(ready(0)), FanOut::default());
    request.updates.extend(first[..3].iter().map(|row| Update::new(row, Change::Complete)));
    request.updates[2].claim = Some(1);
    request.successors.extend(first.iter().filter_map(|row| row.line));
    for id in ["e1", "e2", "1", "f1", "d2"] {
        fan_out.messages.push(client.send(message(id)?).await?);
    }
    fan_out.subscribers = subscribers(&[("billing", ">")]).into();
    fan_out.claims_max.insert("billing".to_owned(), 2);
    request.fan_out = Some(fan_out.clone());
    let early = store.exchange(&request).await?;
    store.fan_out(&fan_out.subscribers, &fan_out.messages).await?;
    let late = client.claim(&[]).await?;
    let expected = if early.has_fanned_out { ["a2 e1 1", "f1"] } else { ["", "a2 e1 1 f1"] };
    assert_eq!([ids(&early.rows), ids(&late)], expected);

    // Each message has 100 bytes.
    let mut request = exchange(ready(0));
    request.updates.push(Update::new(&first[2], Change::Complete));
    request.successors.extend(first[2].line);
    fan_out.messages = vec![client.send(message("g1")?).await?];
    (request.fan_out, request.bytes_max) = (Some(fan_out.clone()), 99);
    assert_eq!(ids(&store.exchange(&request).await?.rows), "");
    store.fan_out(&fan_out.subscribers, &fan_out.messages).await?;
    assert_eq!(ids(&client.claim(&[]).await?), "c2 g1");
    Ok(())
}

/// Its results count until its claim is really taken over.
pub async fn a_dead_workers_claim_is_taken_over<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    let store = &client.deliveries;
    client.append("a1 a2 b1").await?;
    let stale = client.claim(&[]).await?;
    assert_eq!(ids(&store.heartbeat("other", HOUR, &WorkerReport::default()).await?), "");
    assert_eq!(
        ids(&store.heartbeat("worker", Duration::ZERO, &WorkerReport::default()).await?),
        "a1 b1"
    );
    assert_eq!(store.update(&[Update::new(&stale[1], Change::Complete)]).await?, [true]);
    let orphans = store.heartbeat("other", HOUR, &WorkerReport::default()).await?;
    assert_eq!((ids(&orphans).as_str(), &orphans[0].worker), ("a1", &None));
    let taken = client.claim(&[(&orphans[0], Release::default().into())]).await?;

    let late = [Change::Complete, release(Quarantined, HOUR, false)]
        .map(|change| Update::new(&stale[0], change));
    assert_eq!(store.update(&late).await?, [false, false]);
    assert_eq!(ids(&client.want(behind(&stale[0], 9)).await?), "");
    assert_eq!(ids(&client.want(behind(&taken[0], 9)).await?), "a2");
    Ok(())
}

/// The append comes after the worker has looked for a next delivery, and before it commits.
pub async fn an_append_does_not_miss_the_end_of_its_key<S: Subject>() -> Result<()> {
    let (subject, worker) = start::<S>().await?;
    let relay = Client::new(subject.open()?).await?;
    relay.append("a1").await?;
    let last = worker.claim(&[]).await?;
    relay.append("1").await?;
    let (next, result) = (relay.send(message("a2")?).await?, [(&last[0], Change::Complete)]);
    subject.delay_claims().await;
    let append = async {
        sleep(Duration::from_millis(100)).await;
        relay.fan_out(next).await
    };
    let (claimed, ()) = tokio::try_join!(worker.claim(&result), append)?;
    assert_eq!(ids(&[claimed, worker.claim(&[]).await?].concat()), "1 a2", "a delivery is stuck");
    Ok(())
}

/// One claim begins before the other commits.
pub async fn two_workers_claim_different_deliveries<S: Subject>() -> Result<()> {
    let (subject, one) = start::<S>().await?;
    let other = Client::new(subject.open()?).await?;
    one.append("a1 a2 b1").await?;
    subject.delay_claims().await;
    let (first, second) = tokio::try_join!(one.want(ready(1)), other.want(ready(1)))?;
    let claimed = ids(&[first, second].concat());
    assert!(claimed == "a1 b1" || claimed == "b1 a1", "{claimed}");
    Ok(())
}

/// It is made only for a subscriber that has asked, and outlasts the quarantined one.
pub async fn a_quarantine_makes_one_give_up_delivery<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    client.append("a1 b1").await?;
    let (store, rows) = (&client.deliveries, client.claim(&[]).await?);
    let (mut change, mut why) = (Release::default(), GiveUp::default());
    (why.error, why.attempts) = (Some("it's \"caf\u{e9}\" \\".to_owned()), 3);
    (change.state, change.give_up) = (Some(Quarantined), Some(why));
    let quarantine = |row| [Update::new(row, change.clone().into())];
    store.update(&quarantine(&rows[0])).await?;
    store.register(&Subscribers::one("billing", vec![GiveUp::TOPIC.parse()?]), HOUR).await?;
    for is_found in [true, false] {
        assert_eq!(store.update(&quarantine(&rows[1])).await?, [is_found]);
    }
    store.update(&[Update::new(&client.all().await?[1], Change::Discard)]).await?;
    let queue = "billing:give-up".to_owned();
    let made = client.want(Want::Ready { queue, from: Timestamp::UNIX_EPOCH, rows_max: 9 }).await?;
    assert_eq!((ids(&made).as_str(), &made[0].give_up), ("b1", &change.give_up));
    assert_eq!((&made[0].names, &made[0].body), (&rows[1].names, &rows[1].body));
    Ok(())
}
