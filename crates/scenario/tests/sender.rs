//! Sends the application's messages and batches.

use sendoff_core::Message;
use sendoff_core::barrier::{BATCH_HEADER, Barriers, Counting, OnDeadline, PlanBuilder, Policy};
use sendoff_core::consumer::StepError;
use sendoff_core::inbox::ConsumerName;

use crate::database::{Database, Write};
use crate::entries::{Plan, Shape};
use crate::ledger::{Batch, FORWARDED_BATCH, Job, Moment, NEVER, Sent};
use crate::scenario::{CONTINUATION_TOPIC, Draft, KEYS, OTHER_TOPIC, TOPICS};
use crate::world::World;
use crate::{body, limits};

pub(crate) const SOURCE: &str = "shop";

/// What one transaction sends. It enters the ledger once it has committed.
pub(crate) struct Additions {
    pub(crate) writes: Vec<Write>,
    began: Moment,
    sent: Vec<Sent>,
    batch: Option<(String, Batch)>,
}

pub(crate) async fn send(world: &World, drafts: &[Draft]) {
    let mut additions = Additions::new(world);
    let prefix = format!("m{}", world.ledger().sent.len());
    let messages = additions.messages(world, &prefix, drafts, None);

    world.store.admin().send_all(&messages).await.unwrap();
    additions.record(world);
}

pub(crate) fn publish(world: &World, drafts: &[Draft]) {
    let mut additions = Additions::new(world);
    let prefix = format!("r{:03}", world.ledger().sent.len());

    for message in additions.messages(world, &prefix, drafts, None) {
        crate::broker::publish(world, message);
    }
    additions.record(world);
}

pub(crate) async fn fan_out(world: &World, plans: &[Plan], drafts: &[Draft]) {
    let id = format!("b{}", world.ledger().batches.len());
    let mut builder = plan(&id);
    for plan in plans {
        world.ledger().reach(*plan);
        builder = match plan {
            Plan::Unsealed => builder.unsealed(),
            Plan::Deadline => builder.deadline(world.beats(4)).on_deadline(OnDeadline::Continue),
            Plan::FirstFailure => builder.policy(Policy::all().or_first_failure()),
            Plan::Quorum => builder.policy(Policy::at_least(1, Counting::Successful)),
            Plan::Empty | Plan::Single | Plan::Grows | Plan::Nests => builder,
        };
    }

    // A handler may ask for the plans before the commit has returned.
    world.ledger().note(format!("batch {id} is {plans:?}"));
    world.ledger().batches.insert(id.clone(), Batch { plans: plans.to_vec(), parent: None });

    let mut additions = Additions::new(world);
    let members = additions.messages(world, &id, drafts, Some(&id));
    write(world, Write::FanOut(builder.into(), members)).await.unwrap();
    additions.record(world);
}

/// Commits a write outside a handler. As the manual asks, it repeats a transaction that met a conflict.
pub(crate) async fn write(world: &World, write: Write) -> Result<(), StepError> {
    let consumer = ConsumerName::new("requests").unwrap();
    let request = Message::builder(SOURCE, "request").build().unwrap();

    let mut tries = 0;
    loop {
        match world.database.transact(&consumer, &request, None, vec![write.clone()]).await {
            Err(StepError::Store(_)) if tries < 10 => tries += 1,
            result => return result.map(drop),
        }
    }
}

/// On MySQL a row must fit in `max_allowed_packet`, which is 16 MiB by default on MariaDB.
fn body_bytes_max(world: &World) -> usize {
    match world.database {
        Database::MySql(..) => (16 << 20) - 4_096,
        _ => usize::MAX,
    }
}

fn plan(id: &str) -> PlanBuilder {
    Barriers::new().plan(id).unwrap().continue_with(CONTINUATION_TOPIC)
}

impl Additions {
    fn new(world: &World) -> Self {
        Self { writes: Vec::new(), began: world.ledger().now(), sent: Vec::new(), batch: None }
    }

