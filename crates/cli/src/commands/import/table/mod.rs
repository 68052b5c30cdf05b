//! `sendoff import table`: proposes a layout for an existing outbox table.
//!
//! [`catalog`] reads a [`survey::Survey`]. [`guess`] is a pure function of it, and [`print`] writes
//! the result as TOML.

mod catalog;
mod checks;
mod column;
mod dead;
mod dialect;
mod draft;
mod guess;
mod names;
mod print;
mod survey;

use std::collections::BTreeMap;

use sendoff_core::store::Finding;
use sendoff_core::text::escape;
use sendoff_core::{Error, ErrorKind};
use sendoff_stores::{Layout, ValueKind};
use serde_json::json;

use crate::arguments::ImportTableArguments;
use crate::configuration::{Configuration, settings};
use crate::exit::{CommandResult, Exit, Failure};
use crate::layout::{Table, new_source};
use crate::output::{Format, counted};
use crate::store::{self, quoted};

use draft::{Proposal, Question};
use survey::Survey;

const OPERATION: &str = "importing a table";
/// How many pending rows are decoded to check the proposal.
const ROWS_TRIED: u32 = 20;

pub(crate) async fn run(
    configuration: &Configuration,
    arguments: &ImportTableArguments,
    format: Format,
) -> CommandResult {
    let given: BTreeMap<String, String> = arguments.set.iter().cloned().collect();
    // Reports a misspelt setting before any question that it was meant to answer.
    configuration.with_layout(given.iter().map(|(key, value)| (key.as_str(), value.as_str())))?;
    let (survey, mut proposal) = Box::pin(propose(configuration, &arguments.name, &given)).await?;
    if !proposal.questions.is_empty() {
        for question in &proposal.questions {
            format.answer_on_stderr(question, &question_text(question))?;
        }
        let open = counted(proposal.questions.len() as u64, "question");
        let detail = format!("{open} to answer, since a wrong guess could lose or repeat messages");
        return Err(Error::invalid(OPERATION, detail)
            .advice("run the command again with a choice for each")
            .into());
    }

    let configuration = &match configuration.set(&settings::SOURCE) {
        Some(_) => configuration.clone(),
        None => configuration.with_source(new_source(&survey.name)),
    };
    let source = configuration.text(&settings::SOURCE).unwrap_or_default();
    try_out(configuration, &survey, &mut proposal).await?;

    let to = configuration.text(&settings::TO);
    proposal.content_type = content_type(&survey, &proposal, to);
    let toml = print::toml(&survey, &proposal, store::named(configuration)?, to, source);
    let mut layout: BTreeMap<_, _> =
        proposal.values().map(|(key, value)| (format!("layout.{key}"), value)).collect();
    layout.extend(proposal.content_type.map(|value| ("webhook.content_type".to_owned(), value)));
    layout.insert("source".to_owned(), source);
    let value = json!({
        "toml": toml, "settings": layout, "notes": proposal.notes, "index": proposal.index,
    });
    if format == Format::Text {
        // Standard output usually goes to a file.
        for note in &proposal.notes {
            let see = if note.sql.is_some() { " The file has the SQL." } else { "" };
            format.answer_on_stderr(note, &escape(&format!("note: {}{see}", note.text)))?;
        }
    }
    format.answer(&value, &toml)?;
    Ok(Exit::Done)
}

/// Guesses twice for a large table: the first guess finds the pending rows between its ends.
async fn propose(
    configuration: &Configuration,
    name: &str,
    given: &BTreeMap<String, String>,
) -> Result<(Survey, Proposal), Failure> {
    let guess = |survey: &Survey| {
        guess::layout(survey, given).map_err(|refusal| {
            let detail = format!("{} cannot be relayed: {}", survey.name, refusal.reason);
            Error::invalid(OPERATION, detail).advice(refusal.advice)
        })
    };
    let mut survey = catalog::read(configuration, name).await?;
    let mut proposal = guess(&survey)?;
    if let Some(pending) = proposal.pending.take()
        && proposal.questions.is_empty()
        && survey.rows() >= catalog::ROWS
    {
        let table = open(configuration, proposal.values())?;
        match catalog::sample(&table, &mut survey, &format!("WHERE {pending}")).await {
            Ok(()) => proposal = guess(&survey)?,
            Err(error) => proposal.note(format!("Only the table's ends were sampled: {error}.")),
        }
    }
    Ok((survey, proposal))
}

/// The content type for a webhook, if the body is a JSON column.
fn content_type(survey: &Survey, proposal: &Proposal, to: Option<&str>) -> Option<&'static str> {
    let is_webhook = matches!(to?.split_once(':')?.0, "http" | "https");
    let (_, body) = proposal.values().find(|(key, _)| *key == "body")?;
    let name = body.trim_matches('"');
    let column = survey.columns.iter().find(|column| column.name.eq_ignore_ascii_case(name))?;
    (is_webhook && column.kind == ValueKind::Json).then_some("application/json")
}

/// Opens the store with these `[layout]` settings.
fn open<'a>(
    configuration: &Configuration,
    layout: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<Table, Failure> {
    let proposed = configuration.with_layout(layout)?;
    let layout: Layout =
        proposed.layout()?.ok_or_else(|| Error::invalid(OPERATION, "no layout is named"))?;
    Table::open(&proposed, layout, false)
}

/// Checks that the database accepts the layout, and notes rows that it would not publish.
async fn try_out(
    configuration: &Configuration,
    survey: &Survey,
    proposal: &mut Proposal,
) -> Result<(), Failure> {
    let table = open(configuration, proposal.values())?;
    let checked = async {
        table.backend.check_table().await?;
        table.backend.preview(ROWS_TRIED).await
    };
    let rows = checked.await.map_err(|error| match error.retry() {
        sendoff_core::error::Retry::Never => {
            error.advice("correct the layout with --set KEY=VALUE")
        }
        _ => error,
    })?;
    table.backend.check_relaying().await.map_err(|error| match error.what_next() {
        Some(next) if error.kind() == ErrorKind::Invalid => {
            let advice = format!("{next}; pass a setting as --set KEY=VALUE");
            error.advice(advice)
        }
        _ => error,
    })?;

    let reasons: Vec<_> = rows.rows.iter().filter_map(|row| row.message.as_ref().err()).collect();
    if let Some(reason) = reasons.first() {
        let (bad, all) = (reasons.len(), counted(rows.rows.len() as u64, "pending row"));
        proposal.note(format!("{bad} of the next {all} cannot be published: {reason}."));
    }
    if let Err(error) = dead::exclude(&table, survey, proposal).await {
        proposal.note(format!("Rows that have failed for good were not counted: {error}."));
    }
    let hidden = open(configuration, proposal.values())?.hidden_rows().await?;
    if let Some(Finding { found, next: Some(next), .. }) = hidden.finding() {
        proposal.note(format!("{found}; {next}."));
    }
    Ok(())
}

fn question_text(question: &Question) -> String {
    let mut text = escape(&question.question) + "\n";
    for choice in &question.choices {
        let how = match (&choice.set, &choice.sql) {
            (Some(set), _) if set.contains('\'') && !set.contains(['"', '$', '`', '\\', '!']) => {
                format!("--set \"{set}\"")
            }
            (Some(set), _) => format!("--set {}", quoted(set)),
            (None, sql) => sql.clone().unwrap_or_default(),
        };
        text += &format!("  {}\n      {}\n", escape(&how), escape(&choice.meaning));
    }
    text
}
