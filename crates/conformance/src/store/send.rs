//! Sends: a message exists, unaltered, if and only if its transaction committed (G1, G2).

use sendoff_core::store::{Content, Place};
use sendoff_core::{ErrorKind, Message, Result};

use super::fixture::{Fixture, SHORT, SOURCE, joined, message, published};
use crate::capability::{Capability, has, volume};
use crate::outbox::OutboxSubject;

/// A commit makes the message visible to a relay in another process.
pub async fn a_committed_message_is_found<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&[message("1").build()?]).await?;
    assert_eq!(fixture.owner().await?.ids().await?, ["1"]);
    Ok(())
}

/// Messages of an open transaction are not visible.
pub async fn an_uncommitted_message_is_not_found<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let owner = fixture.owner().await?;
    let mut transaction = fixture.subject.begin().await?;
    transaction.send(&[message("1").build()?]).await?;
    assert!(owner.ids().await?.is_empty());
    assert!(fixture.find("1").await?.is_none());
    transaction.commit().await?;
    assert_eq!(owner.ids().await?, ["1"]);
    Ok(())
}

/// After a rollback there is no message, and its source and id can be reused.
pub async fn a_rolled_back_message_is_not_found<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let owner = fixture.owner().await?;
    let mut transaction = fixture.subject.begin().await?;
    transaction.send(&[message("1").build()?]).await?;
    transaction.rollback().await?;
    assert!(owner.ids().await?.is_empty());
    assert!(fixture.find("1").await?.is_none());
    fixture.send(&[message("1").build()?]).await?;
    assert_eq!(owner.ids().await?, ["1"]);
    Ok(())
}

/// Dropping a transaction, as a failing program does, rolls it back.
pub async fn a_dropped_transaction_is_a_rollback<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let mut transaction = fixture.subject.begin().await?;
    transaction.send(&[message("1").build()?]).await?;
    drop(transaction);
    // This send blocks until the database notices the rollback.
    fixture.send(&[message("1").body("again").build()?]).await?;
    let owner = fixture.owner().await?;
    let row = owner.row("1").await?;
    let Content::Message(found) = row.content else {
        panic!("it decodes");
    };
    assert_eq!(found.body().as_ref(), b"again");
    assert_eq!(owner.ids().await?.len(), 1);
    Ok(())
}

/// Rolling back to a savepoint undoes only the sends after it.
pub async fn a_savepoint_rollback_undoes_only_its_own_sends<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let mut transaction = fixture.subject.begin().await?;
    transaction.send(&[message("1").build()?]).await?;
    transaction.savepoint("outer").await?;
    transaction.send(&[message("2").build()?]).await?;
    transaction.savepoint("inner").await?;
    transaction.send(&[message("3").build()?]).await?;
    transaction.rollback_to("inner").await?;
    transaction.send(&[message("4").build()?]).await?;
    transaction.rollback_to("outer").await?;
    transaction.send(&[message("5").key("k").build()?]).await?;
    transaction.commit().await?;
    let mut ids = fixture.owner().await?.ids().await?;
    ids.sort_unstable();
    assert_eq!(ids, ["1", "5"]);
    for id in ["2", "3", "4"] {
        assert!(fixture.find(id).await?.is_none(), "{id} was undone");
    }
    // The ids that were rolled back can be reused.
    fixture.send(&[message("3").build()?]).await?;
    assert_eq!(fixture.place("3").await?, Some(Place::Ready));
    Ok(())
}

/// A commit makes all its messages visible, in send order within a key.
pub async fn messages_of_one_transaction_keep_their_order<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let mut transaction = fixture.subject.begin().await?;
    for round in 0..10 {
        let batch: Vec<Message> = (0..10)
            .map(|n| message(&format!("{:03}", round * 10 + n)).key("k").build())
            .collect::<Result<_>>()?;
        transaction.send(&batch).await?;
    }
    transaction.commit().await?;
    let ids = fixture.owner().await?.ids().await?;
    let sent: Vec<String> = (0..100).map(|n| format!("{n:03}")).collect();
    assert_eq!(ids, sent);
    Ok(())
}

/// Source and id are unique together while the message is in the outbox.
pub async fn a_second_send_of_a_pair_is_refused<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&[message("1").build()?]).await?;
    if has(Capability::Transactions) {
        let mut transaction = fixture.subject.begin().await?;
        let error = transaction.send(&[message("1").body("other").build()?]).await.err();
        assert_eq!(error.map(|e| e.kind()), Some(ErrorKind::Duplicate));
        transaction.rollback().await?;
    }
    let error = fixture.store.admin().send_all(&[message("1").build()?]).await.err();
    assert_eq!(error.map(|e| e.kind()), Some(ErrorKind::Duplicate));
    assert_eq!(fixture.owner().await?.ids().await?, ["1"]);
    Ok(())
}

/// Source and id stay unique after the publish, until the horizon passes.
pub async fn a_second_send_is_refused_after_the_publish_too<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&[message("1").build()?]).await?;
    let owner = fixture.owner().await?;
    assert_eq!(owner.drain().await?, ["1"]);
    if has(Capability::Transactions) {
        let mut transaction = fixture.subject.begin().await?;
        let error = transaction.send(&[message("1").build()?]).await.err();
        assert_eq!(error.map(|e| e.kind()), Some(ErrorKind::Duplicate));
        drop(transaction);
    }
    let error = fixture.store.admin().send_all(&[message("1").build()?]).await.err();
    assert_eq!(error.map(|e| e.kind()), Some(ErrorKind::Duplicate));
    assert!(owner.ids().await?.is_empty());
    Ok(())
}

