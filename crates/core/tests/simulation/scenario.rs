//! Draws a scenario from a seed. Its times scale with the lease, so that leases really expire.

use std::time::Duration;

use fastrand::Rng;
use sendoff_core::relay::{Backoff, Hold, RelaySettings, RowLockSettings};
use sendoff_core::store::{MessageAction, PauseScope};

use crate::broker::{Bandwidth, BrokerFault, BrokerModel};
use crate::faults::Fault;
use crate::ledger::{Draft, Order};
use crate::link::{Call, LinkFault, LinkModel};
use crate::operator::Intervention;
use crate::world::{Mode, Setup, millis, seconds};

/// The body size of every message.
pub(crate) const BYTES: usize = 2_000;

#[derive(Debug)]
pub(crate) struct Scenario {
    pub(crate) setup: Setup,
    pub(crate) lease: Duration,
    pub(crate) relays: usize,
    pub(crate) traffic: Traffic,
    /// When each begins, and how long it lasts.
    pub(crate) faults: Vec<(Duration, Duration, Fault)>,
}

#[derive(Debug)]
pub(crate) struct Traffic {
    pub(crate) transactions: usize,
    /// The most messages in a transaction.
    pub(crate) burst: usize,
    pub(crate) keys: usize,
    /// The percentages of messages that have the key `k0` or are delayed.
    hot: u8,
    delayed: u8,
    /// The percentage of transactions that stay open for a while.
    late: u8,
}

pub(crate) struct Transaction {
    pub(crate) at: Duration,
    pub(crate) open_for: Duration,
    pub(crate) commits: bool,
    pub(crate) drafts: Vec<Draft>,
}

pub(crate) struct Dice(Rng);

