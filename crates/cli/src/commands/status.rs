//! `sendoff status`: a store's message counts.

use std::time::Duration;

use sendoff::relay::StallDetector;
use sendoff::store::{Holder, PauseStatus, Place, SlotStatus, Stall, StallCause, Stats};
use sendoff::{ErrorKind, Result, TableQuery};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::doctor;
use crate::arguments::StatusArguments;
use crate::configuration::{Configuration, duration_text, parse_duration};
use crate::exit::{CommandResult, Exit};
use crate::layout::Table;
use crate::output::{Format, counted, grouped, shown};
use crate::stall::{self, Read};
use crate::stop::Stop;
use crate::store::Store;

#[derive(Debug, Serialize)]
struct Answer {
    #[serde(flatten)]
    counts: Counts,
    stall: Option<Stall>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    wal: Vec<SlotStatus>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Counts {
    Store(Status),
    Table(Value),
}

#[derive(Debug, Serialize)]
struct Status {
    store: String,
    #[serde(flatten)]
    stats: Stats,
    holders: Vec<Holder>,
    pauses: Vec<PauseStatus>,
}

/// The most blocking messages to list.
const HOLDERS_MAX: u32 = 5;
/// The time allowed for checking whether a target explains a stall.
const TARGET_TIMEOUT: Duration = Duration::from_secs(6);

/// Prints the counts once or, with `--watch`, until a signal.
pub(crate) async fn run(
    configuration: &Configuration,
    arguments: &StatusArguments,
    format: Format,
) -> CommandResult {
    let every = arguments
        .watch
        .as_deref()
        .map(|text| {
            parse_duration(text).map_err(|why| sendoff::Error::invalid("reading --watch", why))
        })
        .transpose()?;
    let store = match configuration.layout()? {
        Some(layout) => Counted::Table(Table::open(configuration, layout, false)?),
        None => Counted::Store(Store::open(configuration, false)?),
    };
    let mut detector = match &store {
        Counted::Store(store) => stall::of_store(configuration, store),
        Counted::Table(table) => stall::of_table(configuration, table),
    };
    let watch = every.map(|every| Stop::listen().map(|stop| (every, stop))).transpose()?;
    loop {
        match answer(configuration, &store, &mut detector).await {
            Ok((value, text)) => format.answer(&value, &text)?,
            // Keep watching until the lock is released.
            Err(error) if every.is_some() && error.kind() == ErrorKind::Locked => {
                format.report_failure(&error.into());
            }
            Err(error) => return Err(error.into()),
        }
        let Some((every, stop)) = &watch else { return Ok(Exit::Done) };
        tokio::select! {
            () = stop.asked() => return Ok(Exit::Done),
            () = tokio::time::sleep(Duration::from_millis(100).max(*every)) => {}
        }
    }
}

/// The store or external table to count.
enum Counted {
    Store(Store),
    Table(Table),
}

/// The counts and any stall, as JSON and as text.
async fn answer(
    configuration: &Configuration,
    counted: &Counted,
    detector: &mut StallDetector,
) -> Result<(Answer, String)> {
    let ((counts, mut text), mut stall) = match stall::read(detector, counts(counted)).await? {
        // Counts that leave out hidden rows would look like an empty outbox.
        Read::Blocked(stall)
        | Read::Done(_, Some(stall @ Stall { cause: StallCause::RowSecurity, .. })) => {
            return Err(stall.to_error(detector.address()));
        }
        Read::Done(counts, stall) => (counts?, stall),
    };
    let wal = match counted {
        Counted::Store(store) => store.outbox().replication_slots().await?,
        Counted::Table(_) => crate::store::slots_beside_table(configuration).await,
    };
    text.extend(wal.iter().map(slot_line));
    if let Some(stall) = &mut stall {
        if doctor::is_unexplained(stall)
            && let Ok(Ok(targets)) = timeout(TARGET_TIMEOUT, doctor::targets(configuration)).await
        {
            doctor::blame_target(stall, &targets);
        }
        let (cause, detail, advice) =
            (stall.cause.as_str(), shown(&stall.detail), shown(&stall.advice));
        text.push_str(&format!("STALLED      {cause}: {detail}\n             -> {advice}\n"));
    }
    Ok((Answer { counts, stall, wal }, text))
}

async fn counts(counted: &Counted) -> Result<(Counts, String)> {
    let store = match counted {
        Counted::Store(store) => store,
        Counted::Table(table) => return table_counts(table).await,
    };
    store.check_schema().await?;
    let stats = store.admin().stats().await.map_err(|e| store.explain(e))?;
    let holders = match stats.held + stats.retrying {
        0 => Vec::new(),
        _ => store.admin().holders(HOLDERS_MAX).await.map_err(|e| store.explain(e))?,
    };
    let pauses = store.active_pauses().await?;
    let status = Status { store: store.shown.clone(), stats, holders, pauses };
    let text = text(&status);
    Ok((Counts::Store(status), text))
}

fn slot_line(slot: &SlotStatus) -> String {
    if let Some(gap) = &slot.gap {
        return format!("WAL GAP      {}\n", shown(gap));
    }
    let state = if slot.active { "active" } else { "inactive" };
    let (bytes, seconds) = (grouped(slot.lag_bytes), grouped(slot.lag_ms / 1000));
    format!("wal lag      {bytes} bytes, {seconds} s (slot {}, {state})\n", slot.slot)
}

async fn table_counts(table: &Table) -> Result<(Counts, String)> {
    table.backend.check_table().await?;
    let stats = table.backend.count().await?;
    let (pending, quarantined) = (stats.pending, stats.quarantined);
    let failing = table.backend.table_rows(&TableQuery::Failing(1)).await?.into_iter().next();
    // The table may have no column for the failure, but decoding the next row shows it. A role that
    // may not read bodies still gets its counts.
    let next = table.backend.preview(1).await.ok().and_then(|next| next.rows.into_iter().next());
    let undecodable = next.and_then(|next| Some((next.row, next.message.err()?)));
    let value = json!({
        "store": table.shown,
        "layout": table.layout.name(),
        "pending": pending,
        "due": stats.due,
        "quarantined": quarantined,
        "failing": failing,
        "undecodable": undecodable.as_ref().map(|(row, why)| json!({ "row": row, "error": why })),
    });
    let mut text = format!("store        {}\npending      {}", table.shown, grouped(pending));
    if stats.due < pending {
        text.push_str(&format!("  (due {})", grouped(stats.due)));
    }
    text.push_str(&format!("\nquarantined  {}", grouped(quarantined)));
    if quarantined > 0 {
        text.push_str("  ATTENTION: `sendoff quarantine list` says why");
    }
    text.push('\n');
    if let Some((row, why)) = &undecodable {
        text.push_str(&format!("undecodable  row {}, which is next: {}\n", shown(row), shown(why)));
    }
    if let Some(first) = failing {
        let times = first
            .attempts
            .map_or(String::new(), |times| format!(" {}", counted(times.unsigned_abs(), "time")));
        let error = first.error.as_deref().map_or(String::new(), |why| format!(": {}", shown(why)));
        text.push_str(&format!("failing      {} failed{times}{error}\n", shown(&first.id)));
    }
    Ok((Counts::Table(value), text))
}

fn text(status: &Status) -> String {
    let Status { store: address, stats, holders, pauses } = status;
    let pending = format!(
        "{}  (due {}, of these retrying {}, postponed {})",
        grouped(stats.pending),
        grouped(stats.due),
        grouped(stats.retrying),
        grouped(stats.postponed)
    );
    let mut paused = grouped(stats.paused);
    for pause in pauses {
        let (parked, held) = (grouped(pause.parked), grouped(pause.held));
        let name = crate::output::shown(&pause.name);
        paused.push_str(&format!(
            "\n             {} {name}: {parked}, and {held} held behind",
            pause.kind
        ));
    }
    let quarantined = match stats.quarantined {
        0 => "0".to_owned(),
        count => format!("{}  ATTENTION: `sendoff quarantine list` says why", grouped(count)),
    };
    let held = match stats.held {
        0 => "0".to_owned(),
        count => format!("{}  behind an earlier message of their key", grouped(count)),
    };
    let by: String = holders.iter().map(holder).collect();
    let relays = match stats.relays {
        0 if stats.pending > 0 => {
            "0  nothing is published until `sendoff relay` runs (row locks are not counted)"
                .to_owned()
        }
        count => format!("{count}  ({} of {} lanes leased)", stats.lanes_leased, stats.lanes),
    };
    let oldest =
        stats.oldest_due_ms.map_or("-".to_owned(), |ms| duration_text(Duration::from_millis(ms)));
    format!(
        "store        {address}\n\
         pending      {pending}\n\
         held         {held}\n{by}\
         paused       {paused}\n\
         quarantined  {quarantined}\n\
         published    {}\n\
         oldest due   {oldest}\n\
         relays       {relays}\n",
        grouped(stats.published),
    )
}

/// Formats the line for a message that blocks later ones.
fn holder(holder: &Holder) -> String {
    let what = match holder.holds {
        // The earliest failed message. Under `hold = all`, no rows are marked as held behind it.
        0 => "the first to be tried again is".to_owned(),
        count => format!("{} behind", grouped(count)),
    };
    let key = holder.key.as_deref().map_or(String::new(), |key| format!(" of key {}", shown(key)));
    let place = match (holder.place, holder.retry_at) {
        (Place::Quarantined, _) => "in quarantine".to_owned(),
        (_, Some(_)) if holder.attempts == 0 => "waiting its turn, no attempt counted".to_owned(),
        (_, Some(at)) => {
            format!("failed {}, again at {at}", counted(holder.attempts.into(), "time"))
        }
        // It is parked, so it has no retry time.
        (_, None) => "which cannot be published now".to_owned(),
    };
    let error = holder.error.as_deref().map_or(String::new(), |why| format!(": {}", shown(why)));
    format!("             {what} {}{key}, {place}{error}\n", shown(&holder.id))
}
