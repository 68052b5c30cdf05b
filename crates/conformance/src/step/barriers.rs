//! Barriers in a step: it commits only if the results that its handler saw match the real ones.

use sendoff_core::barrier::{
    Ack, AckBatch, Acked, BarrierId, Created, MemberAnswer, MemberName, Outcome, Plan, Refusal,
};
use sendoff_core::step::{
    Assumed, BarrierAnswer, BarrierOperation, BarrierSnapshot, Step, StepEnd,
};
use sendoff_core::{ErrorKind, Result};

use super::subject::{Store, Subject, message, migrated, of, put};

fn id() -> Result<BarrierId> {
    BarrierId::of_tenant("t", "b")
}

fn plan() -> Result<Plan> {
    let plan = Plan::builder(id()?).members(["x", "y"]).continue_with("done").build();
    Ok(plan.unwrap_or_else(|refusal| panic!("{refusal}")))
}

fn create(existing: bool) -> Result<BarrierOperation> {
    let answer = Created { id: "b".to_owned(), existing, differs: false, complete: false };
    Ok(BarrierOperation::Create { plan: Box::new(plan()?), told: Ok(answer) })
}

fn ack(member: &str, answer: std::result::Result<Acked, Refusal>) -> Result<BarrierOperation> {
    let ack = Ack { member: MemberName::new(member)?, outcome: Outcome::ok() };
    Ok(BarrierOperation::Ack { batch: AckBatch::new(id()?, vec![ack]), told: answer })
}

fn resolves(complete: bool) -> std::result::Result<Acked, Refusal> {
    Ok(Acked { duplicate: false, complete, remaining: None, winner: None, conflict: false })
}

async fn resolved(store: &dyn Store) -> Result<Option<u64>> {
    Ok(store.barrier_status(&id()?).await?.map(|status| status.resolved))
}

/// A creation, its acknowledgements, the continuation and an item commit atomically.
pub async fn barrier_operations_and_items_commit_together<S: Subject>() -> Result<()> {
    let (_subject, store) = migrated::<S>().await?;
    let operations = vec![create(false)?, ack("x", resolves(false))?, ack("y", resolves(true))?];
    let step = Step { acts: operations, items: vec![put("k", "1", "v")], ..of("t") };
    assert_eq!(store.commit(&step).await?, StepEnd::Committed);
    assert_eq!(resolved(store.as_ref()).await?, Some(2));
    assert_eq!(store.stats().await?.pending, 1, "the continuation");
    Ok(())
}

/// On a mismatch nothing is committed, and the conflict carries the barrier's real results.
pub async fn a_different_answer_rolls_back_and_is_reported<S: Subject>() -> Result<()> {
    let (_subject, store) = migrated::<S>().await?;
    store.commit(&Step { acts: vec![create(false)?], ..of("t") }).await?;
    // The handler saw `x` complete the barrier, but it does not.
    let operations = vec![create(true)?, ack("x", resolves(true))?, ack("y", resolves(true))?];
    let step = Step { acts: operations, items: vec![put("k", "1", "v")], ..of("t") };
    let StepEnd::Conflict(conflict) = store.commit(&step).await? else {
        panic!("it was committed");
    };
    let [BarrierAnswer::Created(Ok(_)), BarrierAnswer::Acked(Ok(answer))] = &conflict.answers[..]
    else {
        panic!("{conflict:?}");
    };
    assert!(!answer.complete && !answer.duplicate);
    assert_eq!(resolved(store.as_ref()).await?, Some(0));
    assert_eq!(store.stats().await?.pending, 0);

    // If the results match but a message is a duplicate, the step fails with `Duplicate` instead.
    store.commit(&Step { messages: vec![message("1")?], ..of("t") }).await?;
    let operations = vec![create(true)?, ack("x", resolves(false))?, ack("y", resolves(true))?];
    let step = Step { acts: operations, messages: vec![message("1")?], ..of("t") };
    let error = store.commit(&step).await.map(drop).map_err(|error| error.kind());
    assert_eq!(error, Err(ErrorKind::Duplicate));
    assert_eq!(resolved(store.as_ref()).await?, Some(0));
    Ok(())
}

