//! The bounded reads behind the admin API.

use std::collections::BTreeSet;
use std::time::Duration;

use sendoff_core::store::{
    Ask, Content, MessageFilter, OutboxAdmin, Outcome, ParkedFor, PauseScope, Place,
    PublishFailure, QuarantineGroup, RetainedPage, Retention, WaitsFor,
};
use sendoff_core::{ErrorKind, Message, PublishError, Result};

use super::fixture::{Fixture, LONG, SHORT, SOURCE, message, published, quarantined, retry};
use crate::cases::scaled;
use crate::outbox::OutboxSubject;

/// Paging finds every match once, however few rows a page may hold or scan.
pub async fn browsing_is_paged_and_bounded<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("a", &["1", "2", "3"]).await?;
    fixture.send_keyed("b", &["4", "5"]).await?;
    fixture.send_keyed("c", &["6"]).await?;
    let (admin, owner) = (fixture.store.admin(), fixture.owner().await?);
    for (id, outcome) in [("1", quarantined()), ("4", quarantined()), ("6", published(false))] {
        owner.settle(&owner.row(id).await?, outcome).await?;
    }
    let first_seq = admin.quarantined(0, 1).await?[0].seq;
    let group = QuarantineGroup::new("permanent".to_owned(), 2, 3, first_seq);
    assert_eq!(admin.quarantine_groups(10).await?, [group]);
    assert_eq!(admin.quarantine_groups(1).await?[0].messages, 1);
    let activity = admin.activity().await?;
    assert!(activity.published.is_none_or(|count| count == 1));
    assert!(activity.relays.is_none_or(|all| all[0].lanes == u64::from(S::facts().lanes)));

    let mut filter = MessageFilter::default();
    (filter.quarantined, filter.reason) = (true, Some("permanent".to_owned()));
    let page = admin.browse(&filter).await?;
    let held: Vec<_> = page.messages.iter().map(|one| (&*one.status.id, one.held)).collect();
    assert_eq!((held, page.next_after), (vec![("1", 2), ("4", 1)], None));
    filter.topic = Some("another".to_owned());
    assert!(admin.browse(&filter).await?.messages.is_empty());

    // A store that keeps the default lists only its quarantine.
    if let Err(error) = admin.browse(&MessageFilter::default()).await {
        assert!(error.kind() == ErrorKind::Invalid && error.to_string().contains("only by id"));
        return fixture.skip_without("browse");
    }
    for (rows_max, scan_max, expected) in [(1, 100, ["4", "5", ""]), (100, 2, ["", "4", "5"])] {
        let mut filter = MessageFilter::default();
        (filter.key, filter.rows_max, filter.scan_max) = (Some("b".to_owned()), rows_max, scan_max);
        for (number, expected) in (1..).zip(expected) {
            let page = admin.browse(&filter).await?;
            let ids: String = page.messages.iter().map(|one| &*one.status.id).collect();
            assert_eq!((&*ids, page.next_after.is_none()), (expected, number == 3));
            if ids == "5" {
                let status = &page.messages[0].status;
                assert_eq!((status.place, status.held_behind.as_deref()), (Place::Held, Some("4")));
            }
            filter.after = page.next_after.unwrap_or(0);
        }
    }
    Ok(())
}

/// A store that retains messages records each relay's target, so it can list that too.
pub async fn relays_are_listed_with_their_version_and_target<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let relay = fixture.relay().await?;
    let mut request = relay.request(LONG, Ask::Share);
    request.target = Some("nats://broker/orders".to_owned());
    relay.store.outbox().lease(&request).await?;
    // A store that keeps the default lists no relays.
    let Some(relays) = fixture.store.admin().activity().await?.relays else {
        return fixture.skip_without("activity");
    };
    let listed: Vec<_> = relays.iter().map(|one| (one.version.is_some(), &one.target)).collect();
    assert_eq!(listed, [(true, &request.target)]);
    Ok(())
}

/// Whether the store lists more than its quarantine, which is all that the default does.
async fn lists_states(admin: &dyn OutboxAdmin) -> bool {
    !admin.browse(&MessageFilter::default()).await.is_err_and(|e| e.kind() == ErrorKind::Invalid)
}

