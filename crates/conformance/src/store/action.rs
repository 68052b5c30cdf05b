//! Actions on unpublished messages, cancelling in a transaction, and the history of failures.

use std::sync::Arc;
use std::time::Duration;

use sendoff_core::memory::{Act, MemoryPublisher, On};
use sendoff_core::relay::RowLockRelay;
use sendoff_core::store::ActionOutcome::{
    Done, Gone, Held, InFlight, Internal, NotDelayed, Paused, Unchanged, Unsupported,
};
use sendoff_core::store::MessageAction::{Cancel, Discard, Quarantine, Retry};
use sendoff_core::store::{
    ActionOutcome, Ask, FailedAttempt, MessageAction, MessageRef, Outcome, ParkedFor, PauseScope,
    Place, PublishFailure, QUARANTINED_BY_OPERATOR, Which,
};
use sendoff_core::{PublishError, Result};

use super::PlainRow;
use super::fixture::{Fixture, LONG, Owner, SHORT, SOURCE, message, plain, quarantined, retry};
use crate::capability::{Capability, has};
use crate::outbox::OutboxSubject;

/// The ids of [`in_every_state`].
const IDS: [&str; 8] =
    ["ready", "delayed", "retrying", "held", "paused", "quarantined", "internal", "unknown"];

/// Sends a message in each state, with ids that end in `suffix`, and leaves no relay running.
async fn in_every_state<S: OutboxSubject>(fixture: &Fixture<S>, suffix: &str) -> Result<()> {
    let id = |name: &str| format!("{name}{suffix}");
    let due_at = fixture.time_in(LONG).await?;
    let mut messages = vec![message(&id("delayed")).due_at(due_at).build()?];
    for name in ["ready", "paused", "quarantined"] {
        messages.push(message(&id(name)).key(id(name)).build()?);
    }
    fixture.send(&messages).await?;
    fixture.send_keyed(suffix, &[&id("retrying"), &id("held")]).await?;
    let topic = "$sendoff.barrier.deadline".to_owned();
    fixture
        .subject
        .insert(PlainRow { topic, due_at: Some(due_at), ..plain(&id("internal")) })
        .await?;
    let pause = PauseScope::key(id("paused"))?;
    fixture.store.pauses()?.pause(&pause, "").await?;
    let parked = Outcome::Parked { mark: ParkedFor::Pause(pause).mark().into() };
    let owner = fixture.owner().await?;
    for (name, outcome) in
        [("retrying", retry(LONG)), ("paused", parked), ("quarantined", quarantined())]
    {
        owner.settle(&owner.row(&id(name)).await?, outcome).await?;
    }
    leave(&owner).await
}

async fn leave(owner: &Owner) -> Result<()> {
    let mut request = owner.request(LONG, Ask::Leave);
    request.release = std::mem::take(&mut request.keep);
    owner.store.outbox().lease(&request).await.map(drop)
}

/// Without a relay, each action has its documented outcome and effect in each state.
pub async fn each_action_applies_to_each_state<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let cases: [(MessageAction, [ActionOutcome; 8]); 4] = [
        (Retry, [Done, Done, Done, Held, Paused, Done, Internal, Gone]),
        (Quarantine, [Done, Done, Done, Done, Done, Unchanged, Internal, Gone]),
        (Discard, [Done, Done, Done, Done, Done, Done, Internal, Gone]),
        (
            Cancel,
            [NotDelayed, Done, NotDelayed, NotDelayed, NotDelayed, NotDelayed, Internal, Gone],
        ),
    ];
    for (action, expected) in cases {
        in_every_state(&fixture, action.as_str()).await?;
        let (mut messages, mut before) = (Vec::new(), Vec::new());
        for name in IDS {
            let id = format!("{name}{}", action.as_str());
            messages.push(fixture.reference(&id).await?);
            before.push(fixture.place(&id).await?);
        }
        let result = fixture.store.admin().act(action, &messages, Duration::ZERO).await?;
        assert_eq!(result.outcomes, expected, "{action:?}");
        let owner = fixture.owner().await?;
        let fetched = owner.ids().await?;
        for ((MessageRef { id, .. }, outcome), before) in messages.iter().zip(expected).zip(before)
        {
            let place = fixture.place(id).await?;
            match (outcome, action) {
                (Done, Retry) => assert!(fetched.contains(id), "{id} is due"),
                (Done, Quarantine) => assert_eq!(place, Some(Place::Quarantined), "{id}"),
                (Done, _) => assert!(matches!(place, None | Some(Place::Gone)), "{id}"),
                _ => assert_eq!(place, before, "{id}"),
            }
        }
        leave(&owner).await?;
    }
    // The seq now belongs to another message, as it may after a restore.
    let other = MessageRef::new(fixture.reference("readycancel").await?.seq, SOURCE, "other");
    assert_eq!(fixture.store.admin().act(Discard, &[other], SHORT).await?.outcomes, [Gone]);
    Ok(())
}

