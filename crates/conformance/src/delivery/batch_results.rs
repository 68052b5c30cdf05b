//! A batch's results say what became of each message, also after a repair or the batch's end.

use sendoff_core::Result;
use sendoff_core::barrier::{
    self, Ack, AckBatch, BarrierId, Counting, MemberName, Outcome, Policy, Reason,
};
use sendoff_core::store::delivery::{BatchAction, Change, MemberResult, Release, Update};

use super::batch::member;
use super::batch_model::quarantine;
use super::fixture::{Client, Subject, start};

impl Client {
    /// Each member's late outcome as `ok` and its result, as its error, or as `-` if it has none.
    pub(super) async fn late(&self, batch: &str, names: &[&str]) -> Result<Vec<String>> {
        let names = names.iter().map(MemberName::new).collect::<Result<Vec<_>>>()?;
        let late =
            self.store.barriers()?.barrier_late_outcomes(&BarrierId::new(batch)?, &names).await?;

        let describe = |name| match late.get(name) {
            None => "-".to_owned(),
            Some(outcome) if outcome.is_ok() => {
                format!("ok{}", outcome.result().map_or("", barrier::Json::as_str))
            }
            Some(outcome) => outcome.error().unwrap_or_default().to_owned(),
        };
        Ok(names.iter().map(describe).collect())
    }

    /// Changes the first delivery of each message in one write.
    pub(super) async fn end(&self, ids: &[&str], change: Change) -> Result<()> {
        let rows = self.all().await?;
        let rows = ids.iter().filter_map(|id| rows.iter().find(|row| row.names.id == *id));
        let updates = Vec::from_iter(rows.map(|row| Update::new(row, change.clone())));
        assert_eq!(self.deliveries.update(&updates).await?, vec![true; ids.len()]);
        Ok(())
    }

    async fn requeue(&self, ids: &[&str]) -> Result<()> {
        self.end(ids, Release::requeue().into()).await
    }

    async fn failed(&self, batch: &str) -> Result<Vec<String>> {
        let mut outcomes = self.outcomes(batch).await?;
        outcomes.retain(|_, outcome| !outcome.is_ok());
        Ok(outcomes.into_keys().collect())
    }
}

/// The counts stay as they were at the cancellation.
pub async fn a_cancelled_batch_shows_which_members_ran<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    let names = ["before", "running", "skipped", "failed", "waiting"];
    client.batch("b", &names).await?;
    let running = client.all().await?.remove(1).member.unwrap_or_default();

    client.end(&["before"], Change::Complete).await?;
    assert_eq!(client.refusal("b", barrier::Change::Cancel).await?, None);
    client.deliveries.keep_result(&MemberResult::new(*running, "billing", "[7]".into())).await?;
    client.end(&["running"], Change::Complete).await?;
    client.end(&["skipped"], Change::Skip).await?;
    client.end(&["failed"], quarantine()).await?;

    assert!(client.relay().await?.is_empty());
    assert_eq!(client.late("b", &names).await?, ["ok", "ok[7]", "cancelled", "attempts", "-"]);
    assert!(client.outcomes("b").await?.is_empty());
    Ok(())
}

/// It does so even in the report that ends the batch. It cannot undo an acknowledgement or another subscriber's discard.
pub async fn a_repair_counts_while_its_batch_is_open<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    let names = ["repaired", "acked", "discarded", "last"];
    client.create("b", &names, Policy::all()).await?;
    for name in names {
        let topic = if name == "discarded" { "row.both" } else { "row.one" };
        client.send(member("b", topic, name).build()?).await?;
    }
    client.relay().await?;

    let ack = Ack { member: MemberName::new("acked")?, outcome: Outcome::failed() };
    let acks = AckBatch::new(BarrierId::new("b")?, vec![ack]);
    assert!(client.store.barriers()?.ack_members(&acks).await?.is_ok());
    client.end(&["repaired"], quarantine()).await?;
    client.end(&["discarded"], Change::Discard).await?;
    client.relay().await?;
    assert_eq!(client.failed("b").await?, ["acked", "discarded", "repaired"]);

    client.requeue(&["repaired"]).await?;
    client.end(&names, Change::Complete).await?;
    assert_eq!(client.relay().await?, ["b"]);
    assert_eq!(client.failed("b").await?, ["acked", "discarded"]);
    assert_eq!(client.late("b", &names).await?, ["-", "ok", "-", "-"]);
    Ok(())
}

/// A first failure decides its batch at once, although PostgreSQL closes the batch later.
pub async fn a_repair_meets_a_quota_but_cannot_undo_a_first_failure<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    for (name, policy, reason, late) in [
        ("quota", Policy::at_least(1, Counting::Successful), Reason::Policy, "-"),
        ("first", Policy::all().or_first_failure(), Reason::FirstFailure, "ok"),
    ] {
        client.create(name, &[name, "other"], policy).await?;
        client.send(member(name, "row.one", name).build()?).await?;
        client.relay().await?;

        client.end(&[name], quarantine()).await?;
        client.requeue(&[name]).await?;
        assert_eq!(client.complete_all().await?, [name]);
        assert_eq!(client.reason(name).await?, Some(reason));
        assert_eq!(client.late(name, &[name]).await?, [late]);
    }
    Ok(())
}

/// The child has ended before the repair is reported.
pub async fn a_repaired_member_gets_the_outcome_of_its_child<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    client.batch("parent", &["file", "last"]).await?;
    client.end(&["file"], quarantine()).await?;
    client.requeue(&["file"]).await?;

    client.create("file", &[], Policy::all()).await?;
    client.command(BatchAction::Nest, "parent", "file").await?;
    assert_eq!(client.relay().await?, ["file"]);

    client.end(&["file", "last"], Change::Complete).await?;
    assert_eq!(client.relay().await?, ["parent"]);
    assert!(client.failed("parent").await?.is_empty());
    Ok(())
}

/// The second continuation waits for the additions, and counts their failures.
pub async fn a_member_that_is_requeued_before_the_reopening_adds_members<S: Subject>() -> Result<()>
{
    let (_subject, client) = start::<S>().await?;
    client.batch("b", &["page"]).await?;
    client.end(&["page"], quarantine()).await?;
    assert_eq!(client.relay().await?, ["b"]);

    client.requeue(&["page"]).await?;
    client.command(BatchAction::Add, "b", "link").await?;
    client.send(member("b", "row.one", "link").build()?).await?;
    client.end(&["page"], Change::Complete).await?;
    client.relay().await?;
    assert_eq!(client.failed("b").await?, ["page"]);
    assert_eq!(client.late("b", &["page"]).await?, ["ok"]);

    assert_eq!(client.refusal("b", barrier::Change::Reopen(Vec::new())).await?, None);
    assert!(client.relay().await?.is_empty());
    client.end(&["link"], quarantine()).await?;
    assert_eq!(client.relay().await?, ["b"]);
    assert_eq!(client.failed("b").await?, ["link"]);
    Ok(())
}
