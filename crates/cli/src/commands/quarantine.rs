//! `sendoff quarantine`: inspects messages that could not be published.

use sendoff_core::Error;
use sendoff_core::store::{Place, QuarantinedMessage};
use sendoff_server::operations::headers::masked_headers;
use sendoff_server::operations::quarantine::not_quarantined;
use sendoff_stores::TableQuery;
use serde_json::{Value, json};

use crate::arguments::{ListArguments, QuarantineCommand, ShowArguments};
use crate::commands::inbox;
use crate::commands::quarantine_change::{discard, requeue};
use crate::commands::quarantine_target::{Quarantine, not_for_tables, row_not_quarantined};
use crate::commands::quarantine_view::QuarantineView;
use crate::commands::show::{find_rows, print_rows};
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit, Failure};
use crate::layout::Table;
use crate::output::{Format, cell, counted, grouped, shown, table};
use crate::store::Store;

pub(crate) async fn run(
    configuration: &Configuration,
    command: &QuarantineCommand,
    format: Format,
) -> CommandResult {
    let is_of_inbox = command.is_of_inbox();
    let (table, store);
    let quarantine = match configuration.layout()?.filter(|_| !is_of_inbox) {
        Some(layout) => {
            table = Table::open(configuration, layout, false)?;
            table.backend.check_table().await?;
            Quarantine::Table(&table)
        }
        None => {
            store = Store::open(configuration, false)?;
            store.check_schema().await?;
            if is_of_inbox { Quarantine::Inbox(&store) } else { Quarantine::Outbox(&store) }
        }
    };
    match command {
        QuarantineCommand::List(args) => match quarantine {
            Quarantine::Outbox(store) => list_messages(store, args).await?.print(args, format),
            Quarantine::Table(table) => list_rows(table, args).await?.print(args, format),
            Quarantine::Inbox(store) => inbox::list(store, args, format).await,
        },
        QuarantineCommand::Show(args) => match quarantine {
            Quarantine::Outbox(store) => show(store, &args.show, format).await,
            Quarantine::Table(table) => show_rows(table, &args.show, format).await,
            Quarantine::Inbox(store) => inbox::show(store, args, format).await,
        },
        QuarantineCommand::Requeue(which) => requeue(quarantine, which, format).await,
        QuarantineCommand::Discard { which, yes } => discard(quarantine, which, *yes, format).await,
    }
}

/// One page of `quarantine list`.
struct Listing {
    json: Value,
    headings: &'static [&'static str],
    rows: Vec<Vec<String>>,
    /// The flag that shows more, if the page is full.
    more: String,
    /// The consumers' quarantine, if it has messages.
    inbox: String,
}

impl Listing {
    fn print(self, arguments: &ListArguments, format: Format) -> CommandResult {
        let mut text = if self.rows.is_empty() && arguments.after > 0 {
            format!("nothing is in quarantine after {}\n", arguments.after)
        } else if self.rows.is_empty() && !self.inbox.is_empty() {
            "nothing is in the outbox's quarantine\n".to_owned()
        } else if self.rows.is_empty() {
            "nothing is in quarantine\n".to_owned()
        } else {
            table(self.headings, &self.rows)
        };
        if self.rows.len() == arguments.limit as usize {
            text.push_str(&format!("there may be more: {}\n", self.more));
        }
        format.answer(&self.json, &(text + &self.inbox))?;
        Ok(Exit::Done)
    }
}

/// Quarantined messages, with their secrets masked.
async fn page(store: &Store, after: i64, limit: u32) -> Result<Vec<QuarantinedMessage>, Failure> {
    let mut messages =
        store.admin().quarantined(after, limit).await.map_err(|error| store.explain(error))?;
    for message in &mut messages {
        message.headers = masked_headers(&message.topic, &message.headers);
    }
    Ok(messages)
}

async fn list_messages(store: &Store, arguments: &ListArguments) -> Result<Listing, Failure> {
    let messages = page(store, arguments.after, arguments.limit).await?;
    let next_after = messages.get(arguments.limit as usize - 1).map(|last| last.seq);
    let rows = messages.iter().map(|message| {
        vec![
            message.seq.to_string(),
            shown(&message.id),
            shown(&message.source),
            shown(&message.topic),
            cell(message.key.as_deref()),
            message.reason.clone(),
            grouped(message.holds),
            shown(&message.error),
        ]
    });
    let (deliveries, inbox) = match arguments.after {
        0 => inbox::beside(store, arguments.limit).await?,
        _ => Default::default(),
    };
    Ok(Listing {
        json: json!({ "messages": messages, "next_after": next_after, "inbox": deliveries }),
        headings: &["seq", "id", "source", "topic", "key", "reason", "holds", "error"],
        rows: rows.collect(),
        more: format!("--after {}", next_after.unwrap_or_default()),
        inbox,
    })
}

async fn list_rows(table: &Table, arguments: &ListArguments) -> Result<Listing, Error> {
    if arguments.after != 0 {
        let advice = "it is a position in Sendoff's own outbox; use --limit to see more of a table";
        return Err(not_for_tables("--after").advice(advice));
    }
    let found = table.backend.table_rows(&TableQuery::Quarantined(arguments.limit)).await?;
    let rows = found.iter().map(|row| {
        vec![
            shown(&row.seq),
            shown(&row.id),
            cell(row.topic.as_deref()),
            cell(row.attempts.map(|attempts| attempts.to_string()).as_deref()),
            cell(row.failed_at.as_deref()),
            cell(row.error.as_deref()),
        ]
    });
    Ok(Listing {
        json: json!({ "layout": table.layout.name(), "messages": found }),
        headings: &["row", "id", "topic", "attempts", "quarantined", "error"],
        rows: rows.collect(),
        more: format!("--limit {}", arguments.limit.saturating_mul(2)),
        inbox: String::new(),
    })
}

async fn show_rows(table: &Table, arguments: &ShowArguments, format: Format) -> CommandResult {
    let mut rows = find_rows(table, arguments).await?;
    rows.retain(|row| row.state == "quarantined");
    if rows.is_empty() {
        return Err(row_not_quarantined(table, &arguments.id).into());
    }
    print_rows(table, &rows, format)
}

async fn show(store: &Store, arguments: &ShowArguments, format: Format) -> CommandResult {
    let (id, source) = (&arguments.id, arguments.source.as_deref());
    let statuses = store.admin().find(id, source).await.map_err(|error| store.explain(error))?;
    let seqs = statuses
        .iter()
        .filter(|status| status.place == Place::Quarantined)
        .filter_map(|status| status.seq);
    let mut messages = Vec::new();
    for seq in seqs {
        let found = page(store, seq - 1, 1).await?;
        // If it has been requeued since the lookup, the page starts with another message.
        messages.extend(found.into_iter().filter(|message| message.seq == seq));
    }
    if messages.is_empty() {
        return Err(not_quarantined(id).subject(&store.shown).into());
    }
    let text: Vec<String> = messages.iter().map(text).collect();
    format.answer(&json!({ "messages": messages }), &text.join("\n"))?;
    Ok(Exit::Done)
}

fn text(message: &QuarantinedMessage) -> String {
    let view = QuarantineView {
        id: &message.id,
        consumer: None,
        source: &message.source,
        topic: &message.topic,
        key: message.key.as_deref(),
        headers: &message.headers,
        body_bytes: message.body_bytes,
        reason: &message.reason,
        error: &message.error,
        attempts: message.attempts,
        quarantined_at: message.quarantined_at,
        more: Some(("holds", format!("{} of its key", counted(message.holds, "later message")))),
    };
    view.text()
}
