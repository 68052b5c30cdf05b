//! `console`: page times of `sendoff serve` over a small and a large backlog.
//!
//! Each round starts a new process, so that the first page to need a value finds it uncached.

use std::process::Stdio;
use std::time::{Duration, Instant};

use sendoff_conformance::servers::free_port;
use serde_json::{Map, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::backlog::program;
use crate::environment::Environment;
use crate::failure::{During, Failure, Result};
use crate::measure::{Answer, Budget, log_progress};
use crate::product;
use crate::statistics::{median, ratio, tenth, to_f64};
use crate::table::{Table, thousands};

const TOKEN: &str = "a-token-for-the-console-benchmark";
const EMPTY: &str = "TRUNCATE sendoff.outbox, sendoff.message_key, sendoff.pause, \
    sendoff.outbox_subscriber, sendoff.outbox_delivery, sendoff.outbox_outcome, sendoff.outbox_activity";

/// Name, path, and text that the page must contain.
type Page = (&'static str, &'static str, &'static str);

const PAGES: [Page; 14] = [
    ("overview", "/console", ""),
    ("messages", "/console/messages", "ready-"),
    ("ready", "/console/messages?state=ready", "ready-"),
    ("delayed", "/console/messages?state=delayed", "delayed-"),
    ("retrying", "/console/messages?state=retrying", "failing-1"),
    ("held", "/console/messages?state=held", "held-"),
    ("paused", "/console/messages?state=paused", "paused-"),
    ("quarantine", "/console/quarantine", "quarantined-"),
    ("topic", "/console/messages?topic=orders.*", "ready-"),
    ("absent_key", "/console/messages?key=nobody", ""),
    ("error", "/console/messages?state=retrying&error=500", "failing-1"),
    ("message", "/console/messages?id=failing-1", "answered 500"),
    ("counts", "/v1/messages/counts?source=shop", "orders.placed"),
    ("doctor", "/console/doctor", ""),
];

const DELIVERY_PAGES: [Page; 9] = [
    ("subscribers", "/console/subscribers", "email"),
    ("subscriber", "/console/subscribers?name=email", "answered 500"),
    ("subscribers_overview", "/console", "email"),
    ("deliveries", "/console/messages?subscriber=email", "order-"),
    ("delivery_by_id", "/console/messages?id=order-17", "Handled"),
    ("deliveries_by_key", "/console/messages?key=customer-1", "Handled"),
    ("deliveries_by_topic", "/console/messages?topic=orders.placed", "Handled"),
    ("history", "/console/messages?state=ended", "Handled"),
    ("absent_outcome", "/console/messages?state=discarded", "No outcomes"),
];

pub(crate) async fn measure(env: &Environment, budget: &Budget) -> Result<Answer> {
    env.sample_disk()?;
    product::migrate(env).await?;
    let many = budget.pick(300_000, 5_000_000);
    let (mut small, mut large) = (Vec::new(), Vec::new());
    for (rows, times) in [(1_000, &mut small), (many, &mut large)] {
        fill(env, rows).await?;
        times.extend(page_times(env, &PAGES).await?);
        fill_deliveries(env, rows).await?;
        times.extend(page_times(env, &DELIVERY_PAGES).await?);
    }
    env.admin().batch_execute(EMPTY).await.during("emptying the outbox")?;

    let heading =
        ["page", "first load, small ms", "large ms", "ratio", "reload ms", "large ms", "ratio"];
    let keys = ["first_small_ms", "first_large_ms", "first_ratio", "small_ms", "large_ms", "ratio"];
    let (mut table, mut json) = (Table::new(&heading), Map::new());
    for (((name, ..), small), large) in
        PAGES.into_iter().chain(DELIVERY_PAGES).zip(small).zip(large)
    {
        let compare = |small, large| [tenth(small), tenth(large), ratio(large, small)];
        let values = [compare(small[0], large[0]), compare(small[1], large[1])].concat();
        table.row([name.to_owned()].into_iter().chain(values.iter().map(f64::to_string)).collect());
        json.insert(name.to_owned(), keys.into_iter().zip(values).collect());
    }
    json.insert("pending".to_owned(), json!(many));
    let many = thousands(to_f64(many));
    Ok(Answer {
        text: format!("Console pages with 1,000 and {many} messages or deliveries\n\n{table}"),
        json,
    })
}

/// Of every 20 messages, ten are ready, seven delayed, and one each is held, paused and
/// quarantined. The last message keeps failing.
async fn fill(env: &Environment, messages: u64) -> Result<()> {
    log_progress(&format!("writing {messages} messages"));
    // Filling the key table afterwards is several times faster than its trigger.
    let insert = format!(
        "{EMPTY}; SET LOCAL session_replication_role = replica; \
         INSERT INTO sendoff.pause (kind, name) VALUES ('topic', 'mail.paused'); \
         INSERT INTO sendoff.outbox (id, source, topic, key, body, held, due_at, retry_at, parked, \
                                     quarantined_at, quarantine_reason, last_error) \
         SELECT kind || '-' || n, 'shop', \
                CASE WHEN kind IN ('ready', 'held') THEN 'orders.placed' ELSE 'mail.' || kind END, \
                CASE kind WHEN 'ready' THEN 'customer-' || n % 10000 \
                          WHEN 'held' THEN 'key-' || n - 1 ELSE 'key-' || n END, \
                convert_to(repeat('x', 100), 'UTF8'), kind = 'held', \
                CASE kind WHEN 'delayed' THEN now() + interval '1 day' END, \
                CASE kind WHEN 'paused' THEN timestamptz 'infinity' END, \
                CASE kind WHEN 'paused' THEN 'pause:topic:mail.paused' END, \
                CASE kind WHEN 'quarantined' THEN now() END, \
                CASE kind WHEN 'quarantined' THEN 'permanent' END, \
                CASE kind WHEN 'quarantined' THEN 'rejected' END \
           FROM (SELECT n, CASE WHEN n % 20 = 1 THEN 'quarantined' WHEN n % 20 = 2 THEN 'held' \
                                WHEN n % 20 = 3 THEN 'paused' WHEN n % 20 > 12 THEN 'delayed' \
                                ELSE 'ready' END AS kind \
                   FROM generate_series(1, {messages}) AS n) AS s; \
         INSERT INTO sendoff.outbox (id, source, topic, attempts, retry_at, last_error) \
         VALUES ('failing-1', 'shop', 'orders.placed', 9, now() + interval '1 hour', 'answered 500'); \
         INSERT INTO sendoff.message_key (id, source, seq, sent_at) \
         SELECT id, source, seq, created_at FROM sendoff.outbox ORDER BY id"
    );
    write(env, &insert).await
}

/// Three subscribers share the deliveries, ten to a key. One key in five is held behind a failure.
/// Another subscriber has as many outcomes, and each has an hour of activity.
async fn fill_deliveries(env: &Environment, deliveries: u64) -> Result<()> {
    log_progress(&format!("writing {deliveries} deliveries and outcomes"));
    let now = "(SELECT (extract(epoch FROM now()) * 1e6)::bigint)";
    let names = "'order-' || n, 'shop', 'orders.placed', 'customer-' || n / 10";
    let insert = format!(
        "{EMPTY};
         INSERT INTO sendoff.outbox_subscriber SELECT unnest(ARRAY['email', 'billing', 'search', 'audit']), 'orders.>', 0;
         INSERT INTO sendoff.outbox_delivery (subscriber, queue, state, line, run_at, ready_at, quarantined_at,
                quarantine_reason, failures, message_seq, sent_at, id, source, topic, key, size, headers, body)
         SELECT name, name, state, n / 10, {now}, CASE WHEN n % 10 = 0 AND state <> 'quarantined' THEN {now} END,
                CASE state WHEN 'quarantined' THEN {now} END, CASE state WHEN 'quarantined' THEN 'attempts' END,
                CASE WHEN state <> 'waiting' THEN json_build_array(json_build_object('at', {now}, 'error', 'answered 500'))::text END,
                n, {now}, {names}, 102, '{{}}', convert_to(repeat('x', 100), 'UTF8')
           FROM (SELECT n, (ARRAY['email', 'billing', 'search'])[n / 10 % 3 + 1] AS name,
                        CASE n % 100 WHEN 0 THEN 'retrying' WHEN 50 THEN 'quarantined' ELSE 'waiting' END AS state
                   FROM generate_series(0, {deliveries} - 1) AS n) AS s;
         INSERT INTO sendoff.outbox_outcome (seq, ended_at, sent_at, attempts, outcome, subscriber, id, source, topic, key)
         SELECT n, {now}, {now}, 0, 'handled', 'audit', {names} FROM generate_series(1, {deliveries}) AS n;
         INSERT INTO sendoff.outbox_activity (length_us, start_at, handled, failed, busy_us, streak, subscriber)
         SELECT 1e7, ({now} / 10000000 - n) * 1e7, 100, 1, 1e6, 0, name FROM sendoff.outbox_subscriber, generate_series(1, 360) AS n"
    );
    write(env, &insert).await
}

async fn write(env: &Environment, insert: &str) -> Result<()> {
    for statement in [insert, "VACUUM ANALYZE", "CHECKPOINT"] {
        env.admin().batch_execute(statement).await.during("filling the outbox")?;
    }
    Ok(())
}

/// Each page's median time, for the first load and for a reload.
async fn page_times(env: &Environment, pages: &[Page]) -> Result<Vec<[f64; 2]>> {
    let mut times = vec![[Vec::new(), Vec::new()]; pages.len()];
    for _ in 0..5 {
        let console = Console::start(env).await?;
        for (times, (_, path, expected)) in times.iter_mut().zip(pages) {
            for column in [0, 1, 1] {
                times[column].push(console.load(path, expected).await?);
            }
        }
    }
    Ok(times.into_iter().map(|times| times.map(median)).collect())
}

/// Dropping it stops the server.
struct Console {
    address: String,
    cookie: String,
    _server: Child,
}

impl Console {
    /// Starts a server, logs in, and lets it connect to the database.
    async fn start(env: &Environment) -> Result<Self> {
        let address = format!("127.0.0.1:{}", free_port().during("choosing a port")?);
        let server = Command::new(program()?)
            .args(["serve", "--store", env.url(), "--listen", &address, "--log-level", "error"])
            .env("SENDOFF_ADMIN_OPERATOR_TOKENS", format!("bench:{TOKEN}"))
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .during("starting the server")?;
        let begun = Instant::now();
        while TcpStream::connect(&address).await.is_err() && begun.elapsed().as_secs() < 30 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let mut console = Self { address, cookie: String::new(), _server: server };
        let response = console.request("POST", "/console/login", &format!("token={TOKEN}")).await?;
        let cookie = response.lines().find_map(|line| line.strip_prefix("set-cookie: "));
        console.cookie = cookie.and_then(|all| all.split(';').next()).unwrap_or("").to_owned();
        console.load("/v1/relays", "").await?;
        Ok(console)
    }

    /// Loads a page, and returns the milliseconds that took.
    async fn load(&self, path: &str, expected: &str) -> Result<f64> {
        let started = Instant::now();
        let response = self.request("GET", path, "").await?;
        let took = started.elapsed();
        if response.get(9..12) != Some("200") || !response.contains(expected) {
            return Err(Failure::new(format!("{path} does not show `{expected}`: {response}")));
        }
        Ok(took.as_secs_f64() * 1_000.0)
    }

    async fn request(&self, method: &str, path: &str, form: &str) -> Result<String> {
        let (cookie, length) = (&self.cookie, form.len());
        let request = format!(
            "{method} {path} HTTP/1.0\r\ncookie: {cookie}\r\nauthorization: Bearer {TOKEN}\r\n\
             content-type: application/x-www-form-urlencoded\r\ncontent-length: {length}\r\n\r\n{form}"
        );
        let mut stream = TcpStream::connect(&self.address).await.during("connecting")?;
        stream.write_all(request.as_bytes()).await.during("sending a request")?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.during("reading a page")?;
        Ok(response)
    }
}
