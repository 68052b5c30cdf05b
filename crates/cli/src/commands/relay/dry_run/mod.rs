//! `sendoff relay --dry-run`: shows the next messages without publishing, locking or marking them.

mod report;
mod routing;

use sendoff_core::lane::Lane;
use sendoff_core::relay::Hold;
use sendoff_core::store::{Content, FetchRequest, LaneCursor, PauseScope, Reading, Retention};
use sendoff_core::{Error, Message};
use sendoff_stores::PreviewRow;

use super::origin::Origin;
use super::runner::Settings;
use super::slot::Slot;
use crate::configuration::{Configuration, duration_text};
use crate::exit::{CommandResult, Exit};
use crate::layout::Table;
use crate::output::Format;
use crate::store::Store;

use report::{Outcome, Planned};
use routing::Routing;

/// The most that is read from Sendoff's outbox.
const BYTES_MAX: usize = 64 << 20;

/// The next rows, and what a relay does with each kind.
struct Upcoming {
    /// Each row's name, and its message or the reason that it has none.
    rows: Vec<(String, Result<Message, String>)>,
    on_published: String,
    /// `None` if rows cannot be quarantined.
    on_quarantined: Option<String>,
}

pub(crate) async fn run(
    configuration: &Configuration,
    limit: u32,
    format: Format,
) -> CommandResult {
    let settings = &Settings::of(configuration)?;
    let routing = Routing::open(configuration)?;
    let (from, slot) = Slot::open(configuration)?;
    let (in_slot, is_set_up) = slot.preview(limit).await?;
    let (mut sources, mut pauses) = (Vec::new(), Vec::new());
    if is_set_up {
        from.check(configuration).await?;
        if let Err(error) = from.check_relaying().await {
            tracing::warn!(%error, "a relay would refuse to start");
        }

        sources.push(match &from {
            Origin::Table(table) => of_table(table, settings, limit).await?,
            Origin::Store(store) => {
                let active = store.active_pauses().await?;
                pauses.extend(active.iter().filter_map(|it| PauseScope::parse(it.kind, &it.name)));
                of_outbox(store, settings, limit).await?
            }
        });
    }
    sources.push(Upcoming {
        rows: named(in_slot),
        on_published: "advance the slot".to_owned(),
        on_quarantined: Some("quarantine it in the outbox, and advance the slot".to_owned()),
    });
    let rows = sources.iter().flat_map(|source| source.rows.iter().map(move |row| (source, row)));
    let plan: Vec<Planned<'_>> = rows
        .take(limit as usize)
        .map(|(source, (row, read))| source.plan(row, read, &routing, &pauses))
        .collect();
    format.answer(&report::json(&plan), &report::text(&plan))?;
    Ok(Exit::Done)
}

fn named(rows: Vec<PreviewRow>) -> Vec<(String, Result<Message, String>)> {
    rows.into_iter().map(|row| (row.row, row.message)).collect()
}

async fn of_table(table: &Table, settings: &Settings, limit: u32) -> Result<Upcoming, Error> {
    if let Settings::RowLocks(settings, _) = settings {
        table.check_attempts(settings.attempts_max)?;
    }
    let preview = table.backend.preview(limit).await?;
    Ok(Upcoming {
        rows: named(preview.rows),
        on_published: preview.on_published,
        on_quarantined: preview.on_quarantined,
    })
}

async fn of_outbox(store: &Store, settings: &Settings, limit: u32) -> Result<Upcoming, Error> {
    let limit = limit as usize;
    let lanes = u16::try_from(store.admin().stats().await?.lanes).unwrap_or(u16::MAX);
    let is_one_line = matches!(settings, Settings::Lanes(relay) if relay.hold == Hold::All);
    // A fetch needs no lease.
    let request = FetchRequest {
        reading: if is_one_line { Reading::Line } else { Reading::Lanes },
        lanes: (0..lanes).map(|lane| LaneCursor { lane: Lane(lane), after: 0 }).collect(),
        ready: true,
        waiting: true,
        glance: true,
        rows_max: (limit + 1) * usize::from(lanes),
        lane_rows_max: limit,
        bytes_max: BYTES_MAX,
        ..FetchRequest::default()
    };
    let mut fetched = store.outbox().look(&request).await?.rows;
    fetched.sort_by_key(|row| row.seq);

    let qualifier = sendoff_core::relay::Qualifier::of(&*store.outbox()).await?;
    let rows = fetched.into_iter().filter_map(|row| match row.content {
        Content::Message(message) => {
            Some((row.seq.to_string(), Ok(Message::clone(&qualifier.qualified(row.seq, &message)))))
        }
        Content::Undecodable(reason) => Some((row.seq.to_string(), Err(reason))),
        Content::Blocked => None,
    });
    let retention = match store.retention() {
        Ok(admin) => admin.retention().await?,
        Err(_) => Retention::DeleteBehind,
    };
    Ok(Upcoming {
        rows: rows.take(limit).collect(),
        on_published: match retention {
            Retention::DeleteBehind => "delete the row".to_owned(),
            Retention::KeepFor(period) => {
                format!("delete the row, and retain the message for {}", duration_text(period))
            }
        },
        on_quarantined: Some("quarantine the row".to_owned()),
    })
}

impl Upcoming {
    fn plan<'a>(
        &'a self,
        row: &'a str,
        read: &'a Result<Message, String>,
        routing: &'a Routing,
        pauses: &[PauseScope],
    ) -> Planned<'a> {
        let mut planned = Planned {
            row,
            message: read.as_ref().ok(),
            target: None,
            outcome: Outcome::Publish,
            reason: None,
            mark: Some(&self.on_published),
        };
        let message = match read {
            Ok(message) => message,
            Err(reason) => return self.rejected(&planned, reason.clone()),
        };
        if message.is_reserved() {
            return Planned { outcome: Outcome::Task, mark: Some("delete the row"), ..planned };
        }
        let routed = routing.route(message);
        planned.target = routed.as_ref().ok().copied().flatten();
        let pause = pauses.iter().find(|pause| match pause {
            PauseScope::Target(name) => planned.target.is_some_and(|to| to.name == *name),
            PauseScope::Topic(topics) => topics.matches(message.topic()),
            PauseScope::Key(key) => message.key() == Some(key.as_str()),
        });
        if let Some(pause) = pause {
            let reason = Some(format!("{pause} is paused"));
            return Planned { outcome: Outcome::Wait, reason, mark: None, ..planned };
        }
        match routed.and_then(|target| target.map_or(Ok(()), |target| target.check(message))) {
            Ok(()) => planned,
            Err(reason) => self.rejected(&planned, reason),
        }
    }

    fn rejected<'a>(&'a self, planned: &Planned<'a>, reason: String) -> Planned<'a> {
        let mark = self.on_quarantined.as_deref();
        let outcome = if mark.is_some() { Outcome::Quarantine } else { Outcome::Block };
        Planned { outcome, reason: Some(reason), mark, ..*planned }
    }
}
