//! `latency`: from the commit's return to the broker's acknowledgement, by kind of wake-up.
//!
//! Messages are sent on a fixed schedule (open loop), so a relay that falls behind is charged for
//! every delayed message. Timing runs from the commit's return to the publisher's acknowledgement.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use sendoff_core::relay::RelaySettings;
use sendoff_core::{Message, Wake};
use serde::Serialize;
use serde_json::{Map, json};

use crate::capacity;
use crate::contenders::Contender;
use crate::environment::Environment;
use crate::failure::{During, Failure, Result};
use crate::measure::{Answer, Budget, log_progress};
use crate::observer::ObservedPublisher;
use crate::product::{self, RunningRelay, Setup};
use crate::schedule::{self, Committed, Schedule};
use crate::statistics::{median, percentile, ratio, with_range};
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
enum Traffic {
    /// A share of the machine's capacity, evenly spaced.
    Busy,
    /// [`QUIET_PER_S`].
    Quiet,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    name: &'static str,
    title: &'static str,
    hint: Hint,
    traffic: Traffic,
}

/// The result of one run.
#[derive(Debug, Clone, Copy, Serialize)]
struct Latencies {
    p50_ms: f64,
    p99_ms: f64,
    max_ms: f64,
    /// The rate that the writers achieved.
    per_s: f64,
    is_overloaded: bool,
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
    let mut capacities = Vec::new();
    let time = |quick_ms, full_ms| WARM_UP + Duration::from_millis(budget.pick(quick_ms, full_ms));

    for round in 0..budget.pick(2, 3) {
        let begun = Instant::now();
        env.sample_disk()?;

        let saturated = Schedule::saturated(budget.pick(2_000, 10_000));
        let (_, commits) =
            run(env, Hint::InProcess, &saturated).await.during("finding the capacity")?;
        let capacity_per_s = capacity::commit_rate(&commits).round();
        capacities.push(capacity_per_s);
        let gap = capacity::offered_gap(capacity_per_s);

        for place in 0..entries.len() {
            let index = (place + round) % entries.len();
            let entry = &entries[index];
            let schedule = match entry.traffic {
                Traffic::Busy => Schedule::even(gap, time(1_200, 8_000)),
                Traffic::Quiet => Schedule::random(QUIET_PER_S, time(5_000, 20_000)),
            };

            let (stamps, mut commits) = run(env, entry.hint, &schedule).await.during(entry.name)?;
            commits.retain(|commit| schedule.offset(commit.number) >= WARM_UP);
            let latencies = stamps.latencies(&commits)?;
            log_progress(&format!("{}: {latencies:?}", entry.name));
            found[index].push(latencies);
        }

        if !budget.has_time_for(begun.elapsed()) {
            break;
        }
    }
    Ok(answer(&entries, &found, &capacities))
}

fn entries(budget: &Budget) -> Vec<Entry> {
    const SHORT: Hint = Hint::Poll(Duration::from_millis(5));
    let usual = Hint::Poll(RelaySettings::default().poll);
    let entry = |name, title, hint, traffic| Entry { name, title, hint, traffic };
    const PROCESS: &str = "in-process wake-up";
    const NOTIFIED: &str = "notification after the commit";
    const POLL_5: &str = "none, --poll 5ms";
    const POLL_DEFAULT: &str = "none, default polling";
    let mut entries = vec![
        entry("wake_busy", PROCESS, Hint::InProcess, Traffic::Busy),
        entry("notification_busy", NOTIFIED, Hint::Notification, Traffic::Busy),
        entry("poll_5ms_busy", POLL_5, SHORT, Traffic::Busy),
        entry("poll_default_busy", POLL_DEFAULT, usual, Traffic::Busy),
        entry("poll_5ms_quiet", POLL_5, SHORT, Traffic::Quiet),
        entry("poll_default_quiet", POLL_DEFAULT, usual, Traffic::Quiet),
    ];
    entries.retain(|entry| budget.wants(entry.name));
    entries
}

