//! Cancelling, growing, sealing, excluding.

use sendoff_core::Result;
use sendoff_core::barrier::{BarrierState, Change, Outcome, Policy, Reason, RefusalCode, Which};

use super::fixture::{Fixture, batch, continuation, name, only, plan, refused, taken};
use super::subject::Subject;

fn grow<const N: usize>(names: [&str; N]) -> Change {
    taken(Change::grow("", names))
}

/// A cancelled barrier sends no continuation and rejects acknowledgements.
pub async fn a_cancelled_barrier_ends_without_a_continuation<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::with(&["a", "b"]).await?;
    fixture.ok("b", "a").await?;
    let changed = fixture.change("b", Change::Cancel).await?;
    assert!(!changed.complete);
    let answer = fixture.store.ack_members(&batch("b", ["a", "b"])).await?;
    assert_eq!(refused(answer), RefusalCode::Cancelled);
    let status = fixture.status("b").await?;
    assert_eq!((status.state, status.reason), (BarrierState::Cancelled, Some(Reason::Cancelled)));
    assert!(!status.complete && status.dispatched.is_none() && status.completed_at.is_some());
    assert!(fixture.deliver().await?.is_empty());
    assert!(fixture.create(plan("b", ["c"])).await?.existing, "its id is taken for the week");
    assert_eq!(refused(fixture.try_change("b", Change::Seal).await?), RefusalCode::Cancelled);
    Ok(())
}

/// A complete barrier cannot be cancelled.
pub async fn what_is_complete_cannot_be_cancelled<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::with(&["a"]).await?;
    fixture.ok("b", "a").await?;
    assert_eq!(refused(fixture.try_change("b", Change::Cancel).await?), RefusalCode::Conflict);
    assert_eq!(refused(fixture.try_change("none", Change::Cancel).await?), RefusalCode::NotFound);
    only(fixture.deliver().await?);
    assert!(fixture.status("b").await?.complete);
    Ok(())
}

/// It may be an empty batch, which its continuation cancels. It keeps its reason and its continuation.
pub async fn a_barrier_without_members_can_always_be_cancelled<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.create(plan("ended", [""; 0])).await?;
    fixture.create(plan("open", [""; 0]).unsealed()).await?;

    for _ in 0..2 {
        assert!(fixture.change("ended", Change::Cancel).await?.complete);
        assert!(!fixture.change("open", Change::Cancel).await?.complete);
    }

    assert_eq!(fixture.status("ended").await?.reason, Some(Reason::All));
    assert_eq!(fixture.status("open").await?.state, BarrierState::Cancelled);
    let continued = continuation(&only(fixture.deliver().await?));
    assert_eq!(continued.barrier, "ended");
    assert!(fixture.hydrate(&continued).await?.is_some());
    Ok(())
}

/// An unsealed barrier completes only once it is sealed, even if every member is resolved.
pub async fn a_growing_list_completes_after_its_seal<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.create(plan("b", ["a", "b"]).unsealed()).await?;
    assert!(!fixture.ack_all(&batch("b", ["a", "b"])).await?.complete);
    assert!(fixture.deliver().await?.is_empty());
    let grown = fixture.change("b", grow(["c", "a", "d"])).await?;
    assert_eq!(
        (grown.members, grown.complete),
        (2, false),
        "a name that is there is left as it is"
    );
    assert_eq!(fixture.counts("b").await?, [4, 2, 2, 0, 0]);
    assert!(!fixture.ack_all(&batch("b", ["c", "d"])).await?.complete);
    assert!(fixture.deliver().await?.is_empty());
    let sealed = fixture.change("b", Change::Seal).await?;
    assert!(sealed.complete);
    only(fixture.deliver().await?);
    assert!(fixture.change("b", Change::Seal).await?.complete, "twice is as good as once");
    assert!(fixture.deliver().await?.is_empty());
    Ok(())
}

/// A barrier sealed with members pending completes when the last one is resolved.
pub async fn the_last_member_completes_a_sealed_list<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.create(plan("b", [""; 0]).unsealed()).await?;
    assert_eq!(fixture.change("b", grow([])).await?.members, 0);
    fixture.change("b", grow(["a"])).await?;
    fixture.change("b", grow(["b"])).await?;
    fixture.ok("b", "b").await?;
    assert!(!fixture.change("b", Change::Seal).await?.complete);
    assert!(fixture.status("b").await?.sealed);
    assert!(fixture.deliver().await?.is_empty());
    assert!(fixture.ok("b", "a").await?.complete);
    only(fixture.deliver().await?);
    Ok(())
}

