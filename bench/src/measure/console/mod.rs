//! `console`: page times over a small and a large backlog, and the cost of ten open tabs.
//!
//! Counts are cached, so the first load of a page is reported beside the median. The relay's rate
//! is compared in alternating windows. That is noisy, so the console's CPU time is also measured
//! on its own, including the database's and the clients'.

mod browser;

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Map, json};

use self::browser::Console;
use crate::failure::{Doing, Failure, Result};
use crate::figures::{median, ratio, tenth, to_f64};
use crate::ground::Ground;
use crate::machine;
use crate::measure::{Answer, Effort, tell};
use crate::product::{self, RunningRelay, Setup};
use crate::table::{Table, thousands};

const PAGES: [(&str, &str); 10] = [
    ("overview", ""),
    ("quarantine", "/quarantine"),
    ("messages", "/messages"),
    ("message", "/messages?id=00000001"),
    ("rare_reason", "/quarantine?reason=too_large"),
    ("by_topic", "/messages?topic=orders.placed"),
    ("absent_key", "/messages?key=nobody"),
    ("barriers", "/barriers"),
    ("pauses", "/pauses"),
    ("doctor", "/doctor"),
];
/// Indexes into [`PAGES`].
const TABS: [usize; 10] = [0, 1, 0, 2, 0, 1, 3, 0, 7, 8];
const EMPTY: &str = "TRUNCATE sendoff.outbox, sendoff.message_key";

pub(crate) async fn measure(ground: &Ground, effort: &Effort) -> Result<Answer> {
    ground.sample_disk()?;
    product::migrate(ground).await?;
    let (pending, quarantined) = effort.pick((300_000, 10_000), (5_000_000, 100_000));
    fill(ground, 1_000, 1_000).await?;
    let small = page_times(&Console::start(ground).await?, effort).await?;
    fill(ground, pending, quarantined).await?;
    let console = Console::start(ground).await?;
    let large = page_times(&console, effort).await?;

    let mut table =
        Table::new(&["page", "small ms", "large ms", "ratio", "first small ms", "first large ms"]);
    let mut json = Map::new();
    for (((name, _), (first_small, small)), (first_large, large)) in
        PAGES.into_iter().zip(small).zip(large)
    {
        let values = [
            ratio(small, 1.0),
            ratio(large, 1.0),
            ratio(large, small),
            tenth(first_small),
            tenth(first_large),
        ];
        table.row(
            std::iter::once(name.to_owned()).chain(values.map(|value| value.to_string())).collect(),
        );
        let keys = ["small_ms", "large_ms", "ratio", "first_small_ms", "first_large_ms"];
        json.insert(name.to_owned(), keys.into_iter().zip(values).collect());
    }
    let deep_ms = tenth(console.load("/messages?key=nobody&scan=1000000").await?);

    tell("ten tabs, without a relay");
    let tabs = TABS.map(|page| PAGES[page].1);
    let mark = ground.mark().await?;
    console.watch(&tabs, effort.pick(3, 15)).await?;
    let run = ground.since(&mark, 0, Instant::now()).await?;
    let cpu_percent =
        ratio(run.cpu.total_us() / 1e4, run.took.as_secs_f64() * to_f64(machine::cores() as u64));
    let mut text = format!(
        "Console pages with 1,000 pending and 1,000 quarantined messages (small), and with {} and {} \
         (large)\n\n{table}\n\"Search further\" takes {deep_ms} ms.\n\
         Ten tabs use {cpu_percent} % of this machine's CPU.\n",
        thousands(to_f64(pending)),
        thousands(to_f64(quarantined)),
    );
    let totals = [
        ("pending", json!(pending)),
        ("quarantined", json!(quarantined)),
        ("search_further_ms", json!(deep_ms)),
        ("tabs_cpu_percent", json!(cpu_percent)),
    ];
    json.extend(totals.map(|(key, value)| (key.to_owned(), value)));

    // A quick run's backlog is gone within a few windows.
    if !effort.quick {
        tell("a relay, with and without the tabs");
        let [closed, open] = relay_rates(ground, &console, &tabs, pending).await?;
        let cost = tenth(100.0 * (1.0 - open / closed));
        text += &format!(
            "A relay publishes {}/s without them and {}/s with them: a cost of {cost} %.\n",
            thousands(closed),
            thousands(open)
        );
        let relay = json!({ "closed_per_s": closed, "open_per_s": open, "cost_percent": cost });
        json.insert("relay".to_owned(), relay);
    }
    ground.admin().batch_execute(EMPTY).await.doing("emptying the outbox")?;
    Ok(Answer { text, json })
}