fn in_state(state: Place) -> MessageFilter {
    let mut filter = MessageFilter::default();
    filter.state = Some(state);
    filter
}

/// The sorted ids on all pages. The cursor travels as text.
async fn all_ids(admin: &dyn OutboxAdmin, mut filter: MessageFilter) -> Result<Vec<String>> {
    let mut ids = Vec::new();
    loop {
        let page = admin.browse(&filter).await?;
        ids.extend(page.messages.into_iter().map(|one| one.status.id));
        let Some(next) = page.next else { break };
        assert_ne!(next, filter.cursor(), "each page moves on");
        filter.continue_after(next.to_string().parse()?);
    }
    ids.sort();
    Ok(ids)
}

/// The messages of [`in_every_state`]. Those with the same first letter share a key.
const STATES: [(Place, &[&str]); 7] = [
    (Place::Ready, &["a1", "a2", "b1", "overdue"]),
    (Place::DueLater, &["later"]),
    (Place::Retrying, &["n1", "r1"]),
    (Place::Held, &["p2", "q2", "r2", "r3"]),
    (Place::Postponed, &["e1", "t1"]),
    (Place::Paused, &["p1"]),
    (Place::Quarantined, &["q1"]),
];

async fn in_every_state<S: OutboxSubject>() -> Result<Fixture<S>> {
    let fixture = Fixture::<S>::new().await?;
    let mut messages = Vec::new();
    for id in ["a1", "a2", "b1", "e1", "n1", "p1", "p2", "q1", "q2", "r1", "r2", "r3", "t1"] {
        let topic = if id.ends_with('1') { "orders.placed" } else { "orders.eu.paid" };
        let builder = Message::builder(SOURCE, topic).id(id).key(&id[..1]);
        messages.push(builder.header("trace", id).build()?);
    }
    fixture.send(&messages).await?;
    let (paused, ended) = (PauseScope::key("p")?, PauseScope::key("e")?);
    fixture.store.pauses()?.pause(&paused, "audit").await?;
    let parked = |reason: ParkedFor| Outcome::Parked { mark: reason.mark().into() };
    let passed = Outcome::Retry { after: LONG, error: "Busy".into(), attempts: 1, holds: false };
    let owner = fixture.owner().await?;
    for (id, outcome) in [
        ("e1", parked(ParkedFor::Pause(ended))),
        ("n1", passed),
        ("p1", parked(ParkedFor::Pause(paused))),
        ("q1", quarantined()),
        ("r1", retry(LONG)),
        ("t1", parked(ParkedFor::Target("mail".to_owned()))),
    ] {
        let row = owner.row(id).await?;
        if let Outcome::Retry { error, .. } = &outcome {
            let error = PublishError::failed(error).with_response(b"no stock");
            owner
                .store
                .outbox()
                .record_failures(&[PublishFailure::new(row.seq, 1, &error)])
                .await?;
        }
        owner.settle(&row, outcome).await?;
    }
    // Settling a blocker may already have held its followers.
    for row in owner.rows().await?.iter().filter(|row| matches!(row.content, Content::Blocked)) {
        owner.settle(row, Outcome::Held).await?;
    }
    let later = message("later").due_at(fixture.time_in(LONG).await?).build()?;
    let overdue = message("overdue").due_at(fixture.time_in(SHORT).await?).build()?;
    fixture.send(&[later, overdue]).await?;
    fixture.subject.pass(SHORT * 2).await;
    Ok(fixture)
}

