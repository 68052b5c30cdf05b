//! One round: wait for messages in progress, inject a fault, and restore the affected process.

use std::io;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde::Serialize;

use crate::environment::{Environment, StoreKind, TargetKind};
use crate::marks::{Counts, Log, Phase, now};
use crate::relays::Relays;

/// The fault that a round injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Fault {
    /// `kill -9` of one relay; a new one starts at once.
    KillRelay,
    /// The database crashes (an immediate stop, or `kill -9` of the postmaster) and recovers.
    CrashStore,
    /// `kill -9` of the broker, and a restart.
    CrashBroker,
    /// One relay is stopped (SIGSTOP) until its lease expires, then resumed.
    FreezeRelay,
    /// The broker is stopped (SIGSTOP) for longer than the publish timeout, then resumed.
    SilenceBroker,
}

impl Fault {
    /// Whether this fault applies to the given store and target.
    #[must_use]
    pub fn is_possible(self, store: StoreKind, target: TargetKind) -> bool {
        match self {
            Self::KillRelay | Self::FreezeRelay => true,
            Self::CrashStore => store != StoreKind::Sqlite,
            Self::CrashBroker | Self::SilenceBroker => target != TargetKind::File,
        }
    }

    /// Picks a random fault from `of`, favouring cheap ones. `of` must not be empty.
    pub fn pick(random: &mut fastrand::Rng, of: &[Self]) -> Self {
        loop {
            let fault = match random.u32(..20) {
                0..10 => Self::KillRelay,
                10..13 => Self::CrashStore,
                13..16 => Self::CrashBroker,
                16..19 => Self::FreezeRelay,
                _ => Self::SilenceBroker,
            };
            if of.contains(&fault) {
                return fault;
            }
        }
    }

    /// The fault's name in reports.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::KillRelay => "kill -9 of a relay",
            Self::CrashStore => "crash of the database",
            Self::CrashBroker => "kill -9 of the broker",
            Self::FreezeRelay => "SIGSTOP of a relay past its lease",
            Self::SilenceBroker => "SIGSTOP of the broker",
        }
    }

    /// Whether it affects one relay rather than all of them.
    fn of_one_relay(self) -> bool {
        matches!(self, Self::KillRelay | Self::FreezeRelay)
    }
}

/// An injected fault.
#[derive(Debug, Clone, Copy)]
pub struct Injection {
    /// The kind of fault.
    pub fault: Fault,
    /// The relay's number, if it targeted one.
    pub relay: Option<usize>,
    /// When it began, in nanoseconds since boot.
    pub from: u64,
    /// When its effects ended.
    pub to: u64,
    /// The messages in each phase when it hit.
    pub counts: Counts,
}

/// How long the relays may be idle before the run fails.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// How long to wait for the preferred phase before injecting a fault.
const WANTED_MAX: Duration = Duration::from_millis(400);

/// Waits for messages in progress and injects a fault. The relays keep running, so it may still hit
/// no message; the round then does not count.
///
/// # Errors
/// If the relays stay idle, or the affected process does not recover.
pub fn inject(
    fault: Fault,
    wanted: Phase,
    env: &mut Environment,
    relays: &mut Relays,
    lease: Duration,
    random: &mut fastrand::Rng,
) -> io::Result<Injection> {
    std::thread::sleep(Duration::from_millis(random.u64(0..120)));
    let failing = fault == Fault::FreezeRelay && relays.live.len() > 1 && random.bool();
    let at = match failing.then(|| wait_for_failing(relays)).transpose()?.flatten() {
        Some(at) => at,
        None => wait_for(fault, wanted, relays, random)?,
    };
    match fault {
        Fault::KillRelay => kill_relay(relays, at),
        Fault::FreezeRelay => freeze_relay(relays, at, lease, random),
        Fault::CrashStore => {
            let hard = random.u32(..4) == 0;
            let down = Duration::from_millis(random.u64(0..150));
            // A relay keeps publishing prefetched rows until its lease expires, and learns of the
            // expiry only when it reconnects.
            inject_all(fault, relays, lease, || env.crash_store(hard, down))
        }
        Fault::CrashBroker => {
            let down = Duration::from_millis(random.u64(0..300));
            inject_all(fault, relays, lease, || env.crash_broker(down))
        }
        Fault::SilenceBroker => {
            let silent = lease.mul_f64(0.7 + 0.6 * random.f64());
            inject_all(fault, relays, lease, || env.silence_broker(silent))
        }
    }
}