/// Every store can requeue and discard quarantined messages, and says if it can do no more.
pub async fn an_action_reaches_the_quarantine_on_every_store<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    let owner = fixture.owner().await?;
    for action in [Retry, Discard] {
        owner.settle(&owner.row("1").await?, quarantined()).await?;
        assert_eq!(fixture.act(action, "1").await?, Done, "{action:?}");
    }
    let expected = if has(Capability::Actions) { NotDelayed } else { Unsupported };
    assert_eq!(fixture.act(Cancel, "2").await?, expected);
    assert_eq!(owner.drain().await?, ["2"]);
    Ok(())
}

/// A row in a leased lane is removed only once its relay has parked it or lost the lease.
pub async fn a_leased_message_is_in_flight_until_it_is_handed_over<S: OutboxSubject>() -> Result<()>
{
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2", "3", "4"]).await?;
    let mut owner = fixture.owner().await?;
    let (outbox, row) = (owner.store.outbox(), owner.row("1").await?);
    assert_eq!(fixture.act(Discard, "1").await?, InFlight);
    let request = outbox.action_requests().await?.remove(0);
    assert_eq!((request.seq, request.lane, &request.key), (row.seq, row.lane, &row.key));
    assert!(request.is_pending);
    assert_eq!(fixture.act(Discard, "1").await?, InFlight);
    let mark = request.mark.unwrap_or_default();
    owner.settle(&row, Outcome::Parked { mark }).await?;
    assert!(!outbox.action_requests().await?[0].is_pending);
    owner.hold_blocked(3).await?;
    let result =
        fixture.store.admin().act(Discard, &[fixture.reference("1").await?], SHORT).await?;
    assert_eq!((result.outcomes, result.released), (vec![Done], 3));
    assert_eq!(outbox.action_requests().await?[0].mark, None, "only a notice is left");

    let row = owner.row("2").await?;
    fixture.lapse(&owner).await?;
    assert_eq!(fixture.act(Quarantine, "2").await?, Done);
    assert_eq!(owner.settle(&row, retry(LONG)).await?.fenced, [row.seq], "the lease was revoked");
    owner.lease(LONG).await?;
    assert_eq!(owner.drain().await?, ["3", "4"]);
    assert_eq!(fixture.store.admin().quarantined(0, 9).await?[0].reason, QUARANTINED_BY_OPERATOR);

    // The relay quarantines it first. The request must not outlive the action.
    fixture.send_keyed("other", &["5"]).await?;
    let row = owner.row("5").await?;
    assert_eq!(fixture.act(Quarantine, "5").await?, InFlight);
    owner.settle(&row, quarantined()).await?;
    assert_eq!(fixture.act(Quarantine, "5").await?, Unchanged);
    fixture.store.admin().requeue(&Which::All).await?;
    let requests = owner.store.outbox().action_requests().await?;
    assert!(requests.iter().all(|request| request.mark.is_none()), "{requests:?}");
    Ok(())
}

/// A row-lock relay skips a requested message and its key. In total order, other keys wait too.
pub async fn in_total_order_no_claim_passes_a_requested_message<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    fixture.send_keyed("other", &["3"]).await?;
    let owner = fixture.owner().await?;
    assert_eq!(fixture.act(Discard, "1").await?, InFlight);
    leave(&owner).await?;
    let target = MemoryPublisher::new();
    target.always(On::Id("1".to_owned()), Act::Refuse(PublishError::failed("500")));
    let store = fixture.subject.open().await?.row_locks()?;
    let relay = RowLockRelay::builder(store, Arc::new(target.clone())).build()?;
    let (progress, mut result) = (relay.progress(), Ok(()));
    let operator = async {
        let claims = || async { Ok((progress.tally().looks > 3).then_some(())) };
        fixture.eventually("the relay claims again", claims).await?;
        let discard = || async { Ok((fixture.act(Discard, "1").await? == Done).then_some(())) };
        fixture.eventually("it is discarded", discard).await?;
        let arrived = || async { Ok((target.ids().len() == 2).then_some(())) };
        fixture.eventually("the others arrive", arrived).await
    };
    Box::pin(relay.run(async { result = operator.await })).await;
    assert_eq!(target.ids(), ["2", "3"]);
    result
}

