//! Reads the slot into the queue. After any failure, a new session starts from the last checkpoint.

use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, OnceLock};

use sendoff_core::relay::Load;
use sendoff_core::store::RelayId;
use sendoff_core::{ErrorKind, Result};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::checkpoint::{BACKOFF, Writer};
use super::connection::{Changes, Connection, OPERATION, lsn_text};
use super::decode::Decoder;
use super::queue::Position;
use super::shared::Shared;
use super::visibility::Visibility;
use crate::postgres::sql::wal as sql;

/// Runs sessions until `stop`.
pub(super) async fn run(shared: Arc<Shared>, relay: RelayId, stop: CancellationToken) {
    let mut failures = 0_u32;
    while let Err(error) = Box::pin(session(&shared, &relay, &stop)).await {
        shared.queue().clear();
        failures = if shared.failure.borrow().is_some() { failures.saturating_add(1) } else { 1 };
        shared.report(&error);
        if stop.run_until_cancelled(sleep(BACKOFF.wait_with_jitter(failures))).await.is_none() {
            return;
        }
    }
}

async fn session(shared: &Shared, relay: &RelayId, stop: &CancellationToken) -> Result<()> {
    let source = &shared.source;
    let (slot, relay) = (&source.options.slot, relay.as_str());
    match source.writes.read(OPERATION, sql::END_SENDER, &[slot, &relay]).await {
        // Another role's sender ends at its own timeout.
        Err(error) if error.kind() != ErrorKind::Denied => return Err(error),
        _ => {}
    }
    let facts = source.verify().await?;
    let connection = Connection::open(&source.outbox.connector).await?;
    let (pid, server) = (connection.pid, connection.server.clone());
    let saved =
        source.writes.read(OPERATION, sql::BEGIN_SESSION, &[slot, &relay, &pid]).await?.pop();
    let saved =
        saved.ok_or_else(|| source.error(ErrorKind::Conflict, "another relay owns the slot"))?;
    let (mut changes, feedback) =
        connection.start(slot, &source.options.publication, saved.get(1)).await?;
    // Only now can nobody else move the slot.
    let lsn = source.intact().await?.confirmed_lsn;
    shared.queue().resume(lsn, Position::list(&saved.get::<_, Vec<i64>>(2)));
    let wal_end = source.wal_end().await?;
    let visibility = Visibility::new(shared, server.clone());
    let decoder = Decoder::new(source, &facts, lsn).await?;
    let table = facts.get("name");
    let (revision, broken) = (saved.get(0), OnceLock::new());
    let mut writer = Writer { shared, feedback, broken: &broken, revision, server, table, wal_end };
    writer.read_keys().await?;
    tracing::info!(
        event = "wal_started",
        slot,
        lsn = lsn_text(lsn),
        "reading the replication slot"
    );
    let reading = async {
        let Err(error) = read(shared, decoder, visibility, &mut changes).await;
        broken.get_or_init(|| error);
        pending().await
    };
    let written = tokio::select! {
        written = writer.run(stop) => written,
        never = reading => never,
    };
    let feedback = writer.feedback;
    broken.into_inner().map_or(written, Err)?;
    changes.close(feedback).await
}

async fn read(
    shared: &Shared,
    mut decoder: Decoder<'_>,
    mut visibility: Visibility<'_>,
    from: &mut Changes,
) -> Result<Infallible> {
    let (mut is_behind, mut load) = (false, Load::default());
    loop {
        let mut changes = decoder.decode(from).await?;
        let (now, is_empty) = (Instant::now(), changes.is_empty());
        load.record(changes.len(), now);
        let linger = load.linger(now);
        loop {
            let visible = visibility.wait(&changes, &mut load).await?;
            let later = changes.split_off(visible);
            let next = later.first().map_or(decoder.next, |change| change.position);
            if shared.queue().push(changes, next) {
                shared.spill.notify_one();
            }
            if visible > 0 {
                shared.wake.notify_one();
            }
            if later.is_empty() {
                break;
            }
            changes = later;
        }
        if is_behind {
            // Lets the writer run, which shares this task.
            tokio::task::yield_now().await;
        } else if from.is_tcp && !is_empty && !linger.is_zero() {
            // The server writes each begin, change and commit separately. While we do not read,
            // TCP merges them. A Unix socket would fill up and stall the server instead.
            sleep(linger).await;
        }
        while shared.queue().is_full() {
            shared.space.notified().await;
        }
        is_behind = from.receive().await?;
    }
}
