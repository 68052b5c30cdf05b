//! Retention of published messages, resending them, and listing recent messages.

use std::time::Duration;

use sendoff_core::message::TopicPattern;
use sendoff_core::store::{
    Place, Resend, Resending, Resent, RetainedMessage, RetainedQuery, Retention, Wanted,
};
use sendoff_core::{Error, ErrorKind, Message, Result};

use super::fixture::{Fixture, Owner, message, published, quarantined, retry};
use crate::outbox::OutboxSubject;

const HOUR: Duration = Duration::from_secs(3_600);

/// Returns all retained messages, in order of first publish.
async fn retained<S: OutboxSubject>(fixture: &Fixture<S>) -> Result<Vec<RetainedMessage>> {
    fixture
        .store
        .retention()?
        .kept(&RetainedQuery { rows_max: 10_000, ..RetainedQuery::default() })
        .await
}

async fn retained_ids<S: OutboxSubject>(fixture: &Fixture<S>) -> Result<Vec<String>> {
    Ok(retained(fixture).await?.into_iter().map(|message| message.id).collect())
}

async fn with_retention<S: OutboxSubject>() -> Result<(Fixture<S>, Owner)> {
    let fixture = Fixture::<S>::new().await?;
    fixture.store.retention()?.set_retention(Retention::KeepFor(HOUR)).await?;
    let owner = fixture.owner().await?;
    Ok((fixture, owner))
}

async fn resend<S: OutboxSubject>(fixture: &Fixture<S>, wanted: Wanted) -> Result<Resending> {
    let mut resend = Resend::new(wanted);
    let admin = &*fixture.store.retention()?;
    while resend.step(admin).await? {}
    Ok(*resend.progress())
}

/// Retention is off by default, and the setting is persistent.
pub async fn retention_is_off_by_default<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    assert_eq!(fixture.store.retention()?.retention().await?, Retention::DeleteBehind);
    let owner = fixture.owner().await?;
    fixture.send_keyed("k", &["1"]).await?;
    owner.drain().await?;
    fixture.store.retention()?.set_retention(Retention::KeepFor(HOUR * 5)).await?;
    fixture.send_keyed("k", &["2"]).await?;
    owner.drain().await?;
    let other = fixture.subject.open().await?;
    assert_eq!(other.retention()?.retention().await?, Retention::KeepFor(HOUR * 5));
    other.retention()?.set_retention(Retention::DeleteBehind).await?;
    fixture.send_keyed("k", &["3"]).await?;
    owner.drain().await?;
    assert_eq!(fixture.store.retention()?.retention().await?, Retention::DeleteBehind);
    assert_eq!(retained_ids(&fixture).await?, ["2"], "it stays until its time is over");
    assert_eq!(fixture.store.admin().stats().await?.published, 3);
    Ok(())
}

/// An out-of-range retention period is rejected and changes nothing.
pub async fn a_time_that_is_out_of_range_is_refused<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    for time in [Duration::ZERO, Duration::from_secs(59), HOUR * 24 * 3_651] {
        let refused = fixture.store.retention()?.set_retention(Retention::KeepFor(time)).await;
        assert_eq!(refused.err().map(|error| error.kind()), Some(ErrorKind::Invalid), "{time:?}");
    }
    assert_eq!(fixture.store.retention()?.retention().await?, Retention::DeleteBehind);
    Ok(())
}

