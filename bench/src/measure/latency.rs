//! `latency`: from the commit's return to the broker's acknowledgement, by kind of wake-up.
//!
//! Messages are sent on a fixed schedule (open loop), so a relay that falls behind is charged for
//! every delayed message. Timing runs from the commit's return to the publisher's acknowledgement.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use sendoff_core::relay::RelaySettings;
use sendoff_core::{Message, Wake};
use serde_json::{Map, json};

use crate::contenders::Contender;
use crate::environment::Environment;
use crate::failure::{During, Failure, Result};
use crate::measure::{Answer, Budget, log_progress};
use crate::observer::ObservedPublisher;
use crate::product::{self, RunningRelay, Setup};
use crate::schedule::{self, Committed, Schedule};
use crate::statistics::{median, percentile, ratio, to_f64};
use crate::table::{Table, thousands};
use crate::writers::{self, Woken};

/// The number of writer connections.
const WRITERS: usize = 16;
/// Messages sent during this initial period are not counted.
const WARM_UP: Duration = Duration::from_millis(500);

/// The rate of a quiet service, whose messages come with random gaps.
const QUIET_PER_S: u32 = 20;

/// A kind of wake-up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Hint {
    /// In the same process, after the commit.
    InProcess,
    /// PostgreSQL's notification, after the commit, on the waker's own connection.
    Notification,
    /// None: the relay polls, with this `--poll`.
    Poll(Duration),
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    name: &'static str,
    title: &'static str,
    hint: Hint,
    per_s: u32,
}

/// The result of one run, in milliseconds.
#[derive(Debug, Clone, Copy)]
struct Latencies {
    p50: f64,
    p99: f64,
    max: f64,
    /// The rate that the writers achieved.
    per_s: f64,
    /// The share of messages that the writers started over 5 ms late.
    late: f64,
}

/// Runs the benchmark.
///
/// # Errors
/// The first failure, or a message that did not arrive.
pub(crate) async fn measure(env: &Environment, budget: &Budget) -> Result<Answer> {
    Contender::Lanes.create(env).await?;
    writers::create_business(env.admin()).await?;
    let entries = entries(budget);
    let mut found: Vec<Vec<Latencies>> = vec![Vec::new(); entries.len()];
    let repeats = budget.pick(2, 3);
    for repeat in 0..repeats {
        let begun = Instant::now();
        env.sample_disk()?;
        for place in 0..entries.len() {
            let index = (place + repeat) % entries.len();
            let entry = &entries[index];
            let one = run(env, entry, budget).await?;
            log_progress(&format!(
                "{} of {repeats}: {}, {}/s: p50 {} ms, p99 {} ms",
                repeat + 1,
                entry.title,
                entry.per_s,
                one.p50,
                one.p99
            ));
            found[index].push(one);
        }
        if !budget.has_time_for(begun.elapsed()) {
            break;
        }
    }
    Ok(answer(&entries, &found))
}

fn entries(budget: &Budget) -> Vec<Entry> {
    const SHORT: Hint = Hint::Poll(Duration::from_millis(5));
    let usual = Hint::Poll(RelaySettings::default().poll);
    let entry = |name, title, hint, per_s| Entry { name, title, hint, per_s };
    const PROCESS: &str = "in-process wake-up";
    const NOTIFIED: &str = "notification after the commit";
    const POLL_5: &str = "none, --poll 5ms";
    const POLL_DEFAULT: &str = "none, default polling";
    let mut entries = vec![
        entry("wake_1000", PROCESS, Hint::InProcess, 1_000),
        entry("notification_1000", NOTIFIED, Hint::Notification, 1_000),
        entry("poll_5ms_1000", POLL_5, SHORT, 1_000),
        entry("poll_default_1000", POLL_DEFAULT, usual, 1_000),
        entry("poll_5ms_20", POLL_5, SHORT, QUIET_PER_S),
        entry("poll_default_20", POLL_DEFAULT, usual, QUIET_PER_S),
    ];
    entries.retain(|entry| budget.wants(entry.name));
    entries
}

async fn run(env: &Environment, entry: &Entry, budget: &Budget) -> Result<Latencies> {
    env.admin()
        .batch_execute("TRUNCATE business, sendoff.outbox, sendoff.message_key; CHECKPOINT")
        .await
        .during("emptying the tables")?;
    let stream = env.fresh_stream().await?;
    let time = |quick_ms, full_ms| WARM_UP + Duration::from_millis(budget.pick(quick_ms, full_ms));
    let schedule = match entry.per_s {
        QUIET_PER_S => Schedule::random(QUIET_PER_S, time(5_000, 20_000)),
        per_s => Schedule::even(per_s, time(1_200, 8_000)),
    };
    let stamps = Arc::new(Stamps::new(schedule.messages()));
    let stamping = Arc::clone(&stamps);
    let publisher = ObservedPublisher::new(product::publisher(&stream.address)?, move |message| {
        stamping.stamp(message)
    });
    let wake = Wake::new();
    let mut setup = Setup::default();
    let woken = match entry.hint {
        Hint::InProcess => {
            setup.wake = wake.clone();
            Woken::InProcess(wake)
        }
        Hint::Notification => Woken::ByNotification(writers::waker(env)?),
        Hint::Poll(poll) => {
            setup.settings = RelaySettings { poll, ..RelaySettings::default() };
            Woken::No
        }
    };
    let relay = RunningRelay::start(env, Arc::new(publisher), setup)?;
    let committed = schedule::send_paced(env, &schedule, WRITERS, woken).await?;
    let messages = to_u64(schedule.messages());
    settle_all(&relay, messages).await?;
    relay.stop().await?;
    let arrived = env.stream_messages().await?;
    let left = Contender::Lanes.left(env.admin()).await?;
    if arrived != messages || left != 0 {
        return Err(Failure::new(format!(
            "{}: of {messages} messages {arrived} are in the stream and {left} in the table",
            entry.title
        )));
    }
    stamps.latencies(&schedule, &committed)
}

