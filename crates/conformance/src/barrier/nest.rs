//! Nested barriers: a child acknowledges its member in the parent when it ends.

use sendoff_core::Result;
use sendoff_core::barrier::{
    AckBatch, Change, Counting, InternalTask, MemberOutcome, OnDeadline, Outcome, PlanBuilder,
    Policy, RefusalCode, TaskKind, Which,
};
use sendoff_core::publisher::PublishClass;

use super::fixture::{
    DAY, Fixture, HOUR, MINUTE, ack, batch, continuation, id, name, plan, refused, taken,
};
use super::subject::Subject;

fn child(of: &str, member: &str) -> PlanBuilder {
    plan(of, ["x", "y"]).member_of("parent", name(member))
}

async fn fixture<S: Subject>() -> Result<Fixture<S>> {
    let fixture = Fixture::<S>::new().await?;
    fixture.create(plan("parent", ["one", "two"])).await?;
    Ok(fixture)
}

/// The parent's one resolved member.
async fn resolved<S: Subject>(fixture: &Fixture<S>) -> Result<MemberOutcome> {
    let mut members = fixture.members("parent", Which::Resolved).await?;
    assert_eq!(members.len(), 1);
    Ok(members.remove(0))
}

fn is_ok(member: &MemberOutcome) -> bool {
    member.outcome.as_ref().is_some_and(Outcome::is_ok)
}

/// The result that the child reported, as compact JSON.
fn result(member: &MemberOutcome) -> String {
    let result = member.outcome.as_ref().and_then(Outcome::result);
    result.map(|result| result.as_str().to_owned()).unwrap_or_default()
}

