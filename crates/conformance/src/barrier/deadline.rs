//! Deadlines either mark a barrier overdue or close it with members missing.

use sendoff_core::barrier::{
    BarrierState, InternalTask, OnDeadline, Outcome, Reason, RefusalCode, TaskKind, Which,
};
use sendoff_core::publisher::PublishClass;
use sendoff_core::{Message, Result};

use super::fixture::{Fixture, HOUR, MINUTE, continuation, id, only, plan, refused};
use super::subject::Subject;

/// At the deadline, pending members become missing and the continuation has the reason `Deadline`.
pub async fn a_deadline_closes_with_what_is_missing<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let asked = plan("b", ["a", "b", "c", "d"]).deadline(HOUR).on_deadline(OnDeadline::Continue);
    fixture.create(asked).await?;
    fixture.ok("b", "c").await?;
    fixture.ack("b", "b", Outcome::failed()).await?;
    fixture.subject.age(HOUR - MINUTE).await?;
    assert!(fixture.deliver().await?.is_empty(), "not before");
    fixture.subject.age(2 * MINUTE).await?;
    assert!(fixture.status("b").await?.overdue);
    let message = only(fixture.deliver().await?);
    let continued = continuation(&message);
    assert_eq!(continued.reason, Some(Reason::Deadline));
    let Some(status) = fixture.hydrate(&continued).await? else { panic!("it is closed") };
    assert_eq!((status.state, status.reason), (BarrierState::Deadline, Some(Reason::Deadline)));
    assert!(status.complete && !status.overdue);
    assert_eq!(fixture.counts("b").await?, [4, 2, 0, 1, 2]);
    assert_eq!(fixture.names("b", Which::Missing).await?, ["a", "d"]);
    let given_up = fixture.members("b", Which::Missing).await?;
    assert!(given_up.iter().all(|one| one.at.is_none() && one.outcome.is_none()), "{given_up:?}");
    assert_eq!(fixture.names("b", Which::Resolved).await?, ["b", "c"]);
    assert!(fixture.names("b", Which::Pending).await?.is_empty());
    assert!(fixture.deliver().await?.is_empty(), "one");
    // A missing member's acknowledgement is now late; a resolved member's is a duplicate.
    assert_eq!(refused(fixture.try_ack("b", "a", Outcome::ok()).await?), RefusalCode::Conflict);
    let again = fixture.ok("b", "b").await?;
    assert!(again.duplicate && again.conflict && again.complete);
    assert_eq!(fixture.counts("b").await?, [4, 2, 0, 1, 2]);
    Ok(())
}

/// By default, a deadline only marks the barrier overdue.
pub async fn a_deadline_alone_marks_the_barrier_overdue<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.create(plan("b", ["a"]).deadline(HOUR)).await?;
    assert!(!fixture.status("b").await?.overdue);
    fixture.subject.age(HOUR + MINUTE).await?;
    let status = fixture.status("b").await?;
    assert!(status.overdue && !status.complete);
    assert!(fixture.deliver().await?.is_empty());
    assert!(fixture.ok("b", "a").await?.complete, "it goes on");
    assert!(!fixture.status("b").await?.overdue, "what is complete is not overdue");
    assert_eq!(continuation(&only(fixture.deliver().await?)).reason, Some(Reason::All));
    Ok(())
}

/// A deadline has no effect on a complete or cancelled barrier.
pub async fn a_deadline_after_the_end_does_nothing<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let asked = |of| plan(of, ["a"]).deadline(HOUR).on_deadline(OnDeadline::Continue);
    fixture.create(asked("done")).await?;
    fixture.create(asked("cancelled")).await?;
    fixture.ok("done", "a").await?;
    fixture.change("cancelled", sendoff_core::barrier::Change::Cancel).await?;
    only(fixture.deliver().await?);
    fixture.subject.age(2 * HOUR).await?;
    assert!(fixture.deliver().await?.is_empty());
    assert_eq!(fixture.status("done").await?.reason, Some(Reason::All));
    assert_eq!(fixture.status("cancelled").await?.state, BarrierState::Cancelled);
    Ok(())
}

/// A deadline also closes an unsealed barrier, which stays reported as unsealed.
pub async fn a_deadline_closes_a_list_that_was_never_sealed<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let asked = plan("b", ["a"]).unsealed().deadline(HOUR).on_deadline(OnDeadline::Continue);
    fixture.create(asked).await?;
    fixture.ok("b", "a").await?;
    assert!(fixture.deliver().await?.is_empty());
    fixture.subject.age(HOUR + MINUTE).await?;
    assert_eq!(continuation(&only(fixture.deliver().await?)).reason, Some(Reason::Deadline));
    let status = fixture.status("b").await?;
    assert!(status.complete && !status.sealed);
    Ok(())
}

/// Internal tasks are revalidated: an early, repeated or mismatched one changes nothing.
pub async fn an_internal_task_is_not_trusted<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    fixture.create(plan("b", ["a"]).deadline(HOUR).on_deadline(OnDeadline::Continue)).await?;
    let incarnation = fixture.status("b").await?.incarnation;
    let task = |barrier: &str, incarnation: &str, epoch, kind| InternalTask {
        tenant: String::new(),
        barrier: barrier.to_owned(),
        incarnation: incarnation.to_owned(),
        epoch,
        act: kind,
    };
    let early = task("b", &incarnation, 1, TaskKind::Deadline);
    assert!(fixture.store.run_errand(&early).await?);
    for kind in [TaskKind::FirstFailure, TaskKind::Ascend] {
        assert!(fixture.store.run_errand(&task("b", &incarnation, 1, kind)).await?);
    }
    fixture.subject.age(HOUR + MINUTE).await?;
    for wrong in [
        task("b", "another", 1, TaskKind::Deadline),
        task("b", &incarnation, 2, TaskKind::Deadline),
        task("none", &incarnation, 1, TaskKind::Deadline),
    ] {
        assert!(fixture.store.run_errand(&wrong).await?);
    }
    assert_eq!(fixture.counts("b").await?, [1, 0, 1, 0, 0]);
    only(fixture.deliver().await?);
    assert!(fixture.store.run_errand(&early).await?, "it did not matter that it came again");
    assert!(fixture.deliver().await?.is_empty());
    Ok(())
}

/// A message on a reserved topic that is not a valid internal task fails permanently.
pub async fn a_malformed_internal_task_is_quarantined<S: Subject>() -> Result<()> {
    let fixture = Fixture::<S>::new().await?;
    let bodies = ["", "nonsense", "{}", r#"{"barrier":"b"}"#];
    let named = r#"{"barrier":"","incarnation":"i","epoch":1,"act":"deadline"}"#;
    for body in bodies.into_iter().chain([named]) {
        let message =
            Message::builder("suite", InternalTask::TOPIC).reserved().body(body).build()?;
        let Err(error) = fixture.store.attend(&message).await else { panic!("{body} is none") };
        assert_eq!(error.class(), PublishClass::Permanent, "{body}");
    }
    let message = Message::builder("suite", "$sendoff.other").reserved().build()?;
    let Err(error) = fixture.store.attend(&message).await else { panic!("there is none") };
    assert_eq!(error.class(), PublishClass::Permanent);
    assert!(fixture.store.barrier_status(&id("b")).await?.is_none());
    Ok(())
}