/// Listings, counts and holders agree with each message's own state, whatever the page's bounds.
pub async fn messages_are_listed_and_counted_by_state<S: OutboxSubject>() -> Result<()> {
    let fixture = in_every_state::<S>().await?;
    let admin = &*fixture.store.admin();
    if !lists_states(admin).await {
        return fixture.skip_without("browse");
    }
    let counts = admin.count_messages(&MessageFilter::default()).await?;
    for (state, ids) in STATES {
        for (rows_max, scan_max) in [(1, 100), (100, 1)] {
            let mut filter = in_state(state);
            (filter.rows_max, filter.scan_max) = (rows_max, scan_max);
            assert_eq!(all_ids(admin, filter).await?, ids, "{state}, {rows_max} per page");
        }
        assert_eq!(counts.of(state), ids.len() as u64, "{state}");
        assert_eq!(fixture.place(ids[0]).await?, Some(state));
    }
    assert_eq!(counts.capped, []);
    let paid = counts.groups.iter().filter(|group| group.topic == "orders.eu.paid");
    let paid: Vec<_> = paid.map(|group| (group.state, group.messages)).collect();
    assert_eq!(paid, [(Place::Ready, 1), (Place::Held, 4)]);
    let (mut capped, exact) = (admin.stats_up_to(100).await?, admin.stats().await?);
    capped.oldest_due_ms = exact.oldest_due_ms;
    assert_eq!(capped, exact);
    for holder in admin.holders(10).await? {
        assert_eq!(Some(holder.place), fixture.place(&holder.id).await?, "{}", holder.id);
    }

    let mut filter = MessageFilter::default();
    filter.topics = Some("orders.*.paid".parse()?);
    assert_eq!(all_ids(admin, filter.clone()).await?, ["a2", "p2", "q2", "r2", "r3"]);
    (filter.state, filter.key, filter.rows_max) = (Some(Place::Held), Some("r".to_owned()), 1);
    assert_eq!(all_ids(admin, filter.clone()).await?, ["r2", "r3"]);
    assert_eq!(admin.count_messages(&filter).await?.total(), 2);
    for (error, ids) in [("bUSY", &["n1"][..]), ("the target", &["q1", "r1"]), ("%", &[])] {
        let mut filter = MessageFilter::default();
        filter.error = Some(error.to_owned());
        assert_eq!(all_ids(admin, filter).await?, ids);
    }
    let mut filter = in_state(Place::Retrying);
    for id in ["r1", "a1"] {
        filter.seqs.extend(fixture.find(id).await?.and_then(|status| status.seq));
    }
    assert_eq!(all_ids(admin, filter).await?, ["r1"]);
    Ok(())
}

/// The details name the real cause, also before a relay has held or parked the message.
pub async fn details_say_what_a_message_waits_for<S: OutboxSubject>() -> Result<()> {
    let fixture = in_every_state::<S>().await?;
    fixture.send_keyed("q", &["q3"]).await?;
    fixture.store.pauses()?.pause(&PauseScope::key("b")?, "").await?;
    let (admin, pauses) = (fixture.store.admin(), fixture.store.pauses()?.pauses().await?);
    let details = async |id: &str| {
        let seq = fixture.find(id).await?.and_then(|status| status.seq);
        admin.details(seq.unwrap_or(0)).await
    };
    // A store that keeps the default has no details.
    if !lists_states(&*admin).await {
        return fixture.skip_without("details");
    }
    let Some(failing) = details("r1").await? else { panic!("r1 has no details") };
    assert_eq!((failing.message.held, &failing.headers), (2, &vec![("trace".into(), "r1".into())]));
    let errors: Vec<&str> = failing.attempts.iter().map(|attempt| &*attempt.error).collect();
    assert_eq!(
        (errors, failing.response.as_deref()),
        (vec!["the target said no"], Some("no stock"))
    );
    assert!(details("q1").await?.is_some_and(|details| details.quarantined_at.is_some()));
    assert!(details("absent").await?.is_none());
    for (id, sentence) in [
        ("a1", "Waiting for its turn at relay "),
        ("b1", "Waiting for the pause of key b to end."),
        ("later", "Waiting for its due time, "),
        ("p1", "Waiting for the pause of key p to end (audit)."),
        ("q1", "Waiting for an operator "),
        ("q3", "Waiting for message q1, which has the same key and is quarantined."),
        ("r1", "Waiting for its next attempt, "),
        ("r3", "Waiting for message r1, which has the same key and is retrying."),
        ("t1", "Waiting for target mail, "),
    ] {
        let cause = details(id).await?.map(|details| details.waits_for(&pauses, None));
        let cause = cause.unwrap_or(WaitsFor::Nothing).to_string();
        assert!(cause.starts_with(sentence), "{id}: {cause}");
    }
    Ok(())
}