/// A requeue restores what an operator's quarantine took: the due time and the key's order.
pub async fn a_requeue_undoes_an_operators_quarantine<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&[message("later").due_at(fixture.time_in(LONG).await?).build()?]).await?;
    fixture.send_keyed("k", &["1", "2"]).await?;
    for id in ["later", "1"] {
        assert_eq!(fixture.act(Quarantine, id).await?, Done);
    }
    assert_eq!(fixture.store.admin().requeue(&Which::All).await?.messages, 2);
    assert_eq!(fixture.place("later").await?, Some(Place::DueLater));
    assert_eq!(fixture.owner().await?.drain_holding().await?, ["1", "2"]);
    Ok(())
}

/// A message that a relay quarantined has been due, so a requeue does not delay it again.
pub async fn a_requeue_keeps_the_order_after_the_clock_is_set_back<S: OutboxSubject>() -> Result<()>
{
    let fixture = Fixture::<S>::new().await?;
    fixture.send(&[message("1").key("k").due_at(fixture.time_in(LONG).await?).build()?]).await?;
    fixture.send_keyed("k", &["2"]).await?;
    let owner = fixture.owner().await?;
    // As if the relay had fetched the first message before the step.
    let mut first = owner.result(&owner.row("2").await?, quarantined());
    first.seq = fixture.reference("1").await?.seq;
    first.id = Some("1".into());
    fixture.store.outbox().settle(&owner.id, &[first]).await?;
    assert_eq!(fixture.store.admin().requeue(&Which::All).await?.messages, 1);
    assert_eq!(owner.drain_holding().await?, ["1", "2"]);
    Ok(())
}

/// A sender cancels only delayed messages, and only if it commits. While its transaction is open,
/// no fetch returns them, even after their due time.
pub async fn a_sender_cancels_in_its_transaction<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    in_every_state(&fixture, "").await?;
    let owner = fixture.owner().await?;
    let mut transaction = fixture.subject.begin().await?;
    assert!(!transaction.cancel("other", "delayed").await?);
    for id in IDS {
        assert_eq!(transaction.cancel(SOURCE, id).await?, id == "delayed", "{id}");
    }
    transaction.rollback().await?;
    assert_eq!(fixture.place("delayed").await?, Some(Place::DueLater));

    // A busy machine may be too late for a short delay.
    for delay in (0..).map(|round| SHORT * (4 << round)) {
        let id = format!("{delay:?}");
        fixture.send(&[message(&id).due_at(fixture.time_in(delay).await?).build()?]).await?;
        let mut transaction = fixture.subject.begin().await?;
        if !transaction.cancel(SOURCE, &id).await? {
            transaction.rollback().await?;
            continue;
        }
        fixture.subject.pass(delay + SHORT).await;
        let commit = async {
            tokio::time::sleep(SHORT * 5).await;
            transaction.commit().await
        };
        let (fetched, ()) = futures_util::future::try_join(owner.ids(), commit).await?;
        assert!(!fetched.contains(&id) && fetched.contains(&"ready".to_owned()), "{fetched:?}");
        assert!(matches!(fixture.place(&id).await?, None | Some(Place::Gone)));
        break;
    }
    Ok(())
}

/// A message keeps its latest few failures, and the response to the last one apart from them.
pub async fn the_latest_failures_are_kept<S: OutboxSubject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.send_keyed("k", &["1"]).await?;
    let (seq, started) = (fixture.reference("1").await?.seq, fixture.subject.now().await?);
    let text = |number: u32| format!("{number}: \"é🎪\\");
    for number in 1..=7 {
        let error = PublishError::failed(text(number)).with_response(text(number * 10).as_bytes());
        let failure = PublishFailure::new(seq, number % 3, &error);
        fixture.store.outbox().record_failures(&[failure]).await?;
    }
    let Some(details) = fixture.store.admin().details(seq).await? else { panic!("it has details") };
    let errors: Vec<&str> = details.attempts.iter().map(|one| one.error.as_str()).collect();
    assert_eq!(errors, [7, 6, 5, 4, 3].map(text)[..FailedAttempt::KEPT_MAX]);
    let period = started..=fixture.subject.now().await?;
    assert!(details.attempts.iter().all(|one| period.contains(&one.at)));
    assert_eq!((details.response, details.message.status.attempts), (Some(text(70)), 2));
    Ok(())
}
