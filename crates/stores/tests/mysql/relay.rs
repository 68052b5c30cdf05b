//! Drives the store step by step, as a lane relay does.

#![allow(clippy::unwrap_used, reason = "a failed set-up fails the test")]

use std::time::Duration;

use sendoff_core::backend::Store;
use sendoff_core::store::{
    Ask, Content, FetchRequest, FetchResult, LaneCursor, LaneLease, LeaseRequest, Outcome,
    PublishResult, RelayId, Row, Settled,
};
use sendoff_core::{Message, Result};

use super::database::{Database, open};

pub(super) const LONG: Duration = Duration::from_secs(3_600);
pub(super) const PUBLISHED: Outcome = Outcome::Published { releases: false };

/// The owner of every lane.
pub(super) struct TestRelay {
    pub(super) store: Store,
    pub(super) id: RelayId,
    pub(super) lanes: Vec<LaneLease>,
}

impl TestRelay {
    pub(super) async fn start(database: &Database) -> Self {
        let store = open(&database.url).unwrap();
        store.admin().migrate().await.unwrap();
        let mut relay = Self { store, id: RelayId::new(), lanes: Vec::new() };
        relay.renew().await.unwrap();
        relay
    }

    pub(super) async fn renew(&mut self) -> Result<()> {
        let request = LeaseRequest {
            relay: self.id.clone(),
            target: None,
            ttl: LONG,
            keep: self.lanes.clone(),
            release: Vec::new(),
            ask: Ask::Share,
        };
        self.lanes = self.store.outbox().lease(&request).await?.lanes;
        Ok(())
    }

    pub(super) async fn send(&self, messages: &[Message]) {
        self.store.admin().send_all(messages).await.unwrap();
    }

    /// A request for everything above `after`.
    pub(super) fn request(&self, after: i64) -> FetchRequest {
        FetchRequest {
            lanes: self.lanes.iter().map(|lease| LaneCursor { lane: lease.lane, after }).collect(),
            ready: true,
            waiting: true,
            rows_max: 100_000,
            lane_rows_max: 100_000,
            bytes_max: usize::MAX,
            ..FetchRequest::default()
        }
    }

    pub(super) async fn fetch(&self) -> FetchResult {
        self.store.outbox().look(&self.request(0)).await.unwrap()
    }

    pub(super) async fn row(&self, id: &str) -> Row {
        self.fetch().await.rows.into_iter().find(|row| ids([row]) == [id]).unwrap()
    }

    pub(super) fn verdict(&self, row: &Row, outcome: Outcome) -> PublishResult {
        let epoch = self.lanes[usize::from(row.lane.0)].epoch;
        let id = ids([row]).pop().map(Into::into);
        PublishResult { seq: row.seq, lane: row.lane, epoch, key: row.key.clone(), id, outcome }
    }

    pub(super) async fn settle(&self, row: &Row, outcome: Outcome) -> Settled {
        self.store.outbox().settle(&self.id, &[self.verdict(row, outcome)]).await.unwrap()
    }
}

pub(super) fn keyed(id: &str, key: &str) -> Message {
    Message::builder("shop", "t").id(id).key(key).build().unwrap()
}

pub(super) fn retry() -> Outcome {
    Outcome::Retry { after: LONG, error: "refused".to_owned(), attempts: 1, holds: true }
}

/// The messages of the rows that are neither blocked nor undecodable.
pub(super) fn messages<'a>(rows: impl IntoIterator<Item = &'a Row>) -> Vec<Message> {
    let message = |row: &Row| match &row.content {
        Content::Message(message) => Some(Message::clone(message)),
        _ => None,
    };
    rows.into_iter().filter_map(message).collect()
}

pub(super) fn ids<'a>(rows: impl IntoIterator<Item = &'a Row>) -> Vec<String> {
    messages(rows).iter().map(|message| message.id().to_owned()).collect()
}
