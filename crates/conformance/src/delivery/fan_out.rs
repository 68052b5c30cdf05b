//! Subscribers, and how messages become deliveries.

use std::time::Duration;

use sendoff_core::store::delivery::{Change, Original};
use sendoff_core::{Message, Result};

use super::fixture::{HOUR, Subject, ids, message, start, subscribers};

/// A deploy keeps both versions' topics for a while.
pub async fn a_change_of_topics_keeps_every_delivery<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    let store = &client.deliveries;
    client.append("a1").await?;
    store.register(&subscribers(&[("billing", "old"), ("Billing", "it's")]), HOUR).await?;
    store.register(&subscribers(&[("billing", "new")]), HOUR).await?;
    let all = [("Billing", "it's"), ("billing", "new"), ("billing", "old")];
    assert_eq!(store.subscribers().await?, subscribers(&all));
    store.register(&subscribers(&[("billing", "new")]), Duration::ZERO).await?;
    assert_eq!(store.subscribers().await?, subscribers(&all[..2]));
    assert_eq!(ids(&client.claim(&[]).await?), "a1");
    Ok(())
}

/// Names of the maximum length arrive unchanged, and so does a binary body.
pub async fn each_matching_subscriber_gets_the_whole_message<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    let message = Message::builder("s".repeat(255), "orders.placed")
        .id("it's \\ \u{1f600}")
        .key("\u{e9}".repeat(512));
    let message =
        message.header("region", "z\u{fc}rich").body([0, 255, b'\''].repeat(50_000)).build()?;
    let all = subscribers(&[
        ("audit", ">"),
        ("audit", "orders.*"),
        ("billing", "orders.>"),
        ("email", "users.>"),
    ]);
    let unnamed = Original::new(client.send(message.clone()).await?.seq, None);
    assert!(client.deliveries.fan_out(&all, &[unnamed]).await?.iter().eq(["audit", "billing"]));
    let rows = [client.all().await?, client.claim(&[]).await?].concat();
    assert!(rows.iter().map(|row| &row.subscriber).eq(["audit", "billing", "billing"]));
    rows.iter().try_for_each(|row| row.message().map(|stored| assert_eq!(stored, message)))
}

/// A relay reads a message again for as long as its broker is down.
pub async fn a_message_is_fanned_out_once<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    let original = client.send(message("a1")?).await?;
    client.fan_out(Original::new(original.seq, Some((&message("b1")?).into()))).await?;
    client.fan_out(Original::new(original.seq + 1, original.names.clone())).await?;
    assert_eq!(ids(&client.all().await?), "");

    client.deliveries.register(&subscribers(&[("billing", ">")]), HOUR).await?;
    let all = client.deliveries.subscribers().await?;
    client.deliveries.fan_out(&all, &[original.clone(), original.clone()]).await?;
    client.claim(&[(&client.claim(&[]).await?[0], Change::Complete)]).await?;
    client.store.outbox().sweep(1_000).await?;
    client.fan_out(original).await?;
    assert_eq!(ids(&client.all().await?), "");
    Ok(())
}

/// It takes several transactions.
pub async fn a_wide_fan_out_keeps_the_given_order<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    let (mut all, mut originals) = (subscribers(&[("billing", ">")]), Vec::new());
    (0..199).for_each(|number| all.add(&format!("s{number}"), ">"));
    for id in ["a4", "a3", "a2", "a1"] {
        originals.insert(0, client.send(message(id)?).await?);
    }
    client.deliveries.fan_out(&all, &originals).await?;
    let mut rows = client.all().await?;
    assert_eq!((rows.len(), client.deliveries.queues().await?.ready.len()), (800, 200));
    rows.retain(|row| row.subscriber == "billing");
    assert_eq!(ids(&rows), "a1 a2 a3 a4");
    Ok(())
}

/// A store may read its queues in pages. Each queue here grows past a page of held deliveries, and then of ready ones.
pub async fn a_long_queue_hides_no_other_queue<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    let all = subscribers(&[("audit", ">"), ("billing", ">"), ("mail", ">")]);
    let mut first_seen = None;
    for (key, numbers) in
        [("a", 0..1), ("a", 1..63), ("a", 63..64), ("a", 64..65), ("a", 65..66), ("", 0..66)]
    {
        let mut originals = Vec::new();
        for number in numbers {
            originals.push(client.send(message(&format!("{key}{number}"))?).await?);
        }
        client.deliveries.fan_out(&all, &originals).await?;
        let ready = client.deliveries.queues().await?.ready;
        assert_eq!(
            Vec::from_iter(ready.iter().map(|(name, ..)| name)),
            ["audit", "billing", "mail"]
        );
        let times = Vec::from_iter(ready.iter().map(|(_, at, _)| *at));
        assert_eq!(first_seen.get_or_insert_with(|| times.clone()), &times);
    }
    Ok(())
}
