//! `claim`: the time to fetch and settle 1,024 rows, depending on what else is in the table. It
//! must stay flat however many rows are pending, held or already published.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sendoff_core::lane::{LANES_DEFAULT, Lane};
use sendoff_core::store::{
    Ask, FetchRequest, LaneCursor, LaneLease, LeaseRequest, OutboxStore, Outcome, PublishResult,
    RelayId,
};
use sendoff_stores::postgres::PostgresOptions;
use serde_json::{Map, json};
use tokio_postgres::Client;

use crate::contenders::Contender;
use crate::environment::Environment;
use crate::failure::{During, Failure, Result};
use crate::measure::{Answer, Budget, log_progress};
use crate::product;
use crate::statistics::{median, percentile, ratio, to_f64};
use crate::table::{Table, thousands};

/// Rows per fetch: 16 from each of 64 lanes.
pub(super) const ROWS: usize = 1_024;
const LANE_ROWS: usize = 16;
/// Keys per lane, so that a few rows are spread as evenly over the lanes as a backlog is.
const LANE_KEYS: usize = 157;

/// The table's contents for one case.
#[derive(Debug, Clone, Copy)]
struct Condition {
    name: &'static str,
    title: &'static str,
    backlog: u64,
    blocked: u64,
}

/// Fetch and settle times, in milliseconds.
#[derive(Debug, Default)]
pub(super) struct Claims {
    pub(super) fetch: Vec<f64>,
    settle: Vec<f64>,
}

/// Runs the benchmark.
///
/// # Errors
/// The first failure, or a fetch that returned too few rows.
pub(crate) async fn measure(env: &Environment, budget: &Budget) -> Result<Answer> {
    Contender::Lanes.create(env).await?;
    let admin = env.admin();
    admin
        .batch_execute("TRUNCATE sendoff.outbox, sendoff.message_key; CHECKPOINT")
        .await
        .during("emptying the tables")?;
    make_keys(admin).await?;
    let (backlog, blocked) = budget.pick((500_000, 100_000), (5_000_000, 1_000_000));
    let small = u64::try_from(ROWS).unwrap_or(u64::MAX);
    let condition = |name, title, backlog, blocked| Condition { name, title, backlog, blocked };
    let cycles = budget.pick(40, 100);
    let mut claimer =
        Claimer::on(Arc::new(product::store(env, PostgresOptions::default())?)).await?;
    let mut found = Vec::new();
    found.push((
        condition("small", "nothing else", small, 0),
        claimer.refilled(admin, cycles).await?,
    ));
    // Once any row is held, every fetched row is checked against the held ones. That cost is fixed,
    // so the larger cases are compared with a small backlog that also pays it.
    fill_blocked(admin, 1).await?;
    found.push((
        condition("small_one_aside", "one held, one due later", small, 1),
        claimer.refilled(admin, cycles).await?,
    ));
    log_progress(&format!("blocking {} rows, twice", thousands(to_f64(blocked))));
    fill_blocked(admin, blocked).await?;
    quiesce(admin).await?;
    found.push((
        condition("small_aside", "many held, many due later", small, blocked),
        claimer.refilled(admin, cycles).await?,
    ));
    log_progress(&format!("filling {} rows", thousands(to_f64(backlog))));
    fill_ready(admin, backlog).await?;
    quiesce(admin).await?;
    found.push((
        condition("large", "many held, many due later", backlog, blocked),
        claimer.claim(cycles).await?,
    ));
    let old = env.connect().await?;
    old.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM sendoff.lane")
        .await
        .during("taking an old snapshot")?;
    // Rows settled since the snapshot stay in the table and its indexes.
    claimer.claim(cycles).await?;
    found.push((
        condition("large_old_snapshot", "the same, and an old snapshot held", backlog, blocked),
        claimer.claim(cycles).await?,
    ));
    old.batch_execute("ROLLBACK").await.during("giving the old snapshot up")?;
    Ok(answer(&found))
}

/// Calls the store as a relay would.
pub(super) struct Claimer {
    store: Arc<dyn OutboxStore>,
    relay: RelayId,
    lanes: Vec<LaneLease>,
    /// The last sequence number fetched from each lane.
    read: HashMap<Lane, i64>,
}

impl Claimer {
    pub(super) async fn on(store: Arc<dyn OutboxStore>) -> Result<Self> {
        let relay = RelayId::new();
        let request = LeaseRequest {
            relay: relay.clone(),
            ttl: Duration::from_secs(3_600),
            keep: Vec::new(),
            release: Vec::new(),
            ask: Ask::Share,
            target: None,
        };
        let lanes = store.lease(&request).await.during("leasing the lanes")?.lanes;
        Ok(Self { store, relay, lanes, read: HashMap::new() })
    }