/// An empty list that is sealed completes.
pub async fn an_empty_list_completes_when_it_is_sealed<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    assert!(!fixture.create(plan("b", [""; 0]).unsealed()).await?.complete);
    assert!(fixture.deliver().await?.is_empty());
    assert!(fixture.change("b", Change::Seal).await?.complete);
    only(fixture.deliver().await?);
    Ok(())
}

/// A sealed or closed barrier cannot grow.
pub async fn what_is_sealed_cannot_grow<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::with(&["a"]).await?;
    assert_eq!(refused(fixture.try_change("b", grow(["c"])).await?), RefusalCode::Conflict);
    fixture.ok("b", "a").await?;
    only(fixture.deliver().await?);
    // Otherwise a continuation that grows its own barrier would loop forever.
    assert_eq!(refused(fixture.try_change("b", grow(["c"])).await?), RefusalCode::Conflict);
    assert_eq!(fixture.counts("b").await?, [1, 1, 0, 0, 0]);
    assert!(fixture.deliver().await?.is_empty());
    Ok(())
}

/// Growth commits or rolls back with its transaction.
pub async fn growth_is_part_of_its_transaction<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.create(plan("b", ["a"]).unsealed()).await?;
    let mut transaction = fixture.subject.begin().await?;
    taken(transaction.change(&super::fixture::id("b"), &grow(["x"])).await?);
    taken(transaction.ack(&batch("b", ["x"])).await?);
    transaction.rollback().await?;
    assert_eq!(fixture.counts("b").await?, [1, 0, 1, 0, 0]);
    let mut transaction = fixture.subject.begin().await?;
    taken(transaction.change(&super::fixture::id("b"), &grow(["x"])).await?);
    assert_eq!(taken(transaction.ack(&batch("b", ["x"])).await?).resolved(), 1);
    assert!(!taken(transaction.change(&super::fixture::id("b"), &Change::Seal).await?).complete);
    transaction.commit().await?;
    assert!(fixture.ok("b", "a").await?.complete);
    only(fixture.deliver().await?);
    Ok(())
}

/// An excluded member is resolved as failed, so the barrier stops waiting for it.
pub async fn an_excluded_member_is_resolved_as_failed<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::with(&["a", "b", "c"]).await?;
    fixture.ok("b", "a").await?;
    let changed = fixture.change("b", Change::Exclude(name("b"))).await?;
    assert_eq!((changed.members, changed.complete), (1, false));
    let answer = fixture.try_change("b", Change::Exclude(name("nobody"))).await?;
    assert_eq!(refused(answer), RefusalCode::UnknownMember);
    let late = fixture.ok("b", "b").await?;
    assert!(late.duplicate && late.conflict);
    assert_eq!(late.winner.map(|winner| winner.channel).as_deref(), Some("excluded"));
    assert!(fixture.change("b", Change::Exclude(name("c"))).await?.complete);
    only(fixture.deliver().await?);
    let failed = fixture.members("b", Which::Failed).await?;
    let errors: Vec<_> =
        failed.iter().filter_map(|one| one.outcome.as_ref().and_then(Outcome::error)).collect();
    assert_eq!(errors, ["excluded", "excluded"]);
    assert_eq!(fixture.counts("b").await?, [3, 3, 0, 2, 0]);
    Ok(())
}

/// Members cannot be added to a group that the policy does not cover.
pub async fn growth_stays_within_the_policys_groups<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.create(plan("b", ["a"]).policy(Policy::all()).unsealed()).await?;
    let other = taken(Change::grow("other", ["x"]));
    assert_eq!(refused(fixture.try_change("b", other).await?), RefusalCode::Invalid);
    assert_eq!(fixture.counts("b").await?, [1, 0, 1, 0, 0]);
    fixture.ok("b", "a").await?;
    assert!(fixture.change("b", Change::Seal).await?.complete);
    assert_eq!(continuation(&only(fixture.deliver().await?)).barrier, "b");
    Ok(())
}