/// Waits up to ten seconds for all messages to be settled.
async fn settle_all(relay: &RunningRelay, messages: u64) -> Result<()> {
    let patience = Instant::now() + Duration::from_secs(10);
    while relay.counters().settled < messages {
        if Instant::now() > patience {
            return Err(Failure::new(format!(
                "ten seconds after the last commit {} of {messages} messages were settled",
                relay.counters().settled
            )));
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

/// When each message was acknowledged, in nanoseconds after `base`, or 0 if it has not been.
#[derive(Debug)]
struct Stamps {
    base: Instant,
    acked: Vec<AtomicU64>,
}

impl Stamps {
    fn new(messages: usize) -> Self {
        Self { base: Instant::now(), acked: (0..messages).map(|_| AtomicU64::new(0)).collect() }
    }

    fn stamp(&self, message: &Message) {
        let after = u64::try_from(self.base.elapsed().as_nanos()).unwrap_or(u64::MAX);
        // Ids are message numbers. For a duplicate, the first arrival counts.
        let number: Option<usize> = message.id().parse().ok();
        if let Some(stamp) = number.and_then(|number| self.acked.get(number)) {
            let _ = stamp.compare_exchange(0, after, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    fn latencies(&self, schedule: &Schedule, committed: &[Committed]) -> Result<Latencies> {
        let mut waits = Vec::with_capacity(committed.len());
        let mut late = 0_u64;
        for commit in committed {
            if schedule.offset(commit.number) < WARM_UP {
                continue;
            }
            let stamp = self.acked.get(commit.number).map(|s| s.load(Ordering::Relaxed));
            let Some(after) = stamp.filter(|after| *after > 0) else {
                return Err(Failure::new("a settled message has no acknowledgement"));
            };
            let acked = self.base + Duration::from_nanos(after);
            // The relay can finish before the commit has returned to the writer.
            let wait = acked.saturating_duration_since(commit.at);
            waits.push(wait.as_secs_f64() * 1e3);
            late += u64::from(commit.late_by > Duration::from_millis(5));
        }
        waits.sort_by(f64::total_cmp);
        let last = committed.iter().map(|commit| commit.at).max();
        let first = committed.iter().map(|commit| commit.at).min();
        let took = last.zip(first).map_or(0.0, |(last, first)| (last - first).as_secs_f64());
        Ok(Latencies {
            p50: thousandth(percentile(&waits, 50)),
            p99: thousandth(percentile(&waits, 99)),
            max: thousandth(waits.last().copied().unwrap_or(0.0)),
            per_s: ratio(to_f64(to_u64(committed.len())), took).round(),
            late: ratio(to_f64(late), to_f64(to_u64(waits.len()))),
        })
    }
}

fn answer(entries: &[Entry], found: &[Vec<Latencies>]) -> Answer {
    let mut table = Table::new(&[
        "wake-up",
        "messages/s",
        "p50 ms",
        "p99 ms",
        "max ms",
        "rate kept",
        "writers late",
        "runs",
    ]);
    let mut json = Map::new();
    for (entry, runs) in entries.iter().zip(found) {
        let of = |f: fn(&Latencies) -> f64| thousandth(median(runs.iter().map(f).collect()));
        let (p50, p99) = (of(|one| one.p50), of(|one| one.p99));
        let (max, per_s, late) = (of(|one| one.max), of(|one| one.per_s), of(|one| one.late));
        table.row(vec![
            entry.title.to_owned(),
            thousands(f64::from(entry.per_s)),
            p50.to_string(),
            p99.to_string(),
            max.to_string(),
            thousands(per_s),
            format!("{:.0} %", late * 100.0),
            runs.len().to_string(),
        ]);
        json.insert(
            entry.name.to_owned(),
            json!({
                "p50_ms": p50, "p99_ms": p99, "max_ms": max,
                "per_s": per_s, "writers_late_share": late, "runs": runs.len(),
            }),
        );
    }
    let mut text = format!(
        "From the commit to the acknowledgement ({WRITERS} connections, open loop; one message per \
         transaction; random gaps at {QUIET_PER_S}/s; medians of the runs' percentiles)\n\n{table}"
    );
    for (per_s, figure) in [(1_000, "p50"), (QUIET_PER_S, "p99")] {
        let of = |poll| json.get(&format!("poll_{poll}_{per_s}"))?[format!("{figure}_ms")].as_f64();
        if let (Some(default), Some(short)) = (of("default"), of("5ms")) {
            let times = ratio(default, short);
            text += &format!(
                "\nAt {per_s}/s, the default's {figure} is {times} times that of --poll 5ms."
            );
            json.insert(format!("default_to_poll_5ms_{figure}_{per_s}"), json!(times));
        }
    }
    Answer { text, json }
}

fn thousandth(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}

fn to_u64(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}