/// A retained message records its metadata, attempts and publish order.
pub async fn a_published_message_is_retained_in_full<S: OutboxSubject>() -> Result<()> {
    let (fixture, mut owner) = with_retention::<S>().await?;
    let mut request = owner.request(HOUR, sendoff_core::store::Ask::Share);
    request.target = Some("memory:target".to_owned());
    owner.lanes = owner.store.outbox().lease(&request).await?.lanes;
    let before = fixture.subject.now().await?;
    fixture.send(&[message("1").key("k").header("a", "b").body("body").build()?]).await?;
    fixture.send_keyed("k", &["2"]).await?;
    let row = owner.row("1").await?;
    owner.settle(&row, retry(Duration::ZERO)).await?;
    owner.hold_blocked(0).await?;
    let row = fixture.eventually("its retry", || owner.seen("1")).await?;
    owner.settle(&row, published(true)).await?;
    owner.drain().await?;
    let retained = retained(&fixture).await?;
    assert_eq!(retained.len(), 2);
    let first = &retained[0];
    assert_eq!((first.id.as_str(), retained[1].id.as_str()), ("1", "2"));
    assert_eq!((first.source.as_str(), first.topic.as_str()), ("suite", "suite.topic"));
    assert_eq!((first.key.as_deref(), first.body_bytes, first.attempts), (Some("k"), 4, 1));
    assert_eq!(first.target.as_deref(), Some("memory:target"));
    assert_eq!((first.mark.seq, first.mark.published_at), (row.seq, first.published_at));
    let early = before.checked_sub(Duration::from_secs(1)).unwrap_or(before);
    assert!(first.sent_at >= early && first.published_at >= first.sent_at, "{first:?}");
    assert_eq!(fixture.place("1").await?, Some(Place::Gone));
    Ok(())
}

/// A discarded message was not published, so it is not retained.
pub async fn a_discarded_message_is_not_retained<S: OutboxSubject>() -> Result<()> {
    let (fixture, owner) = with_retention::<S>().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let row = owner.row("1").await?;
    owner.settle(&row, quarantined()).await?;
    fixture.store.admin().discard(&sendoff_core::store::Which::All).await?;
    assert!(retained_ids(&fixture).await?.is_empty());
    Ok(())
}

/// A late publish is retained. A publish that two relays record is retained once.
pub async fn a_publish_recorded_by_two_relays_is_retained_once<S: OutboxSubject>() -> Result<()> {
    let (fixture, owner) = with_retention::<S>().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let row = owner.row("1").await?;
    fixture.lapse(&owner).await?;
    let next = fixture.owner().await?;
    let first = owner.settle(&row, published(false)).await?;
    assert_eq!((first.published, first.fenced.len()), (1, 1));
    assert_eq!(next.settle(&row, published(false)).await?.published, 0);
    assert_eq!(retained_ids(&fixture).await?, ["1"]);
    Ok(())
}

/// Resent messages keep their source, id, content and order, and get new positions.
pub async fn retained_messages_are_resent_unchanged<S: OutboxSubject>() -> Result<()> {
    let (fixture, owner) = with_retention::<S>().await?;
    let body: Vec<u8> = (0..=255).collect();
    fixture.send(&[message("1").key("k").header("a", "ü").body(body.clone()).build()?]).await?;
    fixture.send_keyed("k", &["2", "3"]).await?;
    let due = fixture.time_in(Duration::ZERO).await?;
    fixture.send(&[message("due").due_at(due).build()?]).await?;
    let first_seq = owner.row("1").await?.seq;
    fixture.eventually("it is due", || owner.seen("due")).await?;
    owner.drain().await?;
    let done = resend(&fixture, Wanted::default()).await?;
    assert_eq!((done.wanted, done.resent), (4, Resent { sent: 4, ..Resent::default() }));
    let rows = owner.rows().await?;
    let row = owner.row("1").await?;
    assert!(row.seq > first_seq, "a new position");
    let sendoff_core::store::Content::Message(again) = &row.content else {
        return Err(Error::invalid("fetching", "it does not decode"));
    };
    assert_eq!((again.source(), again.key(), &again.body()[..]), ("suite", Some("k"), &body[..]));
    assert_eq!(again.headers().get("a"), Some("ü"));
    assert_eq!(again.due_at(), None, "it is due at once");
    assert_eq!((rows.len(), fixture.store.admin().stats().await?.pending), (4, 4));
    let of_key: Vec<String> = owner.drain().await?.into_iter().filter(|id| id != "due").collect();
    assert_eq!(of_key, ["1", "2", "3"]);
    assert_eq!(retained_ids(&fixture).await?.len(), 4, "they are not retained twice");
    Ok(())
}