/// A duplicate source and id within one batch fails the whole batch.
pub async fn a_pair_twice_in_one_command_is_refused<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let batch = [message("1").build()?, message("2").build()?, message("1").build()?];
    let error = fixture.store.admin().send_all(&batch).await.err();
    assert_eq!(error.map(|e| e.kind()), Some(ErrorKind::Duplicate));
    assert!(fixture.owner().await?.ids().await?.is_empty());
    fixture.send(&batch[..2]).await?;
    assert_eq!(fixture.store.admin().stats().await?.pending, 2);
    Ok(())
}

/// Ids are unique only within a source.
pub async fn two_sources_may_use_the_same_id<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let other = Message::builder("other", "suite.topic").id("1").build()?;
    fixture.send(&[message("1").build()?, other]).await?;
    assert_eq!(fixture.owner().await?.ids().await?, ["1", "1"]);
    assert_eq!(fixture.store.admin().find("1", None).await?.len(), 2);
    assert_eq!(fixture.store.admin().find("1", Some(SOURCE)).await?.len(), 1);
    Ok(())
}

/// Of concurrent sends with the same source and id, one succeeds and the rest get `Duplicate`.
pub async fn one_pair_sent_at_once_is_one_message<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let mut tasks = tokio::task::JoinSet::new();
    for n in 0..6 {
        let store = fixture.subject.open().await?;
        let sent = message("1").body(n.to_string()).build()?;
        tasks.spawn(async move { store.admin().send_all(&[sent]).await });
    }
    let mut won = 0;
    while let Some(ended) = tasks.join_next().await {
        match ended {
            Ok(Ok(())) => won += 1,
            Ok(Err(error)) => assert_eq!(error.kind(), ErrorKind::Duplicate, "{error}"),
            Err(panicked) => panic!("a sender ended badly: {panicked}"),
        }
    }
    assert_eq!(won, 1);
    assert_eq!(fixture.owner().await?.ids().await?, ["1"]);
    Ok(())
}

/// The admin API's send is atomic.
pub async fn an_admin_send_is_all_or_none<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&[message("7").build()?]).await?;
    let batch: Vec<Message> =
        (0..10).map(|n| message(&n.to_string()).build()).collect::<Result<_>>()?;
    let error = fixture.store.admin().send_all(&batch).await.err();
    assert_eq!(error.map(|e| e.kind()), Some(ErrorKind::Duplicate));
    assert_eq!(fixture.store.admin().stats().await?.pending, 1);
    fixture.store.admin().send_all(&batch[..7]).await?;
    assert_eq!(fixture.store.admin().stats().await?.pending, 8);
    Ok(())
}

/// One call can send zero messages or thousands.
pub async fn a_send_takes_none_or_thousands<S: OutboxSubject>() -> Result<()> {
    let count = volume(30, 5_000);
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&[]).await?;
    fixture.store.admin().send_all(&[]).await?;
    assert_eq!(fixture.store.admin().stats().await?.pending, 0);
    let many: Vec<Message> =
        (0..count).map(|n| message(&format!("{n:05}")).key("k").build()).collect::<Result<_>>()?;
    fixture.send(&many).await?;
    let owner = fixture.owner().await?;
    let drained = owner.drain().await?;
    assert_eq!(drained.len(), many.len());
    assert!(drained.is_sorted(), "a key keeps its order");
    assert_eq!(fixture.store.admin().stats().await?.published, count as u64);
    Ok(())
}

/// A send whose source and id are in use by an open transaction waits, or gets a retryable error.
/// It succeeds if that transaction rolls back, and gets `Duplicate` if it commits.
pub async fn a_pair_of_a_running_transaction_is_decided_by_its_end<S: OutboxSubject>() -> Result<()>
{
    for commits in [false, true] {
        let fixture = Fixture::<S>::new().await?;
        let mut first = fixture.subject.begin().await?;
        first.send(&[message("1").body("first").build()?]).await?;
        let store = fixture.subject.open().await?;
        let second = [message("1").body("second").build()?];
        let waiting = tokio::spawn(async move {
            loop {
                match store.admin().send_all(&second).await {
                    Err(error)
                        if matches!(error.kind(), ErrorKind::Conflict | ErrorKind::Locked) => {}
                    ended => return ended,
                }
                tokio::task::yield_now().await;
            }
        });
        tokio::time::sleep(SHORT).await;
        assert!(!waiting.is_finished(), "nothing is decided yet");
        if commits {
            first.commit().await?;
        } else {
            first.rollback().await?;
        }
        let kind = joined(waiting.await).err().map(|error| error.kind());
        assert_eq!(kind, commits.then_some(ErrorKind::Duplicate));
        let row = fixture.owner().await?.row("1").await?;
        let Content::Message(found) = row.content else { panic!("it decodes") };
        let expected = if commits { "first" } else { "second" };
        assert_eq!(found.body().as_ref(), expected.as_bytes());
        assert_eq!(fixture.store.admin().stats().await?.pending, 1);
    }
    Ok(())
}

/// A publish that another process settles does not disturb a running transaction.
pub async fn a_running_transaction_and_a_relay_do_not_disturb_each_other<S: OutboxSubject>()
-> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let owner = fixture.owner().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let seen = owner.row("1").await?;
    let mut transaction = fixture.subject.begin().await?;
    transaction.send(&[message("2").key("k").build()?]).await?;
    if S::facts().one_writer {
        transaction.commit().await?;
        owner.settle(&seen, published(false)).await?;
    } else {
        // Settling does not wait for the open transaction.
        owner.settle(&seen, published(false)).await?;
        transaction.commit().await?;
    }
    assert_eq!(owner.drain().await?, ["2"]);
    Ok(())
}
