//! How far a schedule has got, so that a host can make up a missed call.
//!
//! A message's id cannot tell that, because the outbox forgets ids.

use sendoff_core::step::{Assumed, Item, ItemWrite, Step, StepEnd, StepStore};
use sendoff_core::{Error, ErrorKind, Message, Result};
use uuid::Uuid;

use super::records::HOST;

/// A conflict means that another host has moved the position, so the next attempt rarely writes.
const ATTEMPTS_MAX: usize = 3;

/// A schedule's definition, and the minute up to which no call is owed.
type Stored = (String, i64);

/// The item that holds one schedule's position.
#[derive(Debug)]
pub(super) struct Position {
    key: Vec<u8>,
    definition: String,
}

impl Position {
    pub(super) fn new(tenant: &str, script: &str, definition: String) -> Self {
        Self { key: format!("schedule\0{tenant}\0{script}").into_bytes(), definition }
    }

    /// Starts a new or changed schedule at `now`, so that it owes no earlier call.
    pub(super) async fn register(&self, steps: &dyn StepStore, now: i64) -> Result<()> {
        let change = |stored: Option<Stored>| match stored {
            Some((definition, _)) if definition == self.definition => None,
            Some((_, reached)) => Some((self.definition.clone(), reached.max(now))),
            None => Some((self.definition.clone(), now)),
        };
        self.update(steps, &[], change).await
    }

    /// Sends the call of the minute `at` and moves there, unless the position has reached it.
    pub(super) async fn advance(
        &self,
        steps: &dyn StepStore,
        at: i64,
        call: Message,
    ) -> Result<()> {
        let change = |stored: Option<Stored>| match stored {
            // During a deploy, the stored definition may be newer than this host's.
            Some((definition, reached)) => (reached < at).then_some((definition, at)),
            None => Some((self.definition.clone(), at)),
        };
        match self.update(steps, &[call], change).await {
            // A host that keeps no position has sent it.
            Err(error) if error.kind() == ErrorKind::Duplicate => {
                self.update(steps, &[], change).await
            }
            result => result,
        }
    }

    /// Sends a call and deletes the position, which would otherwise show that call as missed.
    pub(super) async fn bypass(&self, steps: &dyn StepStore, call: Message) -> Result<()> {
        let items = vec![ItemWrite::Delete { key: self.key.clone() }];
        let step = Step { tenant: HOST.to_owned(), items, messages: vec![call], ..Step::default() };
        match steps.commit(&step).await {
            Ok(StepEnd::Conflict(_)) => Err(conflict()),
            Err(error) if error.kind() != ErrorKind::Duplicate => Err(error),
            _ => Ok(()),
        }
    }

    /// Commits `messages` with the position that `change` returns, if it returns one.
    async fn update(
        &self,
        steps: &dyn StepStore,
        messages: &[Message],
        change: impl Fn(Option<Stored>) -> Option<Stored>,
    ) -> Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            let found = steps.snapshot().await?.item(HOST, &self.key).await?;
            let stored = found.as_ref().and_then(|item| serde_json::from_str(&item.value).ok());
            let Some(changed) = change(stored) else { return Ok(()) };
            let item = Item {
                key: self.key.clone(),
                value: serde_json::json!(changed).to_string(),
                version: Uuid::now_v7().simple().to_string(),
            };
            let version = found.map(|item| item.version);
            let step = Step {
                tenant: HOST.to_owned(),
                assumed: vec![Assumed::Item { key: self.key.clone(), version }],
                items: vec![ItemWrite::Put { item, lives: None }],
                messages: messages.to_vec(),
                ..Step::default()
            };
            if steps.commit(&step).await? == StepEnd::Committed {
                return Ok(());
            }
        }
        Err(conflict())
    }
}

fn conflict() -> Error {
    Error::new(ErrorKind::Conflict, "storing a schedule's position")
        .detail("another host has changed it")
}