    /// Runs `cycles` times, each time inserting rows and then claiming them all.
    async fn refilled(&mut self, admin: &Client, cycles: usize) -> Result<Claims> {
        let mut claims = Claims::default();
        for cycle in 0..=cycles {
            fill_ready(admin, u64::try_from(ROWS).unwrap_or(u64::MAX)).await?;
            let mut one = Claims::default();
            while one.settle.is_empty() || !self.is_empty(admin).await? {
                self.once(&mut one).await?;
            }
            // The first cycle has cold caches.
            if cycle > 0 {
                claims.fetch.push(one.fetch.iter().sum());
                claims.settle.push(one.settle.iter().sum());
            }
        }
        Ok(claims)
    }

    async fn is_empty(&self, admin: &Client) -> Result<bool> {
        let sql = "SELECT NOT EXISTS (SELECT FROM sendoff.outbox WHERE due_at IS NULL \
                   AND retry_at IS NULL AND quarantined_at IS NULL AND NOT held)";
        Ok(admin.query_one(sql, &[]).await.during("checking for remaining rows")?.get(0))
    }

    /// Claims from the existing backlog `cycles` times.
    async fn claim(&mut self, cycles: usize) -> Result<Claims> {
        let mut claims = Claims::default();
        for _ in 0..cycles {
            let settled = self.once(&mut claims).await?;
            if settled < ROWS {
                return Err(Failure::new(format!("a fetch returned {settled} rows, not {ROWS}")));
            }
        }
        Ok(claims)
    }

    pub(super) async fn once(&mut self, claims: &mut Claims) -> Result<usize> {
        let after = |lane: &Lane| self.read.get(lane).copied().unwrap_or(0);
        let request = FetchRequest {
            lanes: self
                .lanes
                .iter()
                .map(|lease| LaneCursor { lane: lease.lane, after: after(&lease.lane) })
                .collect(),
            ready: true,
            // A fetch reads one extra row per lane, to detect that more remain.
            rows_max: ROWS + usize::from(LANES_DEFAULT),
            lane_rows_max: LANE_ROWS,
            bytes_max: 64 << 20,
            ..FetchRequest::default()
        };
        let begun = Instant::now();
        let fetched = self.store.look(&request).await.during("fetching")?;
        claims.fetch.push(begun.elapsed().as_secs_f64() * 1e3);
        let epochs: HashMap<Lane, i64> =
            self.lanes.iter().map(|lease| (lease.lane, lease.epoch)).collect();
        let results: Vec<PublishResult> = fetched
            .rows
            .iter()
            .map(|row| PublishResult {
                seq: row.seq,
                lane: row.lane,
                epoch: epochs.get(&row.lane).copied().unwrap_or(0),
                key: row.key.clone(),
                id: None,
                outcome: Outcome::Published { releases: false },
            })
            .collect();
        for row in &fetched.rows {
            let read = self.read.entry(row.lane).or_insert(row.seq);
            *read = (*read).max(row.seq);
        }
        let begun = Instant::now();
        self.store.settle(&self.relay, &results).await.during("settling")?;
        claims.settle.push(begun.elapsed().as_secs_f64() * 1e3);
        Ok(results.len())
    }
}

/// Creates keys that cycle through the lanes.
async fn make_keys(admin: &Client) -> Result<()> {
    let mut of_lane = vec![Vec::new(); usize::from(LANES_DEFAULT)];
    for number in 0.. {
        let key = format!("customer-{number}");
        let keys = &mut of_lane[usize::from(Lane::of(&key, LANES_DEFAULT).0)];
        if keys.len() < LANE_KEYS {
            keys.push(key);
        } else if of_lane.iter().all(|keys| keys.len() == LANE_KEYS) {
            break;
        }
    }
    let keys: Vec<&str> = (0..LANE_KEYS)
        .flat_map(|turn| of_lane.iter().map(move |keys| keys[turn].as_str()))
        .collect();
    admin
        .batch_execute("CREATE TEMP TABLE bench_key (n bigint PRIMARY KEY, key text NOT NULL)")
        .await
        .during("making the keys")?;
    let sql = "INSERT INTO bench_key SELECT n - 1, key FROM unnest($1::text[]) WITH ORDINALITY AS u(key, n)";
    admin.execute(sql, &[&keys]).await.during("making the keys")?;
    admin.batch_execute("ANALYZE bench_key").await.during("making the keys")
}