/// Delayed messages do not hide a failing one, even if they are all older and due sooner.
pub async fn a_failing_message_is_found_among_delayed_ones<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let admin = &*fixture.store.admin();
    if !lists_states(admin).await {
        return fixture.skip_without("browse");
    }
    let (total, due_at) = (scaled(300, 10_000), fixture.time_in(LONG).await?);
    let delayed = (0..total).map(|n| message(&n.to_string()).due_at(due_at).build());
    fixture.send(&delayed.collect::<Result<Vec<_>>>()?).await?;
    fixture.send_keyed("k", &["failing"]).await?;
    let owner = fixture.owner().await?;
    owner.settle(&owner.row("failing").await?, retry(LONG * 2)).await?;

    let mut filter = in_state(Place::Retrying);
    filter.scan_max = 50;
    let page = admin.browse(&filter).await?;
    let found: Vec<&str> = page.messages.iter().map(|one| &*one.status.id).collect();
    assert_eq!(found, ["failing"]);
    assert_eq!(admin.stats_up_to(50).await?.retrying, 1);
    filter.state = None;
    let counts = admin.count_messages(&filter).await?;
    assert!(counts.capped.contains(&Place::DueLater) && counts.of(Place::DueLater) < total as u64);
    assert_eq!(counts.of(Place::Retrying), 1);

    filter.key = Some("k".to_owned());
    let page = admin.browse(&filter).await?;
    assert!(page.capped && page.messages.is_empty() && page.next.is_some());
    let mut filter = in_state(Place::DueLater);
    filter.rows_max = 70;
    let ids = all_ids(admin, filter).await?;
    assert_eq!((ids.len(), ids.iter().collect::<BTreeSet<_>>().len()), (total, total));
    Ok(())
}

/// A count that is too low must reach the cap, or views would show it as exact.
pub async fn retrying_and_overdue_messages_do_not_lower_the_delayed_count<S: OutboxSubject>()
-> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let (due_at, past) = (fixture.time_in(LONG * 2).await?, fixture.time_in(Duration::ZERO).await?);
    fixture.send_keyed("k", &["failing"]).await?;
    let owner = fixture.owner().await?;
    owner.settle(&owner.row("failing").await?, retry(LONG)).await?;
    let timed = (0..20).map(|n| message(&n.to_string()).key("k").due_at(due_at).build());
    let overdue = (20..25).map(|n| message(&n.to_string()).due_at(past).build());
    fixture.send(&timed.chain(overdue).collect::<Result<Vec<_>>>()?).await?;

    let stats = fixture.store.admin().stats_up_to(10).await?;
    assert!(stats.pending - stats.due >= 10, "{stats:?}");
    assert_eq!((stats.due, stats.retrying), (6, 1));
    Ok(())
}

/// Published messages are searched newest first, and a scan that stops early can be continued.
pub async fn retained_messages_are_searched_newest_first<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let (admin, owner) = (fixture.store.retention()?, fixture.owner().await?);
    admin.set_retention(Retention::KeepFor(Duration::from_secs(3_600))).await?;
    for (key, ids) in [("a", ["1", "2"]), ("b", ["3", "4"])] {
        fixture.send_keyed(key, &ids).await?;
        owner.drain().await?;
    }
    // A store that keeps the default finds them only by id.
    if admin.newest_kept(None, 1).await.is_err_and(|error| error.kind() == ErrorKind::Invalid) {
        return fixture.skip_without("newest_kept");
    }
    let mut filter = MessageFilter::default();
    (filter.key, filter.topics) = (Some("a".to_owned()), Some("suite.*".parse()?));
    (filter.rows_max, filter.scan_max) = (1, 2);
    let mut before = None;
    for expected in [("", true), ("2", false), ("1", false), ("", false)] {
        let page = RetainedPage::read(&*admin, &filter, before).await?;
        let ids: String = page.messages.iter().map(|one| &*one.id).collect();
        assert_eq!((&*ids, page.capped), expected);
        before = page.next;
    }
    assert_eq!(before, None);
    Ok(())
}