/// A complete child resolves its member successfully, and the last child completes the parent.
pub async fn a_complete_child_acknowledges_itself<S: Subject>() -> Result<()> {
    let fixture = fixture::<S>().await?;
    for member in ["one", "two"] {
        fixture.create(child(member, member)).await?;
    }
    assert!(fixture.ack_all(&batch("two", ["x", "y"])).await?.complete);
    let delivered = fixture.deliver().await?;
    assert_eq!(delivered.len(), 1, "the child's own continuation");
    let member = resolved(&fixture).await?;
    assert_eq!((member.member.to_string().as_str(), member.channel.as_str()), ("two", "barrier"));
    assert!(is_ok(&member));
    assert_eq!(result(&member), r#"{"reason":"all","failed":0,"missing":0}"#);
    assert!(fixture.ack_all(&batch("one", ["x", "y"])).await?.complete);
    let mut ended: Vec<String> =
        fixture.deliver().await?.iter().map(|message| continuation(message).barrier).collect();
    ended.sort_unstable();
    assert_eq!(ended, ["one", "parent"]);
    assert!(fixture.status("parent").await?.complete);
    assert!(fixture.deliver().await?.is_empty());
    Ok(())
}

/// A child with failed members still succeeds in its parent, and the outcome reports the failures.
pub async fn a_childs_failures_are_reported<S: Subject>() -> Result<()> {
    let fixture = fixture::<S>().await?;
    fixture.create(child("child", "one")).await?;
    fixture.ack("child", "x", Outcome::failed()).await?;
    fixture.ok("child", "y").await?;
    fixture.deliver().await?;
    let member = resolved(&fixture).await?;
    assert!(is_ok(&member));
    let error = member.outcome.as_ref().and_then(Outcome::error).unwrap_or_default();
    assert!(error.contains("1 member failed"), "{error}");
    assert_eq!(result(&member), r#"{"reason":"all","failed":1,"missing":0}"#);
    Ok(())
}

/// A cancelled child resolves its member as failed, so the parent stops waiting for it.
pub async fn a_cancelled_child_resolves_its_parents_member<S: Subject>() -> Result<()> {
    let fixture = fixture::<S>().await?;
    fixture.create(child("child", "one")).await?;
    fixture.change("child", Change::Cancel).await?;
    assert!(fixture.deliver().await?.is_empty());
    assert!(!is_ok(&resolved(&fixture).await?));
    Ok(())
}

/// A child closed by its deadline resolves its member as failed.
pub async fn a_childs_deadline_resolves_its_parents_member<S: Subject>() -> Result<()> {
    let fixture = fixture::<S>().await?;
    let deadline = child("child", "one").deadline(HOUR).on_deadline(OnDeadline::Continue);
    fixture.create(deadline).await?;
    fixture.ok("child", "x").await?;
    fixture.subject.age(HOUR + MINUTE).await?;
    assert_eq!(fixture.deliver().await?.len(), 1);
    let member = resolved(&fixture).await?;
    assert!(!is_ok(&member));
    let error = member.outcome.as_ref().and_then(Outcome::error).unwrap_or_default();
    assert!(error.contains("deadline") && error.contains("1 is missing"), "{error}");
    assert_eq!(result(&member), r#"{"reason":"deadline","failed":0,"missing":1}"#);
    Ok(())
}

/// An empty child completes immediately, as does a parent that waits only for it.
pub async fn an_empty_child_completes_its_parent<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.create(plan("parent", ["one"])).await?;
    let empty = plan("child", [""; 0]).member_of("parent", name("one"));
    assert!(fixture.create(empty).await?.complete);
    assert_eq!(fixture.deliver().await?.len(), 2);
    assert!(fixture.status("parent").await?.complete);
    Ok(())
}

/// Completion propagates through three levels.
pub async fn generations_end_one_after_the_other<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.create(plan("top", ["m"])).await?;
    fixture.create(plan("middle", ["m"]).member_of("top", name("m"))).await?;
    fixture.create(plan("bottom", ["m"]).member_of("middle", name("m"))).await?;
    fixture.ok("bottom", "m").await?;
    let ended: Vec<String> =
        fixture.deliver().await?.iter().map(|message| continuation(message).barrier).collect();
    assert_eq!(ended.len(), 3, "{ended:?}");
    assert!(fixture.status("top").await?.complete);
    Ok(())
}

/// A child can be created only for a pending member of an open parent.
pub async fn a_child_needs_a_parent_that_waits_for_it<S: Subject>() -> Result<()> {
    let fixture = fixture::<S>().await?;
    let orphan = plan("child", ["x"]).member_of("nobody", name("one"));
    assert_eq!(refused(fixture.try_create(orphan).await?), RefusalCode::NotFound);
    let unknown = fixture.try_create(child("child", "three")).await?;
    assert_eq!(refused(unknown), RefusalCode::UnknownMember);
    fixture.ok("parent", "one").await?;
    assert_eq!(refused(fixture.try_create(child("child", "one")).await?), RefusalCode::Conflict);
    fixture.create(child("child", "two")).await?;
    fixture.ok("parent", "two").await?;
    let closed = fixture.try_create(child("late", "two")).await?;
    assert_eq!(refused(closed), RefusalCode::Conflict);
    // A child still completes if its member was already acknowledged directly.
    fixture.ack_all(&batch("child", ["x", "y"])).await?;
    assert_eq!(fixture.deliver().await?.len(), 2);
    // A parent whose policy is met accepts no child, even for a pending member.
    let one = Policy::at_least(1, Counting::Resolved);
    fixture.create(plan("met", ["one", "two"]).policy(one)).await?;
    fixture.ok("met", "two").await?;
    let met = plan("late", ["x"]).member_of("met", name("one"));
    assert_eq!(refused(fixture.try_create(met).await?), RefusalCode::Conflict);
    fixture.create(plan("other", ["one"])).await?;
    fixture.change("other", Change::Cancel).await?;
    let cancelled = plan("late", ["x"]).member_of("other", name("one"));
    assert_eq!(refused(fixture.try_create(cancelled).await?), RefusalCode::Cancelled);
    Ok(())
}

/// A child expires no later than its parent, and its deadline must precede that.
pub async fn a_child_goes_no_later_than_its_parent<S: Subject>() -> Result<()> {
    let fixture = fixture::<S>().await?;
    fixture.subject.age(4 * DAY).await?;
    fixture.create(child("child", "one")).await?;
    let (parent, child_status) = (fixture.status("parent").await?, fixture.status("child").await?);
    assert!(child_status.expires_at <= parent.expires_at);
    let late = fixture.try_create(child("late", "two").deadline(3 * DAY)).await?;
    assert_eq!(refused(late), RefusalCode::Invalid);
    fixture.create(child("late", "two").deadline(2 * DAY)).await?;
    fixture.subject.age(3 * DAY - HOUR + MINUTE).await?;
    let expired = fixture.try_create(child("later", "two")).await?;
    assert_eq!(refused(expired), RefusalCode::Expired);
    Ok(())
}

/// A relay that was down may reach a deadline before the tasks of the barriers below it.
pub async fn descendants_report_before_a_deadline<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let closing = |plan: PlanBuilder, after| plan.deadline(after).on_deadline(OnDeadline::Continue);
    let children = ["complete", "failed", "later", "nested", "overdue"];
    fixture.create(closing(plan("parent", children), HOUR)).await?;
    fixture.create(child("complete", "complete")).await?;
    fixture.create(child("failed", "failed").policy(Policy::all().or_first_failure())).await?;
    fixture.create(closing(child("later", "later"), HOUR + MINUTE)).await?;
    fixture.create(child("nested", "nested")).await?;
    fixture.create(closing(child("overdue", "overdue"), MINUTE)).await?;
    fixture.create(plan("grandchild", ["z"]).member_of("nested", name("x"))).await?;
    fixture.ack_all(&batch("complete", ["x", "y"])).await?;
    fixture.ok("nested", "y").await?;
    fixture.ok("grandchild", "z").await?;
    let mut transaction = fixture.subject.begin().await?;
    let failure = AckBatch::new(id("failed"), vec![ack("x", Outcome::failed())]);
    taken(transaction.ack(&failure).await?);
    transaction.commit().await?;
    fixture.subject.age(2 * HOUR).await?;

    let task = InternalTask {
        tenant: String::new(),
        barrier: "parent".to_owned(),
        incarnation: fixture.status("parent").await?.incarnation,
        epoch: 1,
        act: TaskKind::Deadline,
    };
    while let Err(error) = fixture.store.attend(&task.message(None)?).await {
        assert!(matches!(error.class(), PublishClass::Postponed { .. }), "{error}");
    }
    assert_eq!(fixture.names("parent", Which::Missing).await?, ["later"]);
    assert_eq!(fixture.names("parent", Which::Failed).await?, ["failed", "overdue"]);
    Ok(())
}
