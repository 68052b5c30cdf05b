//! `sendoff verify`: compares what `sendoff up` committed with what arrived.
//!
//! It can run during `up` or right after a kill. Orders and outbox are read in one snapshot before
//! the file, so anything that had left the outbox is in the file. Other deliveries are matched
//! against orders that committed after the snapshot.

mod delivered;
mod handlers;
mod orders;
mod scripts;
mod uploads;

use serde::Serialize;

use crate::arguments::VerifyArguments;
use crate::demo::scenario;
use crate::demo::shop::{DataFolder, StateReader};
use crate::exit::{CommandResult, Exit};
use crate::output::{Format, grouped};

use handlers::HandlerCheck;
use orders::{Verification, Verifier};
use scripts::ScriptCheck;
use uploads::{Continuations, Uploads};

#[derive(Debug, Serialize)]
struct Answer<'a> {
    data: String,
    ok: bool,
    #[serde(flatten)]
    verdict: &'a Verification,
    handlers: &'a HandlerCheck,
    #[serde(rename = "batches")]
    uploads: &'a Uploads,
    scripts: &'a ScriptCheck,
}

/// Runs the comparison and prints the result.
pub(crate) fn run(arguments: &VerifyArguments, format: Format) -> CommandResult {
    let folder = DataFolder::existing(&arguments.data)?;
    let mut reader = StateReader::open(&folder.database())?;
    let mut verifier = Verifier::default();
    let outbox = reader.snapshot(|order| verifier.committed(&order, true))?;
    let states = reader.uploads()?;
    let mut continuations = Continuations::default();
    let leftovers = delivered::read(&folder.delivered(), |delivery| {
        verifier.delivered(delivery);
        continuations.delivered(delivery);
    })?;
    reader.orders_after(verifier.last_number(), |order| verifier.committed(&order, false))?;
    let report = verifier.finish(&outbox, &leftovers);
    let uploads = continuations.check(&states);
    let scripted = match scenario::StateReader::open(folder.scenario())? {
        Some(mut reader) => ScriptCheck::check(&reader.uploads()?),
        None => ScriptCheck::default(),
    };
    let handlers = HandlerCheck::read(&mut reader)?;

    let ok = report.is_ok() && handlers.is_ok() && uploads.is_ok() && scripted.is_ok();
    let answer = Answer {
        data: folder.path().display().to_string(),
        ok,
        verdict: &report,
        handlers: &handlers,
        uploads: &uploads,
        scripts: &scripted,
    };
    format.answer(&answer, &text(&answer))?;
    Ok(if ok { Exit::Done } else { Exit::Broken })
}

fn text(answer: &Answer<'_>) -> String {
    let Answer { ok, verdict: report, handlers, uploads, scripts: scripted, .. } = *answer;
    let mut text = String::new();
    let mut row = |name: &str, count: u64, remark: &str| {
        let gap = if remark.is_empty() { "" } else { "  " };
        text.push_str(&format!("{name:<14}{:>12}{gap}{remark}\n", grouped(count)));
    };
    row("committed", report.committed, "orders in the database");
    row("delivered", report.delivered, "found in delivered.jsonl");
    row("pending", report.pending, "still in the outbox, waiting for the relay");
    row("held", report.held, "waiting behind an earlier order of the same customer");
    row("quarantined", report.quarantined, "orders that could not be published");
    row("lost", report.lost, "committed, but neither delivered nor in the outbox");
    row("unknown", report.unknown, "delivered but never committed");
    row(
        "out of order",
        report.out_of_order,
        "delivered before an earlier order of the same customer",
    );
    row("altered", report.altered, "delivered with different contents");
    row("unreadable", report.unreadable, "invalid lines in delivered.jsonl");
    row(
        "duplicates",
        report.duplicates,
        "delivered again with the same id (expected after a crash)",
    );
    for (name, count, remark) in handlers.rows() {
        row(name, count, remark);
    }

    if report.torn_bytes > 0 {
        text.push_str(&format!(
            "the file ends in a partial line ({} bytes) left by a crash; the relay removes it on restart\n",
            grouped(report.torn_bytes)
        ));
    }
    text.push_str(&uploads_text(uploads));
    text.push_str(&scripted_text(scripted));
    for example in report.examples.iter().chain(&uploads.examples).chain(&scripted.examples) {
        text.push_str(&format!("  {example}\n"));
    }
    text.push_str(if ok {
        "OK: every committed order was delivered in order or is still in the outbox; no rolled-back order was delivered\n"
    } else {
        "BROKEN: see above\n"
    });
    if ok && handlers.has_run() {
        text.push_str("OK: every order was billed once, and every finished barrier continued once, unless it is still waiting\n");
    }
    text
}

/// Formats the rows for uploads, if any were sent.
fn uploads_text(uploads: &Uploads) -> String {
    if uploads.sent == 0 {
        return String::new();
    }
    [
        ("barriers", uploads.sent, "sets of documents that the partner acknowledges"),
        ("continued", uploads.continued, "finished, continuation delivered"),
        ("continuing", uploads.continuing, "finished, continuation still in the outbox"),
        ("open", uploads.open, "waiting for acknowledgements"),
        ("not continued", uploads.lost, "finished, continuation lost"),
        ("twice", uploads.double, "continued under more than one id"),
        ("wrong", uploads.wrong, "documents whose outcome differs from the partner's reply"),
        ("missing", uploads.missing, "documents not acknowledged by the deadline"),
    ]
    .iter()
    .map(|(name, count, remark)| format!("{name:<14}{:>12}  {remark}\n", grouped(*count)))
    .collect()
}

/// Formats the rows for the scripts' uploads, if any were submitted.
fn scripted_text(scripted: &ScriptCheck) -> String {
    if scripted.ordered == 0 {
        return String::new();
    }
    [
        ("by scripts", scripted.ordered, "uploads submitted to the tenant's scripts"),
        ("ended", scripted.ended, "finished, continuation handled"),
        ("under way", scripted.under_way, "in the host's outbox or waiting for the partner"),
        ("lost", scripted.lost, "missing orders, documents, replies or continuations"),
        ("wrong", scripted.wrong, "documents whose outcome differs from the partner's reply"),
    ]
    .iter()
    .map(|(name, count, remark)| format!("{name:<14}{:>12}  {remark}\n", grouped(*count)))
    .collect()
}