    /// What a handler sends: a batch grows and nests when the first subscriber handles its first member.
    pub(crate) fn of(world: &World, job: &Job) -> Self {
        let mut additions = Self::new(world);
        let Some(id) = job.id.strip_suffix(".0") else { return additions };
        let is_repeat = world.ledger().calls.iter().any(|call| call.is_applied && call.job == *job);
        if is_repeat || job.subscriber != world.scenario.versions[0][0].name {
            return additions;
        }

        let plans = world.ledger().batches.get(id).map(|batch| batch.plans.clone());
        let plans = plans.unwrap_or_default();
        let drafts = [None, Some(Shape::Keyless)].map(|shape| Draft {
            topic: TOPICS[0],
            key: KEYS[0],
            shape,
            tenant: None,
            size: 40,
        });
        if plans.contains(&Plan::Grows) {
            let members = additions.messages(world, &format!("{id}-added"), &drafts, Some(id));
            additions.writes.push(Write::Add(id.to_owned(), members));
        }

        if plans.contains(&Plan::Nests) {
            let child = format!("{id}-child");
            let members = additions.messages(world, &child, &drafts, Some(&child));
            additions.writes.push(Write::FanOut(plan(&child).into(), members));
            additions.writes.push(Write::Nest { parent: id.to_owned(), child: child.clone() });
            additions.batch = Some((child, Batch { plans: Vec::new(), parent: Some(id.into()) }));
        }
        additions
    }

    fn messages(
        &mut self,
        world: &World,
        prefix: &str,
        drafts: &[Draft],
        batch: Option<&str>,
    ) -> Vec<Message> {
        let mut messages = Vec::new();
        // Within a transaction, the rules take the order from the ids.
        let digits = drafts.len().to_string().len();

        for (place, &Draft { topic, key, shape, tenant, size }) in drafts.iter().enumerate() {
            let sent = Sent {
                id: format!("{prefix}.{place:0digits$}"),
                topic: if shape == Some(Shape::Unsubscribed) { OTHER_TOPIC } else { topic },
                key: (shape != Some(Shape::Keyless)).then(|| key.to_owned()),
                batch: batch.map(str::to_owned),
                tenant,
                is_forwarded: shape == Some(Shape::Forwarded),
                transaction: self.began..NEVER,
                due: (shape == Some(Shape::Delayed)).then(|| self.began + world.beats(6)),
            };

            let size = size.min(body_bytes_max(world));
            world.ledger().sizes.insert(sent.id.clone(), size);

            let body = body::make(&sent.id, size);
            let mut builder = Message::builder(SOURCE, sent.topic).id(&sent.id).body(body);
            if let Some(key) = &sent.key {
                builder = builder.key(key);
            }
            if let Some(due) = sent.due {
                builder = builder.due_at(world.origin + due);
            }
            if let Some(tenant) = tenant {
                builder = builder.header(limits::HEADER, tenant);
            }
            if sent.is_forwarded {
                builder = builder.header(BATCH_HEADER, FORWARDED_BATCH);
            }

            if let Some(shape) = shape {
                world.ledger().reach(shape);
            }
            let remark = shape.map(|shape| format!(", {shape:?}")).unwrap_or_default();
            let owner = tenant.map(|tenant| format!(" of {tenant:.8}")).unwrap_or_default();
            let Sent { id, topic, .. } = &sent;
            let event = format!("send {id} to {topic} for {key}{owner}, {size} bytes{remark}");
            world.ledger().note(event);
            messages.push(builder.build().unwrap());
            self.sent.push(sent);
        }
        messages
    }

    pub(crate) fn record(self, world: &World) {
        let mut ledger = world.ledger();
        let now = ledger.now();

        ledger.batches.extend(self.batch);
        for sent in self.sent {
            ledger.add_sent(Sent { transaction: self.began..now, ..sent });
        }
    }
}
