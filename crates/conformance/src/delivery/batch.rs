//! Messages as members of a barrier.

use std::collections::BTreeMap;

use sendoff_core::barrier::{self, BATCH_HEADER, BarrierId, Outcome, Page, Plan, Policy, Which};
use sendoff_core::lane::{LANES_DEFAULT, Lane};
use sendoff_core::message::MessageBuilder;
use sendoff_core::store::delivery::{
    BatchAction, BatchCommand, Change, DeliveryState, MemberResult, Original, Update, Want,
};
use sendoff_core::store::{
    self, Content, FetchRequest, LaneCursor, MessageAction, MessageRef, PublishResult, RelayId,
};
use sendoff_core::time::{Clock, Timestamp};
use sendoff_core::{Message, Result};

use super::fixture::{Client, HOUR, Subject, ids, message, ready, release, start, subscribers};

pub(super) fn member(batch: &str, topic: &str, id: &str) -> MessageBuilder {
    Message::builder("shop", topic).id(id).header(BATCH_HEADER, batch)
}

impl Client {
    pub(super) async fn create(&self, batch: &str, names: &[&str], policy: Policy) -> Result<()> {
        let plan = Plan::builder(BarrierId::new(batch)?)
            .members(names)
            .policy(policy)
            .continue_with("done");
        let Ok(plan) = plan.build() else { panic!("the plan is invalid") };
        assert!(self.store.barriers()?.create_barrier(&plan).await?.is_ok());
        self.deliveries
            .register(&subscribers(&[("billing", "row.*"), ("email", "row.both")]), HOUR)
            .await
    }

    pub(super) async fn batch(&self, batch: &str, names: &[&str]) -> Result<()> {
        self.create(batch, names, Policy::all()).await?;
        let messages = names
            .iter()
            .map(|id| member(batch, "row.one", id).build())
            .collect::<Result<Vec<_>>>()?;
        self.store.admin().send_all(&messages).await?;
        self.relay().await.map(drop)
    }

    pub(super) async fn command(&self, action: BatchAction, batch: &str, name: &str) -> Result<()> {
        self.store
            .admin()
            .send_all(&[BatchCommand::new(action, batch, vec![name.into()], None).message()?])
            .await
    }

    /// Empties the outbox as a relay would that crashes once, and returns the barriers that continued.
    pub(super) async fn relay(&self) -> Result<Vec<String>> {
        let lanes =
            (0..LANES_DEFAULT).map(|lane| LaneCursor { lane: Lane(lane), after: 0 }).collect();
        let request = FetchRequest {
            lanes,
            ready: true,
            waiting: true,
            rows_max: 5_000,
            lane_rows_max: 5_000,
            bytes_max: 64 << 20,
            ..FetchRequest::default()
        };
        let (outbox, mut continued) = (self.store.outbox(), Vec::new());
        loop {
            let (mut rows, mut results) = (outbox.look(&request).await?.rows, Vec::new());
            if rows.is_empty() {
                return Ok(continued);
            }
            rows.sort_by_key(|row| row.seq);
            let originals = Vec::from_iter(rows.iter().map(|row| Original::new(row.seq, None)));
            self.deliveries.fan_out(&self.deliveries.subscribers().await?, &originals).await?;
            for row in rows.iter().chain(&rows) {
                if let Content::Message(task) = &row.content
                    && task.is_reserved()
                    && let Err(error) = outbox.attend(task).await
                {
                    panic!("{}: {error}", task.topic());
                }
            }
            for row in rows {
                let Content::Message(one) = &row.content else { panic!("a row is undecodable") };
                continued.extend(one.key().filter(|_| one.topic() == "done").map(str::to_owned));
                let (id, outcome) =
                    (Some(one.id().into()), store::Outcome::Published { releases: false });
                results.push(PublishResult {
                    seq: row.seq,
                    lane: row.lane,
                    epoch: 0,
                    key: row.key,
                    id,
                    outcome,
                });
            }
            outbox.settle(&RelayId::new(), &results).await?;
        }
    }