/// Waits for a message in progress, preferably in the phase `wanted`. Returns the index of the live
/// relay to target.
fn wait_for(
    fault: Fault,
    wanted: Phase,
    relays: &mut Relays,
    random: &mut fastrand::Rng,
) -> io::Result<usize> {
    let begun = Instant::now();
    loop {
        let at = random.usize(..relays.live.len());
        let counts = if fault.of_one_relay() {
            relays.live[at].log.counts(u64::MAX)?
        } else {
            relays.counts(u64::MAX)?
        };
        let waited = begun.elapsed();
        let good_enough = match wanted {
            _ if waited > 4 * WANTED_MAX => counts.any(),
            Phase::Read => counts.any(),
            Phase::InRun => relays.live[at].log.is_in_run(),
            _ => waited > WANTED_MAX && counts.any_sent(),
        };
        if counts.of(wanted) > 0 || good_enough {
            // Add jitter: a relay that has just started has only one message in flight.
            std::thread::sleep(Duration::from_micros(random.u64(0..8_000)));
            return Ok(at);
        }
        if waited > IDLE_MAX {
            relays.check_alive()?;
            let text: Vec<String> = relays.live.iter().map(|r| r.last_output()).collect();
            return Err(io::Error::other(format!(
                "no relay had a message in flight for {IDLE_MAX:?}; output: {}",
                text.join(" || ")
            )));
        }
        std::thread::sleep(Duration::from_micros(200));
    }
}

/// Waits for a live relay with a failure that it has not yet settled. If frozen now, it will write
/// that result after losing the lane. Returns `None` on timeout.
fn wait_for_failing(relays: &mut Relays) -> io::Result<Option<usize>> {
    wait_for_log(relays, |log| log.failing() > 0)
}

/// Returns the index of a live relay whose log meets the condition, or `None` on timeout.
fn wait_for_log(relays: &mut Relays, holds: fn(&Log) -> bool) -> io::Result<Option<usize>> {
    let begun = Instant::now();
    while begun.elapsed() < 4 * WANTED_MAX {
        for (at, relay) in relays.live.iter_mut().enumerate() {
            relay.log.counts(u64::MAX)?;
            if holds(&relay.log) {
                return Ok(Some(at));
            }
        }
        std::thread::sleep(Duration::from_micros(200));
    }
    Ok(None)
}

/// Kills the first relay that is seen in an ordered run. Returns `None` on timeout.
pub(crate) fn kill_in_run(relays: &mut Relays) -> io::Result<Option<Injection>> {
    wait_for_log(relays, Log::is_in_run)?.map(|at| kill_relay(relays, at)).transpose()
}

fn kill_relay(relays: &mut Relays, at: usize) -> io::Result<Injection> {
    let mut relay = relays.live.swap_remove(at);
    let from = now();
    relay.kill()?;
    let injection = Injection {
        fault: Fault::KillRelay,
        relay: Some(relay.number),
        from,
        to: u64::MAX,
        counts: relay.log.counts(u64::MAX)?,
    };
    relays.dead.push(relay);
    relays.start()?;
    Ok(injection)
}

fn freeze_relay(
    relays: &mut Relays,
    at: usize,
    lease: Duration,
    random: &mut fastrand::Rng,
) -> io::Result<Injection> {
    let relay = &mut relays.live[at];
    let from = now();
    relay.signal(Signal::STOP)?;
    let counts = relay.log.counts(from)?;
    std::thread::sleep(lease.mul_f64(1.1 + 0.5 * random.f64()));
    relay.signal(Signal::CONT)?;
    Ok(Injection { fault: Fault::FreezeRelay, relay: Some(relay.number), from, to: now(), counts })
}

fn inject_all(
    fault: Fault,
    relays: &mut Relays,
    aftermath: Duration,
    work: impl FnOnce() -> io::Result<()>,
) -> io::Result<Injection> {
    let from = now();
    work()?;
    let aftermath = u64::try_from(aftermath.as_nanos()).unwrap_or(u64::MAX);
    Ok(Injection {
        fault,
        relay: None,
        from,
        to: now().saturating_add(aftermath),
        counts: relays.counts(from)?,
    })
}