/// A resend skips messages already in the outbox. A retained source and id cannot be reused.
pub async fn what_waits_already_is_not_sent_again<S: OutboxSubject>() -> Result<()> {
    let (fixture, owner) = with_retention::<S>().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    owner.drain().await?;
    let two = Wanted { id: Some("2".to_owned()), ..Wanted::default() };
    assert_eq!(resend(&fixture, two).await?.resent.sent, 1);
    let all = resend(&fixture, Wanted::default()).await?;
    assert_eq!(all.resent, Resent { sent: 1, waiting: 1, gone: 0 });
    let refused = fixture.store.admin().send_all(&[message("1").build()?]).await;
    assert_eq!(refused.err().map(|error| error.kind()), Some(ErrorKind::Duplicate));
    let mut drained = owner.drain().await?;
    drained.sort_unstable();
    assert_eq!(drained, ["1", "2"]);
    let refused = fixture.store.admin().send_all(&[message("1").build()?]).await;
    assert_eq!(refused.err().map(|error| error.kind()), Some(ErrorKind::Duplicate));
    Ok(())
}

/// A resent message of a key that is held waits its turn.
pub async fn a_resent_message_joins_the_order_of_its_key<S: OutboxSubject>() -> Result<()> {
    let (fixture, owner) = with_retention::<S>().await?;
    fixture.send_keyed("k", &["1"]).await?;
    owner.drain().await?;
    fixture.send_keyed("k", &["2"]).await?;
    let row = owner.row("2").await?;
    owner.settle(&row, quarantined()).await?;
    assert_eq!(resend(&fixture, Wanted::default()).await?.resent.sent, 1);
    owner.hold_blocked(1).await?;
    fixture.store.admin().requeue(&sendoff_core::store::Which::All).await?;
    fixture.eventually("it comes back", || owner.seen("2")).await?;
    assert_eq!(owner.drain_holding().await?, ["2", "1"]);
    Ok(())
}

/// A resend can filter by time range, topic, key and id, take a limit, and start from a cursor.
pub async fn a_resend_selects_by_its_filters<S: OutboxSubject>() -> Result<()> {
    let (fixture, owner) = with_retention::<S>().await?;
    for (id, topic, key) in [
        ("1", "orders.eu", "a"),
        ("2", "orders.us", "b"),
        ("3", "bills.eu", "a"),
        ("4", "orders.eu", "b"),
    ] {
        fixture.send(&[Message::builder("suite", topic).id(id).key(key).build()?]).await?;
        owner.drain().await?;
        fixture.subject.pass(Duration::from_millis(5)).await;
    }
    let all = retained(&fixture).await?;
    assert_eq!(all.len(), 4);
    let (second, fourth) = (all[1].published_at, all[3].published_at);
    let topic = |text: &str| text.parse::<TopicPattern>().map(Some);
    let key = |text: &str| Some(text.to_owned());
    let cases = [
        (Wanted { from: Some(second), until: Some(fourth), ..Wanted::default() }, 2, "2"),
        (Wanted { topic: topic("orders.*")?, limit: Some(2), ..Wanted::default() }, 2, "1"),
        (Wanted { topic: topic("*.eu")?, key: key("b"), ..Wanted::default() }, 1, "4"),
        (Wanted { id: key("3"), ..Wanted::default() }, 1, "3"),
        (Wanted { after: Some(all[2].mark), ..Wanted::default() }, 1, "4"),
        (Wanted { key: key("nobody"), ..Wanted::default() }, 0, ""),
        (Wanted { limit: Some(0), ..Wanted::default() }, 0, ""),
    ];
    for (wanted, count, first) in cases {
        let mut dry = Resend::new(wanted.clone()).dry();
        while dry.step(&*fixture.store.retention()?).await? {}
        assert_eq!((dry.progress().wanted, dry.progress().resent.sent), (count, 0), "{wanted:?}");
        assert_eq!(fixture.store.admin().stats().await?.pending, 0, "a dry run sends nothing");
        let done = resend(&fixture, wanted.clone()).await?;
        assert_eq!(done.resent.sent, count, "{wanted:?}");
        let sent = owner.rows().await?;
        let lowest = sent.iter().min_by_key(|row| row.seq).and_then(super::fixture::id_of);
        assert_eq!(lowest.unwrap_or_default(), first, "{wanted:?}");
        owner.drain().await?;
    }
    Ok(())
}