    pub(super) async fn outcomes(&self, batch: &str) -> Result<BTreeMap<String, Outcome>> {
        let page = Page {
            id: BarrierId::new(batch)?,
            which: Which::Resolved,
            after: None,
            limit: 1_000,
            only: None,
        };
        let members = self
            .store
            .barriers()?
            .barrier_outcomes(&page)
            .await?
            .into_iter()
            .flat_map(|page| page.members);
        Ok(members.filter_map(|one| Some((one.member.to_string(), one.outcome?))).collect())
    }

    pub(super) async fn complete_all(&self) -> Result<Vec<String>> {
        let queue = "billing retry".to_owned();
        let mut rows =
            self.want(Want::Ready { queue, from: Timestamp::UNIX_EPOCH, rows_max: 5_000 }).await?;
        rows.extend(self.want(ready(5_000)).await?);

        self.claim(&Vec::from_iter(rows.iter().map(|row| (row, Change::Complete)))).await?;
        self.relay().await
    }
}

/// One exchange ends more members than a command has, with names that need escaping.
pub async fn a_long_report_keeps_every_name<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    let names = Vec::from_iter(
        (0..=BatchCommand::MEMBERS_MAX).map(|n| format!("{n},'\u{1f600}]}}{}", "\"\\".repeat(120))),
    );
    client.batch("it's \"\u{e9}\"", &Vec::from_iter(names.iter().map(String::as_str))).await?;
    assert_eq!(client.complete_all().await?, ["it's \"\u{e9}\""]);
    Ok(())
}

/// Another client may store any text as a result, and name any barrier.
pub async fn a_bad_result_or_header_stops_nothing<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    client.batch("b", &["1", "2", "3"]).await?;
    let largest = format!("\"{}\"", "x".repeat(8_192 - r#"{"ok":true,"result":""}"#.len()));
    for (row, result) in client.all().await?.into_iter().zip([
        largest.clone(),
        largest.replacen('x', "xx", 1),
        "{".into(),
    ]) {
        client
            .deliveries
            .keep_result(&MemberResult::new(*row.member.unwrap_or_default(), "billing", result))
            .await?;
    }
    for (id, batch) in [("4", "b"), ("5", "unknown"), ("6", ""), ("7", &"x".repeat(2_000))] {
        client.send(member(batch, "row.one", id).build()?).await?;
    }
    client.relay().await?;
    assert_eq!(client.complete_all().await?, ["b"]);
    let omitted = Outcome::ok().omit_result();
    let expected =
        [Outcome::ok().with_result(barrier::Json::parse(largest)?), omitted.clone(), omitted];
    assert_eq!(Vec::from_iter(client.outcomes("b").await?.into_values()), expected);
    Ok(())
}

/// A message that has deliveries is left to them.
pub async fn an_operator_ends_members_in_the_outbox<S: Subject>() -> Result<()> {
    use MessageAction::{Cancel, Discard, Quarantine};
    let (_subject, client) = start::<S>().await?;
    let (admin, actions) = (
        client.store.admin(),
        [
            ("1", Cancel),
            ("2", Discard),
            ("3", Quarantine),
            ("4", Quarantine),
            ("5", Discard),
            ("6", Cancel),
        ],
    );
    client.create("b", &actions.map(|(id, _)| id), Policy::all()).await?;
    for (id, action) in actions {
        let one = member("b", "row.one", id);
        let original = client
            .send(if id == "1" { one.due_at(Clock::system().now() + HOUR) } else { one }.build()?)
            .await?;
        if id == "5" {
            client.fan_out(original.clone()).await?;
        }
        admin.try_act(action, &[MessageRef::new(original.seq, "shop", id)]).await?;
    }
    assert_eq!(
        admin.discard(&store::Which::Id { id: "3".into(), source: None }).await?.messages,
        1
    );
    assert_eq!(admin.discard(&store::Which::All).await?.messages, 1);
    assert!(client.relay().await?.is_empty());
    assert_eq!(client.complete_all().await?, ["b"]);
    let errors = Vec::from_iter(
        client.outcomes("b").await?.values().map(|one| one.error().unwrap_or("ok").to_owned()),
    );
    assert_eq!(errors, ["cancelled", "discarded", "discarded", "discarded", "ok", "ok"]);
    Ok(())
}

/// A child's commands have another key than its parent's.
pub async fn a_child_is_nested_even_after_it_has_ended<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    client.create("parent", &["late"], Policy::all()).await?;
    for (child, continued) in [("early", &["early"][..]), ("late", &["late", "parent"])] {
        client.batch(child, &[child]).await?;
        if child == "late" {
            client.command(BatchAction::Nest, "parent", child).await?;
        }
        client.claim(&[(&client.all().await?[0], Change::Discard)]).await?;
        client.command(BatchAction::Nest, "parent", child).await?;
        assert_eq!(client.relay().await?, continued);
    }
    let (outcomes, expected) = (
        client.outcomes("parent").await?,
        barrier::InternalTask::outcome(barrier::Reason::All, 1, 0),
    );
    assert!(!outcomes["early"].differs(&expected) && !outcomes["late"].differs(&expected));
    Ok(())
}

