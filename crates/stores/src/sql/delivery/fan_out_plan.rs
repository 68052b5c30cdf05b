//! Decides which deliveries a fan-out makes, and in which transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat_n;

use sendoff_core::Result;
use sendoff_core::store::delivery::{DeliveryRow, Exchange, MessageNames, Original, Subscribers};

use super::fan_out::Planned;
use super::statement::Statement;
use super::{Deliveries, Purpose, fan_out, read, write_limit};

const NAMES_AT_ONCE: usize = 2_000;

/// The names and sizes of messages, by seq.
type Stored = BTreeMap<i64, (MessageNames, usize)>;

/// A fan-out that shares the write of an exchange.
#[derive(Default)]
pub(super) struct SharedFanOut {
    pub(super) statements: Vec<Statement>,
    pub(super) weight: usize,
    /// The message's seq for each delivery.
    message_seqs: Vec<i64>,
}

impl SharedFanOut {
    /// Whether it has made deliveries besides the claimed ones.
    pub(super) fn leaves_unclaimed(&self, claimed: &[DeliveryRow]) -> bool {
        let taken = claimed.iter().filter(|row| self.message_seqs.contains(&row.message_seq));
        taken.count() < self.message_seqs.len()
    }
}

impl Deliveries {
    /// Returns the subscribers of the deliveries.
    pub(super) async fn make_deliveries(
        &self,
        subscribers: &Subscribers,
        messages: &[Original],
    ) -> Result<BTreeSet<String>> {
        let stored = self.read_unnamed(messages).await?;
        let planned = self.plan(subscribers, messages, &stored);

        for part in self.limit.split(&planned, Planned::weight) {
            let statements = fan_out::statements(self.dialect, part.items, &Exchange::default());
            self.limit.adapt(part.weight, self.write(Purpose::Durable, statements).await)?;
            self.database.wake_workers();
        }

        let deliveries = planned.iter().flat_map(|message| &message.deliveries);
        let takers = BTreeSet::from_iter(deliveries.map(|delivery| delivery.subscriber));
        Ok(takers.into_iter().map(str::to_owned).collect())
    }

    /// The statements for [`Exchange::fan_out`]. `None` if there is none, or if it needs a call of its own.
    pub(super) fn fan_out_within(&self, exchange: &Exchange) -> Option<SharedFanOut> {
        let request = exchange.fan_out.as_ref()?;
        if request
            .messages
            .iter()
            .any(|message| message.names.is_none() || message.failures.is_some())
        {
            return None;
        }

        let stored = Stored::new();
        let planned = self.plan(&request.subscribers, &request.messages, &stored);
        let weight: usize = planned.iter().map(Planned::weight).sum();
        let results_weight: usize = exchange.updates.iter().map(write_limit::of_update).sum();
        if planned.is_empty() || !self.limit.allows(weight + results_weight) {
            return None;
        }

        let message_seqs = planned
            .iter()
            .flat_map(|message| repeat_n(message.original.seq, message.deliveries.len()));
        Some(SharedFanOut {
            statements: fan_out::statements(self.dialect, &planned, exchange),
            weight,
            message_seqs: message_seqs.collect(),
        })
    }

    async fn read_unnamed(&self, messages: &[Original]) -> Result<Stored> {
        let unnamed = messages.iter().filter(|message| message.names.is_none());
        let seqs = Vec::from_iter(unnamed.map(|message| message.seq));

        let mut stored = Stored::new();
        for seqs in seqs.chunks(NAMES_AT_ONCE) {
            for mut row in self.query(Purpose::Work, |sql| fan_out::names(sql, seqs)).await? {
                stored.insert(
                    read::number(&mut row),
                    (read::names(&mut row), read::number(&mut row)),
                );
            }
        }
        Ok(stored)
    }

    fn plan<'a>(
        &self,
        subscribers: &'a Subscribers,
        messages: &'a [Original],
        stored: &'a Stored,
    ) -> Vec<Planned<'a>> {
        let mut planned = Vec::new();
        let mut seen = BTreeSet::new();

        for original in messages {
            let (names, size) = match (&original.names, stored.get(&original.seq)) {
                (Some(names), _) => (names, original.size),
                (None, Some((names, size))) => (names, *size),
                (None, None) => continue,
            };
            let deliveries = subscribers.deliveries(names);
            if deliveries.is_empty() || !seen.insert(original.seq) {
                continue;
            }

            let whole = Planned { original, names, deliveries, is_partial: false, size };
            if self.limit.allows(whole.weight()) {
                planned.push(whole);
            } else {
                planned.extend(whole.by_subscriber());
            }
        }
        planned
    }
}
