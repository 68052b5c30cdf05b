//! The latency of healthy keys to a webhook, beside a backlog of another key.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::rig::{BACKLOG_IDS, Rig};
use super::{BUSY_KEY, Count, Size};
use crate::failure::{During, Result};
use crate::schedule::Schedule;
use crate::statistics::{percentile, tenth};

pub(super) const KEYS: u64 = 400;
const PER_S: u32 = 50;
const RESPONSE_TIME: Duration = Duration::from_millis(20);
const LAST_WAIT: Duration = Duration::from_secs(10);

pub(super) struct Latency {
    /// The healthy keys in the busy key's lane.
    pub(super) keys_in_lane: u64,
    /// One message per healthy key, sent right behind the backlog. Timed from the relay's start.
    pub(super) behind: Count,
    /// The messages sent after those had arrived.
    pub(super) paced: Count,
    /// The p50, p99 and maximum of `paced`. A missing message counts with its wait so far.
    pub(super) ms: [f64; 3],
    pub(super) peak_mib: f64,
}

pub(super) async fn run(mut rig: Rig, size: Size, time: Duration) -> Result<Latency> {
    rig.insert(BACKLOG_IDS, size.messages, &format!("'{BUSY_KEY}'")).await?;
    let last = rig.sql("SELECT coalesce(max(seq), 0) FROM OUTBOX").await?;
    rig.insert(0, KEYS, "n").await?;
    let sharing = format!(
        "SELECT count(*) FROM OUTBOX \
          WHERE seq > {last} AND lane = (SELECT lane FROM OUTBOX WHERE seq = {last})"
    );
    let keys_in_lane = rig.sql(&sharing).await?;

    let (arrivals, mut server) = (Arrivals::default(), JoinSet::new());
    let listener = TcpListener::bind("127.0.0.1:0").await.during("listening")?;
    let address = listener.local_addr().during("listening")?;
    let hook = arrivals.clone();
    let receive = move |headers: HeaderMap, _: Bytes| hook.clone().receive(headers);
    server.spawn(axum::serve(listener, axum::Router::new().fallback(receive)).into_future());
    let relay = rig.relay(&format!("http://{address}/hook"))?;
    let behind = arrivals.wait_for(0, KEYS, size.wait_max).await;

    let (schedule, begun, mut commits) = (Schedule::new(PER_S, time), Instant::now(), Vec::new());
    for (number, id) in (0..schedule.messages()).zip(KEYS..) {
        tokio::time::sleep_until((begun + schedule.offset(number)).into()).await;
        rig.insert(id, 1, &(id % KEYS).to_string()).await?;
        commits.push((id, Instant::now()));
        if begun.elapsed() > time + LAST_WAIT {
            break;
        }
    }
    let mut paced = arrivals.wait_for(KEYS, schedule.messages() as u64, LAST_WAIT).await;
    paced.seconds = begun.elapsed().as_secs_f64();
    let wait_ms = |&(id, committed): &(u64, Instant)| {
        let arrived = arrivals.times().get(&id).copied().unwrap_or_else(Instant::now);
        arrived.saturating_duration_since(committed).as_secs_f64() * 1e3
    };
    let mut waits: Vec<f64> = commits.iter().map(wait_ms).collect();
    waits.sort_by(f64::total_cmp);
    let ms = [50, 99, 100].map(|percent| tenth(percentile(&waits, percent)));
    let peak_mib = relay.stop(behind.is_complete() && paced.is_complete()).await?;
    Ok(Latency { keys_in_lane, behind, paced, ms, peak_mib })
}

/// When each healthy message first reached the webhook, by id.
#[derive(Clone, Default)]
struct Arrivals(Arc<Mutex<HashMap<u64, Instant>>>);

impl Arrivals {
    fn times(&self) -> MutexGuard<'_, HashMap<u64, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn receive(self, headers: HeaderMap) -> StatusCode {
        let id = headers.get("sendoff-id").and_then(|id| id.to_str().ok()?.parse::<u64>().ok());
        if let Some(id) = id.filter(|&id| id < BACKLOG_IDS) {
            self.times().entry(id).or_insert_with(Instant::now);
        }
        tokio::time::sleep(RESPONSE_TIME).await;
        StatusCode::NO_CONTENT
    }

    /// Waits for the `of` ids from `first`.
    async fn wait_for(&self, first: u64, of: u64, wait_max: Duration) -> Count {
        let (begun, ids) = (Instant::now(), first..first + of);
        loop {
            let done = self.times().keys().filter(|id| ids.contains(id)).count() as u64;
            if done == of || begun.elapsed() >= wait_max {
                return Count { done, of, seconds: begun.elapsed().as_secs_f64() };
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