/// Inserts ready rows over 10,000 keys. To save time it skips the deduplication table, which
/// neither fetching nor settling reads.
async fn fill_ready(admin: &Client, rows: u64) -> Result<()> {
    fill(
        admin,
        &format!(
            "INSERT INTO sendoff.outbox (id, source, topic, key, body) \
             SELECT gen_random_uuid()::text, 'shop', 'orders.placed', k.key, \
                    repeat('x', 256)::bytea \
               FROM generate_series(1, {rows}) AS g(n) \
               JOIN bench_key AS k ON k.n = g.n % (SELECT count(*) FROM bench_key)"
        ),
    )
    .await
}

/// Inserts `rows` rows held behind quarantined ones, and `rows` rows due tomorrow.
async fn fill_blocked(admin: &Client, rows: u64) -> Result<()> {
    let columns = "sendoff.outbox (id, source, topic, key, body, held, quarantined_at, \
                   quarantine_reason, due_at)";
    let row = |number: &str, key: &str, held: &str, quarantined: &str, due: &str| {
        format!(
            "INSERT INTO {columns} SELECT gen_random_uuid()::text, 'shop', 'orders.placed', \
                 '{key}-' || n % 1000, repeat('x', 256)::bytea, {held}, {quarantined}, {due} \
               FROM generate_series(1, {number}) AS n"
        )
    };
    let rows = rows.to_string();
    fill(admin, &row("1000", "held", "false", "now(), 'permanent'", "NULL")).await?;
    fill(admin, &row(&rows, "held", "true", "NULL, NULL", "NULL")).await?;
    fill(admin, &row(&rows, "later", "false", "NULL, NULL", "now() + interval '1 day'")).await
}

async fn fill(admin: &Client, sql: &str) -> Result<()> {
    let trigger =
        |word: &str| format!("ALTER TABLE sendoff.outbox {word} TRIGGER outbox_record_keys");
    let sql = format!("{}; {sql}; {}", trigger("DISABLE"), trigger("ENABLE"));
    admin.batch_execute(&sql).await.during("filling the table")
}

/// Vacuums and checkpoints now, so that the server does not do so during the measurement.
async fn quiesce(admin: &Client) -> Result<()> {
    admin.batch_execute("VACUUM (ANALYZE) sendoff.outbox").await.during("vacuuming the table")?;
    admin.batch_execute("CHECKPOINT").await.during("writing everything out")
}

fn answer(found: &[(Condition, Claims)]) -> Answer {
    let mut table = Table::new(&[
        "beside them",
        "ready rows",
        "held and due later, each",
        "fetch p50 ms",
        "p99",
        "settle p50 ms",
        "p99",
        "both to 1,024 with many held",
        "claims",
    ]);
    let mut json = Map::new();
    let both = |claims: &Claims| median(claims.fetch.clone()) + median(claims.settle.clone());
    let base = found.iter().find(|(condition, _)| condition.name == "small_aside");
    let base = base.map_or(0.0, |(_, claims)| both(claims));
    for (condition, claims) in found {
        let flat = ratio(both(claims), base);
        let p99 = |values: &[f64]| {
            let mut sorted = values.to_vec();
            sorted.sort_by(f64::total_cmp);
            hundredth(percentile(&sorted, 99))
        };
        let (fetch, settle) =
            (hundredth(median(claims.fetch.clone())), hundredth(median(claims.settle.clone())));
        table.row(vec![
            condition.title.to_owned(),
            thousands(to_f64(condition.backlog)),
            thousands(to_f64(condition.blocked)),
            fetch.to_string(),
            p99(&claims.fetch).to_string(),
            settle.to_string(),
            p99(&claims.settle).to_string(),
            flat.to_string(),
            claims.fetch.len().to_string(),
        ]);
        json.insert(
            condition.name.to_owned(),
            json!({
                "look_ms": fetch, "look_p99_ms": p99(&claims.fetch),
                "settle_ms": settle, "settle_p99_ms": p99(&claims.settle),
                "to_small_aside": flat, "claims": claims.fetch.len(),
            }),
        );
    }
    let text =
        format!("Claiming {ROWS} rows: one fetch over every lane, one settle (medians)\n\n{table}");
    Answer { text, json }
}

pub(super) fn hundredth(value: f64) -> f64 {
    (value * 1e2).round() / 1e2
}