/// Its handler has named the child after it.
pub async fn a_message_leaves_its_success_to_its_child<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    client.batch("parent", &["file"]).await?;
    client.batch("file", &["row"]).await?;
    client.command(BatchAction::Nest, "parent", "file").await?;
    client.deliveries.update(&[Update::new(&client.all().await?[0], Change::Complete)]).await?;
    assert!(client.relay().await?.is_empty());
    assert_eq!(client.complete_all().await?, ["file", "parent"]);
    Ok(())
}

/// It does so even if they are nested afterwards.
pub async fn a_cancellation_reaches_nested_batches<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    for name in ["a", "b", "c", "d"] {
        client.batch(name, &[name]).await?;
    }
    assert!(
        client
            .store
            .barriers()?
            .change_barrier(&BarrierId::new("a")?, &barrier::Change::Cancel)
            .await?
            .is_ok()
    );
    client.command(BatchAction::Nest, "a", "b").await?;
    client.command(BatchAction::Nest, "b", "c").await?;
    client.relay().await?;
    let mut rows = client.claim(&[]).await?;
    rows.retain(|row| row.is_cancelled);
    assert_eq!(ids(&rows), "a b c");
    client.claim(&Vec::from_iter(rows.iter().map(|row| (row, Change::Skip)))).await?;
    assert_eq!(client.relay().await?, ["c", "b"]);
    assert_eq!(client.outcomes("c").await?["c"].error(), Some("cancelled"));
    Ok(())
}

/// A deadline waits for it.
pub async fn the_backlog_has_only_possible_answers<S: Subject>() -> Result<()> {
    let (_subject, client) = start::<S>().await?;
    client.batch("b", &["1"]).await?;
    client.append("a1 a2 b1").await?;
    let rows = client.claim(&[]).await?;
    assert_eq!(
        client.deliveries.backlog(HOUR).await?,
        BTreeMap::from([(String::new(), rows[1].sent_at)])
    );
    let ended = [
        (&rows[1], release(DeliveryState::Quarantined, std::time::Duration::ZERO, true)),
        (&rows[2], release(DeliveryState::Retrying, HOUR * 2, true)),
    ];
    client.claim(&ended).await?;
    client.send(message("c1")?).await?;
    client.send(member("b", "row.one", "2").build()?).await?;
    let backlog = client.deliveries.backlog(HOUR).await?;
    assert!(backlog.len() == 2 && backlog[""] >= backlog["orders.placed"], "{backlog:?}");
    Ok(())
}