async fn run(
    env: &Environment,
    hint: Hint,
    schedule: &Schedule,
) -> Result<(Arc<Stamps>, Vec<Committed>)> {
    env.admin()
        .batch_execute("TRUNCATE business, sendoff.outbox, sendoff.message_key; CHECKPOINT")
        .await
        .during("emptying the tables")?;
    let stream = env.fresh_stream().await?;

    let stamps = Arc::new(Stamps::new(schedule.messages()));
    let stamping = Arc::clone(&stamps);
    let publisher = ObservedPublisher::new(product::publisher(&stream.address)?, move |message| {
        stamping.stamp(message)
    });

    let wake = Wake::new();
    let mut setup = Setup::default();
    let woken = match hint {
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
    let committed = schedule::send_paced(env, schedule, WRITERS, woken).await?;
    let messages = to_u64(schedule.messages());
    settle_all(&relay, messages).await?;
    relay.stop().await?;

    let arrived = env.stream_messages().await?;
    let left = Contender::Lanes.left(env.admin()).await?;
    if arrived != messages || left != 0 {
        return Err(Failure::new(format!(
            "of {messages} messages {arrived} are in the stream and {left} in the table"
        )));
    }
    Ok((stamps, committed))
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

    fn latencies(&self, committed: &[Committed]) -> Result<Latencies> {
        let mut waits = Vec::with_capacity(committed.len());
        for commit in committed {
            let stamp = self.acked.get(commit.number).map(|s| s.load(Ordering::Relaxed));
            let Some(after) = stamp.filter(|after| *after > 0) else {
                return Err(Failure::new("a settled message has no acknowledgement"));
            };
            let acked = self.base + Duration::from_nanos(after);
            // The relay can finish before the commit has returned to the writer.
            let wait = acked.saturating_duration_since(commit.at);
            waits.push(wait.as_secs_f64() * 1e3);
        }
        waits.sort_by(f64::total_cmp);

        Ok(Latencies {
            p50_ms: thousandth(percentile(&waits, 50)),
            p99_ms: thousandth(percentile(&waits, 99)),
            max_ms: thousandth(percentile(&waits, 100)),
            per_s: capacity::commit_rate(committed).round(),
            is_overloaded: capacity::is_overloaded(committed),
        })
    }
}

fn answer(entries: &[Entry], found: &[Vec<Latencies>], capacities: &[f64]) -> Answer {
    let mut table =
        Table::new(&["wake-up", "messages/s", "p50 ms", "p99 ms", "max ms", "invalid rounds"]);
    let mut json = Map::from_iter([("capacities_per_s".to_owned(), json!(capacities))]);

    for (entry, runs) in entries.iter().zip(found) {
        let valid = Vec::from_iter(runs.iter().filter(|run| !run.is_overloaded));
        let values =
            |figure: fn(&Latencies) -> f64| Vec::from_iter(valid.iter().copied().map(figure));
        let cell = |figure| with_range(&values(figure), |ms| format!("{ms:.1}"));
        table.row(vec![
            entry.title.to_owned(),
            with_range(&values(|run| run.per_s), thousands),
            cell(|run| run.p50_ms),
            cell(|run| run.p99_ms),
            cell(|run| run.max_ms),
            format!("{} of {}", runs.len() - valid.len(), runs.len()),
        ]);

        let median_of = |figure| (!valid.is_empty()).then(|| thousandth(median(values(figure))));
        let p50_ms = median_of(|run| run.p50_ms);
        let p99_ms = median_of(|run| run.p99_ms);
        json.insert(
            entry.name.to_owned(),
            json!({ "p50_ms": p50_ms, "p99_ms": p99_ms, "runs": runs }),
        );
    }

    let mut text = format!(
        "From the commit to the acknowledgement ({WRITERS} connections, open loop; one message per \
         transaction; random gaps at {QUIET_PER_S}/s)\n\n{table}\n{}\nThe capacity was {} messages a second.",
        capacity::method(),
        with_range(capacities, thousands),
    );
    for (traffic, figure) in [("busy", "p50"), ("quiet", "p99")] {
        let of =
            |poll| json.get(&format!("poll_{poll}_{traffic}"))?[format!("{figure}_ms")].as_f64();
        if let (Some(default), Some(short)) = (of("default"), of("5ms")) {
            let times = ratio(default, short);
            text += &format!(
                "\nWhen {traffic}, the default's {figure} is {times} times that of --poll 5ms."
            );
            json.insert(format!("default_to_poll_5ms_{figure}_{traffic}"), json!(times));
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
