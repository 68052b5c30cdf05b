//! Decides which deliveries a fan-out makes, and in which transactions.

use std::collections::{BTreeMap, BTreeSet};

use sendoff_core::Result;
use sendoff_core::store::delivery::{Exchange, MessageNames, Original, Subscribers};

use super::dialect::Statement;
use super::fan_out::Planned;
use super::{Deliveries, Purpose, fan_out, read, write_limit};

const NAMES_AT_ONCE: usize = 2_000;

/// The names and sizes of messages, by seq.
type Stored = BTreeMap<i64, (MessageNames, usize)>;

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
        }

        let deliveries = planned.iter().flat_map(|message| &message.deliveries);
        let takers = BTreeSet::from_iter(deliveries.map(|delivery| delivery.subscriber));
        Ok(takers.into_iter().map(str::to_owned).collect())
    }

    /// The statements for [`Exchange::fan_out`]. `None` if there is none, or if it needs a call of its own.
    pub(super) fn fan_out_within(&self, exchange: &Exchange) -> Option<Vec<Statement>> {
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
        let results = exchange.updates.iter().map(write_limit::of_update);
        let weight = planned.iter().map(Planned::weight).chain(results).sum();

        let fits = !planned.is_empty() && self.limit.allows(weight);
        fits.then(|| fan_out::statements(self.dialect, &planned, exchange))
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