/// A multi-step resend that is stopped and resumed sends every message once, in order.
pub async fn a_stopped_resend_resumes_after_its_cursor<S: OutboxSubject>() -> Result<()> {
    let (fixture, owner) = with_retention::<S>().await?;
    let ids: Vec<String> = (0..2_300).map(|n| format!("{n:04}")).collect();
    for part in ids.chunks(500) {
        let part: Vec<&str> = part.iter().map(String::as_str).collect();
        fixture.send_keyed("k", &part).await?;
        owner.drain().await?;
    }
    let mut first = Resend::new(Wanted::default());
    assert!(first.step(&*fixture.store.retention()?).await?, "there is more");
    let progress = *first.progress();
    assert!(progress.resent.sent > 0 && progress.resent.sent < 2_300);
    let rest = Wanted { after: progress.after, ..Wanted::default() };
    let rest = resend(&fixture, rest).await?;
    assert_eq!(progress.resent.sent + rest.resent.sent, 2_300);
    assert_eq!(rest.resent.waiting, 0);
    assert_eq!(owner.drain().await?, ids);
    Ok(())
}

/// Recent messages are listed in send order, with their status.
pub async fn recent_messages_are_listed<S: OutboxSubject>() -> Result<()> {
    let (fixture, owner) = with_retention::<S>().await?;
    assert!(fixture.store.tail()?.recent(10).await?.is_empty());
    fixture.send(&[message("1").key("k").body("12345").build()?]).await?;
    owner.drain().await?;
    fixture.store.retention()?.set_retention(Retention::DeleteBehind).await?;
    fixture.send_keyed("x", &["2"]).await?;
    owner.drain().await?;
    fixture.send_keyed("k", &["3"]).await?;
    let row = owner.row("3").await?;
    owner.settle(&row, quarantined()).await?;
    fixture.send(&[message("4").body("abcdef").build()?]).await?;
    let recent = fixture.store.tail()?.recent(10).await?;
    let listed: Vec<_> = recent
        .iter()
        .map(|one| (one.id.as_str(), one.place, one.topic.as_str(), one.body_bytes))
        .collect();
    assert_eq!(
        listed,
        [
            ("1", Place::Gone, "suite.topic", Some(5)),
            ("2", Place::Gone, "", None),
            ("3", Place::Quarantined, "suite.topic", Some(0)),
            ("4", Place::Ready, "suite.topic", Some(6)),
        ]
    );
    assert!(recent.iter().is_sorted_by_key(|one| one.seq), "{recent:?}");
    assert!(recent.iter().all(|one| one.seq.is_some()), "each has a position");
    let last = fixture.store.tail()?.recent(1).await?;
    assert_eq!((last.len(), last[0].id.as_str()), (1, "4"));
    let seqs: Vec<i64> = recent.iter().filter_map(|one| one.seq).collect();
    let bodies = fixture.store.tail()?.bodies(&seqs, 4).await?;
    let beginning = bodies.iter().find(|(seq, _)| Some(*seq) == last[0].seq);
    assert_eq!(beginning.map(|(_, body)| &body[..]), Some(&b"abcd"[..]));
    assert_eq!(bodies.len(), 2, "of those that are there");
    let one = Wanted { id: Some("1".to_owned()), ..Wanted::default() };
    assert_eq!(resend(&fixture, one).await?.resent.sent, 1);
    let row = owner.row("4").await?;
    owner.settle(&row, published(false)).await?;
    owner.hold_blocked(1).await?;
    let last = fixture.store.tail()?.recent(1).await?;
    assert_eq!((last[0].id.as_str(), last[0].place), ("1", Place::Held), "under its new position");
    Ok(())
}
