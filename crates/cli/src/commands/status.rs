//! `sendoff status`: a store's message counts.

mod text;

use std::time::Duration;

use sendoff_core::relay::StallDetector;
use sendoff_core::store::doctor::COUNT_MAX;
use sendoff_core::store::{Holder, PauseStatus, SlotStatus, Stall, StallCause, Stats};
use sendoff_core::{ErrorKind, Result};
use sendoff_server::operations::doctor::name_targets;
use sendoff_server::operations::health::{Conditions, Health};
use sendoff_server::operations::sample::{self, Sample};
use sendoff_server::operations::subscribers;
use sendoff_stores::TableQuery;
use serde::Serialize;
use serde_json::{Value, json};

use super::doctor;
use crate::arguments::StatusArguments;
use crate::configuration::{Configuration, parse_duration};
use crate::exit::{CommandResult, Exit};
use crate::layout::Table;
use crate::outages::{self, Outages};
use crate::output::{Format, counted, grouped, shown};
use crate::stall::{self, Read};
use crate::stop::Stop;
use crate::store::Store;

#[derive(Debug, Serialize)]
struct Answer {
    #[serde(flatten)]
    counts: Counts,
    stall: Option<Stall>,
    health: Health,
    problems: Vec<Health>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    wal: Vec<SlotStatus>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    emit_slot_unread: bool,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Counts {
    Store(Box<Status>),
    Table(Value),
}

#[derive(Debug, Serialize)]
struct Status {
    store: String,
    #[serde(flatten)]
    stats: Stats,
    delayed: u64,
    inbox_quarantined: Option<u64>,
    holders: Vec<Holder>,
    pauses: Vec<PauseStatus>,
}

/// The most blocking messages to list.
const HOLDERS_MAX: u32 = 5;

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
            parse_duration(text).map_err(|why| sendoff_core::Error::invalid("reading --watch", why))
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
    let ((counts, lines, mut conditions), mut stall) =
        match stall::read(detector, counts(counted)).await? {
            // Counts that leave out hidden rows would look like an empty outbox.
            Read::Blocked(stall)
            | Read::Done(_, Some(stall @ Stall { cause: StallCause::RowSecurity, .. })) => {
                return Err(stall.to_error(detector.address()));
            }
            Read::Done(counts, stall) => (counts?, stall),
        };
    let (wal, outages) = match counted {
        Counted::Store(store) => {
            (store.outbox().replication_slots().await?, outages::read(store).await)
        }
        Counted::Table(_) => Box::pin(beside_table(configuration)).await,
    };
    conditions.outages = Vec::from_iter(outages.targets);
    conditions.unread_brokers = Vec::from_iter(outages.brokers);
    conditions.refusal = outages.refusal;

    if let Some(stall) = &mut stall {
        if let Counted::Store(store) = counted {
            name_targets(store, stall).await;
        }
        let explained = doctor::explain(configuration, stall).await;
        if conditions.outages.is_empty() {
            conditions.outages.extend(explained);
        }
    }
    conditions.stall.clone_from(&stall);
    conditions.wal_gap = wal.iter().find_map(|slot| slot.gap.clone());
    conditions.lacks_relay &= !matches!(configuration.row_locks(), Ok(Some(_)));
    let health = conditions.health();
    let problems = conditions.problems();
    let address = match counted {
        Counted::Store(store) => &store.shown,
        Counted::Table(table) => &table.shown,
    };
    let is_stalled = stall.as_ref().is_some_and(|stall| stall.cause != StallCause::Paused);
    let mut text = format!("store        {address}\n{}", text::health(&health, is_stalled));
    text.extend(problems.iter().skip(1).map(text::other_problem));
    text.push_str(&lines);
    text.extend(wal.iter().map(text::slot));
    let emitted = crate::store::unread_emitted(configuration, &wal).await;
    text.extend(emitted.as_ref().map(text::attention));
    text.extend(stall.as_ref().map(text::stall));
    Ok((Answer { counts, stall, health, problems, wal, emit_slot_unread: emitted.is_some() }, text))
}

/// The replication slots of an external table's database, and the outages of the relays that read them.
async fn beside_table(configuration: &Configuration) -> (Vec<SlotStatus>, Outages) {
    let Some(store) = crate::store::beside_table(configuration).await else {
        return Default::default();
    };

    let slots = store.outbox().replication_slots().await.unwrap_or_default();
    let outages =
        if configuration.is_wal() { outages::read(&store).await } else { Outages::default() };
    (slots, outages)
}

/// The counts as JSON and as text, and what they say about the health.
async fn counts(counted: &Counted) -> Result<(Counts, String, Conditions)> {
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
    let inbox_quarantined = sample::inbox_quarantined(store).await;
    let sample = Sample { inbox_quarantined, ..Sample::from(&stats) };
    let (lacks_relay, delayed) = (stats.relays == 0, sample.delayed.unwrap_or(0));
    let subscribers = subscribers::if_readable(store, COUNT_MAX).await?;
    let conditions = Conditions {
        sample,
        lacks_relay,
        subscribers,
        pauses: pauses.len(),
        ..Conditions::default()
    };
    let status =
        Status { store: store.shown.clone(), stats, delayed, inbox_quarantined, holders, pauses };
    let text = text::counts(&status, &conditions.subscribers);
    Ok((Counts::Store(Box::new(status)), text, conditions))
}

async fn table_counts(table: &Table) -> Result<(Counts, String, Conditions)> {
    table.backend.check_table().await?;
    let stats = table.backend.count().await?;
    let (pending, quarantined) = (stats.pending, stats.quarantined);
    let failing = table.backend.table_rows(&TableQuery::Failing(1)).await?.into_iter().next();
    // The table may have no column for the failure, but decoding the next row shows it. A role that
    // may not read bodies still gets its counts.
    let next = table.backend.preview(1).await.ok().and_then(|next| next.rows.into_iter().next());
    let undecodable = next.and_then(|next| Some((next.row, next.message.err()?)));
    let hidden = table.hidden_rows().await.unwrap_or_default();
    let value = json!({
        "store": table.shown,
        "layout": table.layout.name(),
        "pending": pending,
        "due": stats.due,
        "held": stats.held,
        "quarantined": quarantined,
        "hidden": hidden,
        "failing": failing,
        "undecodable": undecodable.as_ref().map(|(row, why)| json!({ "row": row, "error": why })),
    });
    let mut text = format!("pending      {}", grouped(pending));
    if stats.due < pending {
        text.push_str(&format!("  (due {})", grouped(stats.due)));
    }
    if !hidden.delayed_by.is_empty() {
        text.push_str(&format!("  delayed by {}", shown(&hidden.delayed_by.join(", "))));
    }
    text.push_str(&format!("\nquarantined  {}\n", text::quarantined(quarantined)));
    if stats.held > 0 {
        text.push_str(&format!("held         {}  behind quarantined rows\n", grouped(stats.held)));
    }
    text.push_str(&text::hidden(&hidden));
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
    let conditions = Conditions {
        sample: Sample::from(&stats),
        hidden: hidden.finding(),
        ..Conditions::default()
    };
    Ok((Counts::Table(value), text, conditions))
}