impl Dice {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Rng::with_seed(seed))
    }

    pub(crate) fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.0.usize(..choices.len())].clone()
    }

    pub(crate) fn percent(&mut self, chance: u8) -> bool {
        self.0.u8(..100) < chance
    }

    pub(crate) fn up_to(&mut self, longest: Duration) -> Duration {
        millis(self.0.u64(..=u64::try_from(longest.as_millis()).unwrap()))
    }

    pub(crate) fn scenario(&mut self) -> Scenario {
        let lease = self.pick(&[seconds(1), seconds(2), seconds(2), seconds(10)]);
        let mode = if self.percent(15) { self.row_locks(lease) } else { self.lanes(lease) };
        // Row locks keep order only with one relay.
        let is_alone = matches!(mode, Mode::RowLocks(..)) && self.percent(60);
        let relays = if is_alone { 1 } else { self.pick(&[1, 2, 2, 3]) };
        let order = match &mode {
            Mode::Lanes(RelaySettings { root_rows_max: Some(_), .. }) => Order::KeyInRoot,
            Mode::Lanes(RelaySettings { hold: Hold::All, .. }) => Order::Total,
            Mode::Lanes(RelaySettings { hold: Hold::None, .. }) => Order::None,
            Mode::RowLocks(..) if relays > 1 => Order::None,
            _ => Order::Key,
        };
        let targets = self.pick(&[1, 1, 2]);
        let brokers = (0..targets).map(|_| self.broker(lease)).collect();
        // Gaps make a small scenario run the code of a backlog.
        let seq_gap = self.pick(&[0, 50, 500, 10_000]);
        let bounds = self.pick(&[2, 16, usize::MAX, usize::MAX]);
        let mut setup = Setup {
            mode,
            order,
            link: self.link(lease),
            seq_gap,
            bounds,
            brokers,
            application: None,
        };
        let traffic = Traffic {
            transactions: self.0.usize(5..40),
            burst: self.pick(&[1, 8, 8, 30]),
            keys: self.pick(&[1, 4, 30, 300]),
            hot: self.pick(&[0, 0, 50, 90]),
            delayed: self.pick(&[0, 0, 5, 30]),
            late: self.pick(&[0, 10, 40]),
        };
        let is_gentle = self.percent(35);
        let mut faults: Vec<_> = (0..self.0.usize(..10))
            .map(|_| {
                (self.up_to(lease * 2), self.up_to(lease * 2), self.fault(relays, targets, lease))
            })
            .filter(|(_, _, fault)| !(is_gentle && fault.excuses_duplicates()))
            .collect();
        for fault in [Fault::Crash, Fault::ClockStep] {
            if self.percent(10) {
                faults.push((self.up_to(lease * 3), millis(200) + self.up_to(lease), fault));
            }
        }
        let has_pause = faults.iter().any(|(.., fault)| matches!(fault, Fault::Pause(_)));
        if matches!(setup.mode, Mode::RowLocks(_, Hold::All)) && relays + targets == 2 && !has_pause
        {
            setup.order = Order::Total;
        }
        Scenario { setup, lease, relays, traffic, faults }
    }

    fn lanes(&mut self, lease: Duration) -> Mode {
        let default = RelaySettings::default();
        let usual = (default.in_flight_max, default.window_rows);
        let (in_flight_max, window_rows) = self.pick(&[(2, 8), (8, 16), (16, 64), usual, usual]);
        let hold = if self.percent(80) { Hold::Key } else { self.pick(&[Hold::All, Hold::None]) };
        Mode::Lanes(RelaySettings {
            lease,
            publish_timeout: lease / self.pick(&[2, 2, 4]),
            poll: lease / self.pick(&[5, 10, 50]),
            in_flight_max,
            window_rows,
            window_bytes: self.pick(&[BYTES * 20, default.window_bytes, default.window_bytes]),
            settle_rows_max: self.pick(&[3, default.settle_rows_max]),
            backoff: Backoff { first: lease / 50, max: lease },
            attempts_max: self.pick(&[None, None, Some(3)]),
            hold,
            root_rows_max: (hold == Hold::Key && self.percent(10)).then(|| self.pick(&[4, 64])),
            drain: self.pick(&[Duration::ZERO, lease / 4]),
            ..default
        })
    }

    fn row_locks(&mut self, lease: Duration) -> Mode {
        let settings = RowLockSettings {
            batch: self.pick(&[1, 10, 100]),
            publish_timeout: lease / 2,
            poll: lease / self.pick(&[10, 50]),
            attempts_max: self.pick(&[None, None, Some(3)]),
            drain: self.pick(&[Duration::ZERO, lease / 4]),
            ..RowLockSettings::default()
        };
        Mode::RowLocks(settings, self.pick(&[Hold::All, Hold::Key]))
    }

    /// A rate at which one message fits easily in any timeout, but a backlog does not.
    fn tight_rate(&mut self, lease: Duration) -> usize {
        BYTES * self.pick(&[100, 400]) / usize::try_from(lease.as_secs()).unwrap()
    }

    fn link(&mut self, lease: Duration) -> LinkModel {
        LinkModel {
            latency: self.pick(&[millis(2), millis(6), lease / 50]),
            row_cost: Duration::from_micros(self.pick(&[5, 100])),
            bandwidth: self.percent(10).then(|| self.tight_rate(lease)),
            connections: self.percent(10).then(|| self.0.usize(2..5)),
            notifies: self.percent(70),
        }
    }

    fn broker(&mut self, lease: Duration) -> BrokerModel {
        let rate = self.tight_rate(lease);
        let limited = self.pick(&[Bandwidth::Quota(rate), Bandwidth::Shared(rate)]);
        BrokerModel {
            latency: self.pick(&[millis(2), millis(10), lease / 20]),
            slots: self.pick(&[1, 8, 64, 1_000, 1_000]),
            bandwidth: if self.percent(12) { limited } else { Bandwidth::Unlimited },
            batches: self.percent(50),
            runs: self.percent(50),
        }
    }

    fn fault(&mut self, relays: usize, targets: usize, lease: Duration) -> Fault {
        let (relay, target) = (self.0.usize(..relays), self.0.usize(..targets));
        let keys = self.pick(&["k0", "k1", "k"]);
        let starved = self.pick(&[Call::Lease, Call::Fetch, Call::Settle, Call::Other]);
        let link = self.pick(&[
            LinkFault::Down,
            LinkFault::Silent,
            LinkFault::Errors,
            LinkFault::LosesResponses,
            LinkFault::LosesResponses,
            LinkFault::Lags(lease / 4),
            LinkFault::Lags(lease * 2),
            LinkFault::NoConnectionFor(starved),
        ]);
        let broker = self.pick(&[
            BrokerFault::Down,
            BrokerFault::Silent,
            BrokerFault::Throttles,
            BrokerFault::LosesConfirmations,
            BrokerFault::QueueFull,
            BrokerFault::NotFound(keys),
            BrokerFault::Fails(keys),
            BrokerFault::RejectsForGood(keys),
        ]);
        let key = PauseScope::Key(self.pick(&["k0", "k1"]).to_owned());
        let topic = PauseScope::Topic(self.pick(&["a", "b"]).parse().unwrap());
        match self.0.u8(..14) {
            0 => Fault::Kill(relay),
            1 => Fault::Stop(relay),
            2 | 3 => Fault::Freeze(relay),
            4 | 5 => Fault::Link(relay, link),
            6 => Fault::Pause(key),
            7 => Fault::Pause(topic),
            8 => Fault::Discard(target, keys),
            9 => Fault::Link(relay, LinkFault::LocksRows(7)),
            _ => Fault::Broker(target, broker),
        }
    }

    pub(crate) fn transactions(&mut self, scenario: &Scenario) -> Vec<Transaction> {
        let Scenario { traffic, lease, .. } = scenario;
        let transaction = |_| Transaction {
            at: if self.percent(20) { Duration::ZERO } else { self.up_to(*lease * 3) },
            open_for: if self.percent(traffic.late) { self.up_to(*lease * 2) } else { millis(0) },
            commits: self.percent(95),
            drafts: (0..self.0.usize(1..=traffic.burst)).map(|_| self.draft(scenario)).collect(),
        };
        (0..traffic.transactions).map(transaction).collect()
    }

    /// Each with its start.
    pub(crate) fn interventions(&mut self, scenario: &Scenario) -> Vec<(Duration, Intervention)> {
        use MessageAction::{Cancel, Discard, Quarantine, Retry};
        // A documented limit: after the step, a message in flight can seem not due and be removed.
        let steps_back =
            scenario.faults.iter().any(|(.., fault)| matches!(fault, Fault::ClockStep));
        if steps_back && scenario.traffic.delayed > 0 {
            return Vec::new();
        }
        let (lease, count) = (scenario.lease, self.pick(&[0, 0, 4, 16]));
        let intervention = |_| {
            let act = Intervention::Act {
                action: self
                    .pick(&[Retry, Retry, Quarantine, Quarantine, Discard, Discard, Cancel]),
                messages: self.pick(&[1, 1, 3, 20]),
                prefers_tried: self.percent(60),
                patience: self.pick(&[Duration::ZERO, lease / 4, lease, lease]),
            };
            let cancel =
                Intervention::Cancel { open_for: self.up_to(lease), commits: self.percent(70) };
            (self.up_to(lease * 3), if self.percent(20) { cancel } else { act })
        };
        (0..count).map(intervention).collect()
    }

    fn draft(&mut self, Scenario { traffic, lease, .. }: &Scenario) -> Draft {
        let key = if self.percent(traffic.hot) { 0 } else { self.0.usize(..traffic.keys) };
        Draft {
            topic: self.pick(&["a", "a", "b"]),
            key: self.percent(95).then(|| format!("k{key}")),
            bytes: BYTES,
            delay: self.percent(traffic.delayed).then(|| self.up_to(*lease)),
        }
    }
}
