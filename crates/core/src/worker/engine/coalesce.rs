//! Finds the newest of a key's waiting messages, for subscribers that want only the [latest](crate::worker::Subscriber::latest).
//!
//! The worker keeps its claim on the line's first delivery, and reads what follows. One exchange then ends the
//! superseded deliveries, and claims the one that remains. A long line takes several such rounds. Messages that
//! arrive after the first round do not add a round, so a busy key cannot starve.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::results::BYTES_MAX;
use crate::error::Result;
use crate::message::Message;
use crate::store::delivery::{DeliveryRow, DeliveryStore, Exchange, Followers, Membership};
use crate::worker::setup::Setup;

/// The most lines and deliveries in one round. Other workers wait for its write.
const LINES_MAX: usize = 16;
const ROWS_MAX: usize = 1_000;

/// The claimed first delivery of a line.
pub(super) struct Head {
    pub(super) subscriber: usize,
    pub(super) row: DeliveryRow,
    pub(super) message: Message,
    /// The seq at which the line ended in its first round.
    until: Option<i64>,
}

/// A line that has deliveries to supersede.
pub(super) struct Outdated {
    pub(super) head: Head,
    /// The seqs and sizes of the superseded deliveries behind the head.
    pub(super) behind: Vec<(i64, usize)>,
    /// The seq of the delivery that remains.
    pub(super) newest: i64,
    /// The size of the delivery that remains.
    size: usize,
}

#[derive(Default)]
pub(super) struct Coalescer {
    waiting: VecDeque<Head>,
    reading: Vec<Head>,
    outdated: Vec<Outdated>,
    /// The lines whose remaining delivery the running exchange claims, each with its [`Head::until`].
    claiming: BTreeMap<i64, i64>,
}

impl Coalescer {
    /// How many of the subscriber's lines will need a handler shortly.
    pub(super) fn len(&self, subscriber: usize) -> usize {
        let heads = self
            .waiting
            .iter()
            .chain(&self.reading)
            .chain(self.outdated.iter().map(|one| &one.head));
        heads.filter(|one| one.subscriber == subscriber).count()
    }

    /// Whether this delivery was claimed in the place of superseded ones.
    pub(super) fn has_chosen(&self, row: &DeliveryRow) -> bool {
        self.until(row).is_some()
    }

    fn until(&self, row: &DeliveryRow) -> Option<i64> {
        self.claiming.get(&row.line?).copied()
    }

    pub(super) fn may_be_outdated(&self, row: &DeliveryRow) -> bool {
        row.behind > 0 && self.until(row).is_none_or(|until| row.seq < until)
    }

    pub(super) fn add(&mut self, subscriber: usize, row: DeliveryRow, message: Message) {
        self.waiting.push_back(Head { subscriber, until: self.until(&row), row, message });
    }

    /// Starts a round, if a line waits for one and the last round is over.
    pub(super) fn begin_read(
        &mut self,
        setup: &Setup,
    ) -> Option<impl Future<Output = Result<Vec<Followers>>> + use<>> {
        if self.waiting.is_empty()
            || !self.reading.is_empty()
            || !self.outdated.is_empty()
            || !self.claiming.is_empty()
        {
            return None;
        }
        self.reading.extend(self.waiting.drain(..self.waiting.len().min(LINES_MAX)));
        let heads =
            Vec::from_iter(self.reading.iter().map(|one| (one.row.line.unwrap_or(0), one.row.seq)));
        let store = Arc::clone(&setup.deliveries);
        Some(async move { read_followers(&*store, &heads).await })
    }

    /// Returns the heads that nothing supersedes.
    pub(super) fn end_read(&mut self, found: Vec<Followers>) -> Vec<Head> {
        let (mut found, mut current) = (found.into_iter(), Vec::new());
        for mut head in self.reading.drain(..) {
            let Followers { rows, last_seq } = found.next().unwrap_or_default();
            let alike = rows
                .iter()
                .take_while(|one| one.is_fresh && one.topic == head.row.names.topic)
                .count();
            if let Some((newest, older)) = rows[..alike].split_last() {
                head.until.get_or_insert(last_seq);
                let behind = older.iter().map(|follower| (follower.seq, follower.size)).collect();
                self.outdated.push(Outdated {
                    head,
                    behind,
                    newest: newest.seq,
                    size: newest.size,
                });
            } else {
                current.push(head);
            }
        }
        current
    }

