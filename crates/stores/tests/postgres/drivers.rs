//! Messages and assertions shared by the tests of each driver.

use sendoff_core::outbox::Abort;
use sendoff_core::time::Timestamp;
use sendoff_core::{Message, Outbox};
use sendoff_stores::postgres::PostgresStore;

use crate::postgres::fixture::{Owner, content};

/// Returns a message with every optional field set.
pub(crate) fn full(id: &str) -> Message {
    Message::builder("test", "test.topic")
        .id(id)
        .key("ключ")
        .header("content-type", "text/plain")
        .header("ü", "☃ \"quoted\" \\")
        .body([&[0, 255, 1], r#"12\" crêpe pan, C:\\new"#.as_bytes()].concat())
        .due_at(Timestamp::from_microsecond(1_700_000_000_123_456).unwrap())
        .build()
        .unwrap()
}

/// Returns a message with only the required fields.
pub(crate) fn bare(id: &str) -> Message {
    Message::builder("test", "test.topic").id(id).build().unwrap()
}

/// Checks that the messages 1 to 4 arrived: full, bare, full, bare.
pub(crate) async fn rows_are_as_sent(store: &PostgresStore) {
    let rows = Owner::of(store).await.rows(store).await;
    let mut arrived: Vec<&Message> = rows.iter().map(content).collect();
    arrived.sort_by_key(|message| message.id());
    assert_eq!(arrived, [&full("1"), &bare("2"), &full("3"), &bare("4")]);
}

/// Returns the sorted ids of all fetched messages.
pub(crate) async fn ids(store: &PostgresStore) -> Vec<String> {
    let rows = Owner::of(store).await.rows(store).await;
    let mut ids: Vec<String> = rows.iter().map(|row| content(row).id().to_owned()).collect();
    ids.sort();
    ids
}

/// Sends a delayed message and cancels it, which works once. Then does the same with an abort.
pub(crate) async fn cancels<D, T: Abort<D>>(transaction: &mut T) {
    let outbox = Outbox::new("test");
    let due_at = Timestamp::from_second(4_000_000_000).unwrap();
    outbox
        .send(transaction, &outbox.message("t").id("later").due_at(due_at).build().unwrap())
        .await
        .unwrap();
    assert!(outbox.cancel(transaction, "later").await.unwrap());
    assert!(!outbox.cancel(transaction, "later").await.unwrap());

    let message = outbox.message("t").id("aborted").due_at(due_at).build().unwrap();
    outbox.send(transaction, &message).await.unwrap();
    assert!(outbox.abort(transaction, "aborted").await.unwrap());
    assert!(!outbox.abort(transaction, "aborted").await.unwrap());
}
