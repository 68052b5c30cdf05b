//! A batch beyond its first run: its lifetime, its deadline, retries and late cancellations.

use std::collections::BTreeSet;

use sendoff_core::barrier::members::{awaited_answer, retry};
use sendoff_core::barrier::{self, BarrierId, Counting, Plan, Policy, Reason, RefusalCode};
use sendoff_core::store::delivery::{BatchAction, Cancellation, Change};
use sendoff_core::time::{Clock, Timestamp};
use sendoff_core::{ErrorKind, Result};

use super::batch::member;
use super::batch_model::quarantine;
use super::fixture::{Client, HOUR, Subject, start, subscribers};

impl Client {
    pub(super) async fn reason(&self, id: &str) -> Result<Option<Reason>> {
        Ok(self
            .store
            .barriers()?
            .barrier_status(&BarrierId::new(id)?)
            .await?
            .and_then(|status| status.reason))
    }

    pub(super) async fn refusal(
        &self,
        id: &str,
        change: barrier::Change,
    ) -> Result<Option<RefusalCode>> {
        let answer = self.store.barriers()?.change_barrier(&BarrierId::new(id)?, &change).await?;
        Ok(answer.err().map(|refusal| refusal.code()))
    }

    /// The first member fails, and the others stay claimed.
    async fn ended_by_failure(&self, batch: &str, names: &[&str]) -> Result<()> {
        self.create(batch, names, Policy::all().or_first_failure()).await?;
        for name in names {
            self.send(member(batch, "row.one", name).build()?).await?;
        }
        self.relay().await?;
        self.claim(&[(&self.claim(&[]).await?[0], quarantine())]).await?;
        assert_eq!(self.relay().await?, [batch]);
        Ok(())
    }
}

/// So do its parent, and a cancelled batch. A barrier without messages expires.
pub async fn a_batch_lasts_as_long_as_its_delayed_members<S: Subject>() -> Result<()> {
    let (subject, client) = start::<S>().await?;
    client.create("parent", &["b"], Policy::all()).await?;
    client.create("plain", &["1"], Policy::all()).await?;
    for batch in ["b", "cancelled"] {
        client.create(batch, &[batch], Policy::all()).await?;
        client
            .send(
                member(batch, "row.one", batch)
                    .due_at(Clock::system().now() + HOUR * 24 * 20)
                    .build()?,
            )
            .await?;
    }
    client.command(BatchAction::Nest, "parent", "b").await?;
    assert_eq!(client.refusal("cancelled", barrier::Change::Cancel).await?, None);
    assert!(client.relay().await?.is_empty());
    for days in [3, 2, 8, 8] {
        if !subject.age(HOUR * 24 * days).await {
            return Ok(());
        }
        subject.open()?.outbox().sweep(1_000).await?;
    }
    assert_eq!(client.refusal("plain", barrier::Change::Seal).await?, Some(RefusalCode::NotFound));
    client.relay().await?;
    let rows = client.claim(&[]).await?;
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.is_cancelled)), [false, true]);
    client.claim(&[(&rows[0], Change::Complete)]).await?;
    assert_eq!(client.relay().await?, ["b", "parent"]);
    Ok(())
}

/// The parent is kept first for a member, and then for its continuation.
pub async fn finished_children_last_as_long_as_their_parent<S: Subject>() -> Result<()> {
    let (subject, client) = start::<S>().await?;
    client.batch("parent", &["slow"]).await?;
    client.create("child", &["grandchild"], Policy::all()).await?;
    client.batch("grandchild", &["quick"]).await?;
    client.command(BatchAction::Nest, "parent", "child").await?;
    client.command(BatchAction::Nest, "child", "grandchild").await?;
    client.end(&["quick"], Change::Complete).await?;
    assert_eq!(client.relay().await?, ["grandchild", "child"]);
    client.deliveries.register(&subscribers(&[("billing", "done")]), HOUR).await?;

    for is_kept in [true, true, false] {
        for days in [5, 8] {
            if !subject.age(HOUR * 24 * days).await {
                return Ok(());
            }
            subject.open()?.outbox().sweep(1_000).await?;
        }
        for batch in ["child", "grandchild"] {
            assert_eq!(client.outcomes(batch).await?.len(), usize::from(is_kept), "{batch}");
        }
        client.complete_all().await?;
    }
    Ok(())
}

/// Even after the horizon, a requeue of the member would be taken for a repeat of a new message.
pub async fn the_id_of_a_quarantined_member_stays_in_use<S: Subject>() -> Result<()> {
    let (subject, client) = start::<S>().await?;
    client.ended_by_failure("monday", &["1"]).await?;
    if subject.age(HOUR * 48).await {
        client.store.outbox().sweep(1_000).await?;
        let again = client.batch("wednesday", &["1"]).await;
        assert_eq!(again.map_err(|error| error.kind()), Err(ErrorKind::Duplicate));
    }
    Ok(())
}

/// Only the quarantined member runs again. The others get what became of them after the batch had ended.
pub async fn a_retry_leads_to_a_second_continuation<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    client.ended_by_failure("b", &["1", "2", "3"]).await?;
    let rows = client.all().await?;
    client.claim(&[(&rows[1], Change::Complete), (&rows[2], Change::Duplicate)]).await?;
    assert!(client.relay().await?.is_empty());
    let (barriers, admin) = (client.store.barriers()?, client.store.admin());
    for expected in [(3, 1), (0, 0)] {
        let done = retry(&*barriers, &*admin, &*client.deliveries, &BarrierId::new("b")?).await?;
        assert_eq!(done.ok().map(|done| (done.reopened, done.requeued)), Some(expected));
    }
    assert_eq!(client.complete_all().await?, ["b"]);
    let outcomes = client.outcomes("b").await?;
    assert_eq!(
        Vec::from_iter(outcomes.values().map(|one| one.error())),
        [None, None, Some("duplicate")]
    );
    Ok(())
}