    /// Returns the deliveries to end, and the claims that the same exchange must make.
    pub(super) fn begin_exchange(&mut self) -> Option<(Vec<Outdated>, Exchange)> {
        let mut lines = Vec::new();
        let mut bytes = 0;
        while bytes < BYTES_MAX && !self.outdated.is_empty() {
            let line = self.outdated.remove(0);
            bytes += line.size;
            self.claiming.extend(line.head.row.line.zip(line.head.until));
            lines.push(line);
        }

        let largest = lines.iter().map(|line| line.size).max()?;
        let plan = Exchange {
            successors: self.claiming.keys().copied().collect(),
            // A delivery that did not fit would start over, and a key with large messages could starve.
            bytes_max: largest.saturating_mul(self.claiming.len()),
            ..Exchange::default()
        };
        Some((lines, plan))
    }

    pub(super) fn end_exchange(&mut self) {
        self.claiming.clear();
    }
}

/// A batch's member always runs, so it is not fresh. A message that only has a batch's header can be.
async fn read_followers(store: &dyn DeliveryStore, heads: &[(i64, i64)]) -> Result<Vec<Followers>> {
    let mut lines = store.followers(heads, ROWS_MAX / heads.len()).await?;

    let followers = lines.iter().flat_map(|line| &line.rows);
    let members = Vec::from_iter(followers.filter_map(|follower| follower.member.as_ref()));
    let mut memberships = match store.batches() {
        Some(batches) if !members.is_empty() => batches.memberships(&members).await?.into_iter(),
        _ => Vec::new().into_iter(),
    };

    for follower in lines.iter_mut().flat_map(|line| &mut line.rows) {
        if follower.member.is_some() {
            follower.is_fresh &= memberships.next() == Some(Membership::Unlisted);
        }
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::Store;
    use crate::memory::MemoryStore;
    use crate::store::delivery::{Follower, MessageNames};

    fn message() -> Message {
        Message::builder("shop", "changed").build().unwrap()
    }

    fn row(line: i64, seq: i64) -> DeliveryRow {
        let names = MessageNames::from(&message());
        DeliveryRow { seq, line: Some(line), behind: 1, names, ..DeliveryRow::default() }
    }

    /// One follower with the seq 2, in a line that ends at 5.
    fn followers(topic: &str, is_fresh: bool) -> Vec<Followers> {
        let follower =
            Follower { seq: 2, topic: topic.to_owned(), is_fresh, ..Follower::default() };
        vec![Followers { rows: vec![follower], last_seq: 5 }]
    }

    fn begins_read(coalescer: &mut Coalescer) -> bool {
        let memory = Arc::new(MemoryStore::new());
        let store = Store::new(memory.clone()).with_deliveries(memory.deliveries());
        coalescer.begin_read(&Setup::new(&store).unwrap()).is_some()
    }

    fn reading() -> Coalescer {
        let mut coalescer = Coalescer::default();
        coalescer.add(0, row(10, 1), message());
        assert!(begins_read(&mut coalescer));
        coalescer
    }

    #[test]
    fn only_a_fresh_message_of_the_same_topic_supersedes() {
        assert!(reading().end_read(followers("changed", true)).is_empty());
        assert_eq!(reading().end_read(followers("changed", false)).len(), 1);
        assert_eq!(reading().end_read(followers("deleted", true)).len(), 1);
    }

    #[test]
    fn later_arrivals_add_no_round() {
        let mut coalescer = reading();
        coalescer.end_read(followers("changed", true));
        coalescer.begin_exchange().unwrap();

        assert!(coalescer.has_chosen(&row(10, 2)));
        assert!(coalescer.may_be_outdated(&row(10, 4)));
        assert!(!coalescer.may_be_outdated(&row(10, 5)));
    }

    #[test]
    fn large_messages_are_claimed_in_several_exchanges() {
        for (size, lines_per_exchange) in [(BYTES_MAX - 1, vec![2]), (BYTES_MAX, vec![1, 1])] {
            let mut coalescer = Coalescer::default();
            let mut found = Vec::new();
            for line in [10, 20] {
                coalescer.add(0, row(line, 1), message());
                found.extend(followers("changed", true));
            }
            found[0].rows[0].size = size;
            assert!(begins_read(&mut coalescer));
            coalescer.end_read(found);

            let mut claimed = Vec::new();
            while let Some((_, plan)) = coalescer.begin_exchange() {
                claimed.push(plan.successors.len());
                coalescer.end_exchange();
            }
            assert_eq!(claimed, lines_per_exchange);
        }
    }

    #[test]
    fn one_round_runs_at_a_time() {
        let mut coalescer = reading();
        coalescer.add(0, row(20, 6), message());
        assert!(!begins_read(&mut coalescer));

        coalescer.end_read(followers("changed", true));
        assert!(!begins_read(&mut coalescer));

        coalescer.begin_exchange().unwrap();
        assert!(!begins_read(&mut coalescer));

        coalescer.end_exchange();
        assert!(begins_read(&mut coalescer));
    }
}