/// A step that saw a barrier as missing conflicts once the barrier exists.
pub async fn a_reported_refusal_is_compared_too<S: Subject>() -> Result<()> {
    let (_subject, store) = migrated::<S>().await?;
    let missing = || Err(Refusal::not_found(&id().unwrap_or_else(|error| panic!("{error}"))));
    let step =
        Step { acts: vec![ack("x", missing())?], items: vec![put("k", "1", "v")], ..of("t") };
    assert_eq!(store.commit(&step).await?, StepEnd::Committed);
    store.commit(&Step { acts: vec![create(false)?], ..of("t") }).await?;
    assert!(matches!(store.commit(&step).await?, StepEnd::Conflict(_)), "it is there by now");
    assert_eq!(resolved(store.as_ref()).await?, Some(0));
    Ok(())
}

/// A barrier that was read is checked for changes to its state, but not to its counts.
pub async fn a_barrier_that_was_read_is_checked_for_what_stays<S: Subject>() -> Result<()> {
    let (_subject, store) = migrated::<S>().await?;
    let absent = Assumed::Barrier { id: id()?, standing: None };
    let step = |assumed: &Assumed, version: &str| Step {
        assumed: vec![assumed.clone()],
        items: vec![put("k", "1", version)],
        ..of("t")
    };
    assert_eq!(store.commit(&step(&absent, "v0")).await?, StepEnd::Committed);
    store.commit(&Step { acts: vec![create(false)?], ..of("t") }).await?;
    assert!(matches!(store.commit(&step(&absent, "v1")).await?, StepEnd::Conflict(_)));

    let status = store.snapshot().await?.barrier_status(&id()?).await?;
    let open = Assumed::Barrier { id: id()?, standing: status.as_ref().map(BarrierSnapshot::of) };
    store.commit(&Step { acts: vec![ack("x", resolves(false))?], ..of("t") }).await?;
    let ended = store.commit(&step(&open, "v2")).await?;
    assert_eq!(ended, StepEnd::Committed, "how many are resolved is of a moment");
    store.commit(&Step { acts: vec![ack("y", resolves(true))?], ..of("t") }).await?;
    assert!(matches!(store.commit(&step(&open, "v3")).await?, StepEnd::Conflict(_)));
    Ok(())
}

/// A failed step writes nothing. `keep_refused` records its rejected acknowledgements as evidence.
pub async fn what_was_refused_is_kept_beside_the_step<S: Subject>() -> Result<()> {
    let (_subject, store) = migrated::<S>().await?;
    store.commit(&Step { acts: vec![create(false)?], ..of("t") }).await?;
    // The handler saw this resolve a member, but the barrier rejects it.
    let BarrierOperation::Ack { batch, told: answer } = ack(" X ", resolves(false))? else {
        panic!("it is an acknowledgement");
    };
    let operation = BarrierOperation::Ack { batch: batch.clone(), told: answer };
    let StepEnd::Conflict(conflict) =
        store.commit(&Step { acts: vec![operation], ..of("t") }).await?
    else {
        panic!("it was committed");
    };
    let [BarrierAnswer::Acked(Err(refusal))] = &conflict.answers[..] else {
        panic!("it was refused: {conflict:?}");
    };
    let evidence = async || -> Result<usize> {
        let why = store.barrier_why(&id()?).await?;
        Ok(why.map_or(0, |why| why.evidence.len()))
    };
    assert_eq!(evidence().await?, 0, "the step has kept nothing");
    store.keep_refused(&batch, &[MemberAnswer::Refused(refusal.clone())]).await?;
    let why = store.barrier_why(&id()?).await?.map(|why| why.evidence).unwrap_or_default();
    let [kept] = &why[..] else { panic!("one is kept: {why:?}") };
    assert_eq!(
        (kept.member.as_bytes(), kept.channel.as_str()),
        (&b" X "[..], batch.channel.as_str())
    );
    assert_eq!(kept.near, [MemberName::new("x")?]);
    // Only rejected acknowledgements are recorded.
    store.keep_refused(&batch, &[MemberAnswer::Resolved]).await?;
    assert_eq!(evidence().await?, 1);
    assert_eq!(resolved(store.as_ref()).await?, Some(0));
    Ok(())
}