/// The parent continues only after its child has run again.
pub async fn a_retry_reaches_a_failed_child<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    client.create("parent", &["child"], Policy::all()).await?;
    client.ended_by_failure("child", &["1"]).await?;
    client.command(BatchAction::Nest, "parent", "child").await?;
    assert_eq!(client.relay().await?, ["parent"]);
    let (barriers, admin) = (client.store.barriers()?, client.store.admin());
    assert!(
        retry(&*barriers, &*admin, &*client.deliveries, &BarrierId::new("parent")?).await?.is_ok()
    );
    assert!(client.relay().await?.is_empty());
    assert_eq!(client.complete_all().await?, ["child", "parent"]);
    assert!(client.outcomes("parent").await?["child"].is_ok());
    Ok(())
}

/// The command that nests the child still waits in the outbox.
pub async fn a_new_child_of_a_cancelled_batch_runs_no_member<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    client.create("parent", &["1"], Policy::all()).await?;
    assert_eq!(client.refusal("parent", barrier::Change::Cancel).await?, None);
    client.batch("child", &["2"]).await?;
    client.command(BatchAction::Nest, "parent", "child").await?;
    assert!(client.claim(&[]).await?[0].is_cancelled);
    Ok(())
}

/// A handler that adds members may also forward its headers.
pub async fn a_waiting_addition_makes_no_other_message_a_member<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    client.create("b", &["1"], Policy::all()).await?;
    client.command(BatchAction::Add, "b", "\"added\"").await?;
    for id in ["\"added\"", "added"] {
        client.fan_out(client.send(member("b", "row.one", id).build()?).await?).await?;
    }

    let rows = client.claim(&[]).await?;
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.member.is_some())), [true, false]);
    Ok(())
}

/// It keeps its reason. A barrier that is no batch still refuses.
pub async fn an_ended_batch_can_be_cancelled<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    client.ended_by_failure("b", &["1", "2"]).await?;
    client.command(BatchAction::Add, "b", "added").await?;
    for id in ["added", "forwarded"] {
        client.send(member("b", "row.one", id).build()?).await?;
    }
    assert_eq!(client.refusal("b", barrier::Change::Cancel).await?, None);
    client.command(BatchAction::Abort, "b", "").await?;
    assert!(client.relay().await?.is_empty());
    assert_eq!(client.refusal("b", barrier::Change::Cancel).await?, None);
    assert_eq!(client.reason("b").await?, Some(Reason::FirstFailure));
    let rows = client.claim(&[]).await?;
    assert!(
        rows[0].is_cancelled && !rows[1].is_cancelled && rows[1].message()?.headers().is_empty()
    );
    let Some(batches) = client.deliveries.batches() else { panic!("the store has no batches") };
    assert_eq!(
        batches.barriers("", &BTreeSet::from(["b"])).await?["b"].cancellation,
        Some(Cancellation::Abort)
    );
    assert_eq!(
        client.refusal("b", barrier::Change::Reopen(Vec::new())).await?,
        Some(RefusalCode::Cancelled)
    );

    client.create("empty", &[], Policy::at_least(1, Counting::Resolved)).await?;
    assert_eq!(client.reason("empty").await?, Some(Reason::Unmet));
    assert_eq!(client.refusal("empty", barrier::Change::Cancel).await?, None);

    client.create("no-batch", &["a"], Policy::all()).await?;
    let exclusion = barrier::Change::Exclude(barrier::MemberName::new("a")?);
    assert_eq!(client.refusal("no-batch", exclusion).await?, None);
    assert_eq!(
        client.refusal("no-batch", barrier::Change::Cancel).await?,
        Some(RefusalCode::Conflict)
    );
    Ok(())
}

/// A forwarded header does not hide an answer.
pub async fn a_deadline_waits_only_for_possible_answers<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    let later = Clock::system().now() + HOUR;
    client.batch("child", &["1"]).await?;
    client.create("workers", &["2", "\u{e9}"], Policy::all()).await?;
    client.command(BatchAction::Nest, "workers", "child").await?;
    client.send(member("workers", "row.one", "2").due_at(later).build()?).await?;
    client.send(member("workers", "row.one", "\u{e9}").build()?).await?;
    client.create("broker", &["3"], Policy::all()).await?;
    client.send(member("broker", "elsewhere", "3").due_at(later).build()?).await?;
    for (id, topic) in [("plain", None), ("matching", Some("*.two")), ("other", Some("row.one"))] {
        let topics = topic.map(str::parse).transpose()?;
        let plan =
            Plan::builder(BarrierId::new(id)?).members([&b"1"[..], b"\xff"]).answered_by(topics);
        let Ok(plan) = plan.build() else { panic!("the plan is invalid") };
        assert!(client.store.barriers()?.create_barrier(&plan).await?.is_ok());
    }
    client.send(member("workers", "row.two", "answer").build()?).await?;
    client.relay().await?;
    let awaited = async |id| {
        let found =
            awaited_answer(&*client.deliveries, &BarrierId::new(id)?, Timestamp::MAX).await?;
        Result::<_>::Ok(found.map(|one| one.topic))
    };
    for (id, waits) in [
        ("workers", false),
        ("other", false),
        ("broker", true),
        ("plain", true),
        ("matching", true),
    ] {
        assert_eq!(awaited(id).await?.as_deref(), waits.then_some("row.two"), "{id}");
    }
    client.claim(&[(&client.all().await?[0], Change::Complete)]).await?;
    assert_eq!(awaited("workers").await?.as_deref(), Some(BatchAction::Report.topic()));
    assert_eq!(awaited("other").await?, None);
    Ok(())
}