/// Spreads the quarantined rows evenly. The last ten have a reason of their own.
async fn fill(ground: &Ground, pending: u64, quarantined: u64) -> Result<()> {
    tell(&format!("writing {pending} pending and {quarantined} quarantined messages"));
    let total = pending + quarantined;
    let step = total / quarantined;
    // Filling the key table afterwards is several times faster than its trigger.
    let insert = format!(
        "{EMPTY}; SET LOCAL session_replication_role = replica; \
         INSERT INTO sendoff.outbox \
             (id, source, topic, key, body, quarantined_at, quarantine_reason, last_error) \
         SELECT lpad(n::text, 8, '0'), 'shop', 'orders.placed', \
                CASE WHEN bad THEN 'broken-' || n ELSE 'customer-' || n % 10000 END, \
                convert_to(repeat('x', 100), 'UTF8'), CASE WHEN bad THEN now() END, \
                CASE WHEN bad AND n > {total} - 10 * {step} THEN 'too_large' \
                     WHEN bad THEN 'permanent' END, CASE WHEN bad THEN 'rejected' END \
           FROM (SELECT n, n % {step} = 1 AS bad FROM generate_series(1, {total}) AS n) AS s; \
         INSERT INTO sendoff.message_key (id, source, seq, sent_at) \
         SELECT id, source, seq, created_at FROM sendoff.outbox"
    );
    for statement in [&*insert, "VACUUM ANALYZE sendoff.outbox, sendoff.message_key", "CHECKPOINT"]
    {
        ground.admin().batch_execute(statement).await.doing("filling the outbox")?;
    }
    Ok(())
}

/// Each page's first and median time.
async fn page_times(console: &Console, effort: &Effort) -> Result<Vec<(f64, f64)>> {
    let mut times = PAGES.map(|_| Vec::new());
    for _ in 0..effort.pick(15, 51) {
        for (times, (_, path)) in times.iter_mut().zip(PAGES) {
            times.push(console.load(path).await?);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(times.into_iter().map(|times| (times[0], median(times))).collect())
}

/// Messages per second to NATS with the tabs closed and open.
async fn relay_rates(
    ground: &Ground,
    console: &Console,
    tabs: &[&str],
    pending: u64,
) -> Result<[f64; 2]> {
    let stream = ground.bounded_stream(1 << 30).await?;
    let mut setup = Setup::default();
    let alerts = &mut setup.settings.alerts;
    (alerts.age, alerts.backlog, alerts.held, alerts.quarantined) = (None, None, None, None);
    let relay = RunningRelay::start(ground, Arc::new(product::publisher(&stream.address)?), setup)?;
    tokio::time::sleep(browser::REFRESH).await;
    let mut totals = [(0, Duration::ZERO); 2];
    for _ in 0..8 {
        let mut with_round = totals;
        // This order cancels a steady drift.
        for side in [0, 1, 1, 0] {
            let (before, started) = (relay.tally().settled, Instant::now());
            console.watch(if side == 1 { tabs } else { &[] }, 1).await?;
            with_round[side].0 += relay.tally().settled - before;
            with_round[side].1 += started.elapsed();
        }
        if relay.tally().settled >= pending {
            break;
        }
        totals = with_round;
    }
    relay.stop().await?;
    if totals[0].0 == 0 {
        return Err(Failure::new("the backlog did not last for one round"));
    }
    Ok(totals.map(|(count, took)| (to_f64(count) / took.as_secs_f64()).round()))
}
