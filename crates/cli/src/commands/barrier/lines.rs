//! `sendoff barrier ack ID --lines`: many acknowledgements, in transactions of a fixed size.
//!
//! Memory is bounded: one batch is written while the next is read, lines have a size limit, and
//! only the first refusals are listed.

use std::io::{self, BufRead};
use std::time::Duration;

use sendoff_core::barrier::{
    Ack, AckBatch, AckedBatch, BarrierId, MemberAnswer, MemberName, Refusal, RefusalCode,
};
use sendoff_core::text::{Line, Lines};
use sendoff_core::{Error, ErrorKind, Result};
use sendoff_server::json::{Acknowledgement, misread};
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::ack::OPERATION;
use super::open;
use crate::arguments::AckArguments;
use crate::configuration::Configuration;
use crate::exit::{self, CommandResult, Exit, Failure};
use crate::output::{Format, counted, grouped};
use crate::terminal;

/// Far above an outcome's limit, because a failure's error is shortened to fit.
const LINE_BYTES_MAX: usize = 1 << 20;
/// How many refusals the summary names.
const REFUSALS_MAX: usize = 100;
/// The interval between progress updates.
const EVERY: Duration = Duration::from_millis(250);

#[derive(Debug, Serialize)]
struct Summary {
    id: String,
    lines: u64,
    resolved: u64,
    duplicate: u64,
    /// Resolved with a failure.
    failed: u64,
    refused: u64,
    complete: bool,
    transactions: u64,
    /// The first refused lines.
    refusals: Vec<Refused>,
}

#[derive(Debug, Serialize)]
struct Refused {
    line: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<MemberName>,
    #[serde(flatten)]
    refusal: Refusal,
}

/// The input for one transaction.
#[derive(Debug, Default)]
struct Batch {
    acks: Vec<Ack>,
    /// The line number of each acknowledgement.
    lines: Vec<u64>,
    /// Lines that are invalid or too long.
    malformed: Vec<Refused>,
    read: u64,
    first_line: u64,
}

/// Applies every line and reports the outcome, even after a partial failure.
pub(super) async fn run(
    configuration: &Configuration,
    id: BarrierId,
    arguments: &AckArguments,
    format: Format,
) -> CommandResult {
    let store = open(configuration).await?;
    let mut batches = read(usize::try_from(arguments.per_transaction).unwrap_or(usize::MAX));
    let mut summary = Summary::of(&id);
    let mut progress = Progress::begin();
    while let Some(batch) = batches.recv().await {
        let Batch { mut acks, lines, malformed, read, first_line } =
            batch.map_err(|error| summary.after(error))?;
        if let Some(run) = &arguments.run {
            for ack in acks.iter_mut().filter(|ack| ack.outcome.run().is_none()) {
                ack.outcome = ack.outcome.clone().for_run(run);
            }
        }
        summary.lines += read;
        for refused in malformed {
            summary.refuse(refused);
        }
        if !acks.is_empty() {
            let batch = AckBatch::new(id.clone(), acks).by(&arguments.channel);
            let answer = store.barriers()?.ack_members(&batch).await;
            let acked = answer
                .map_err(|error| summary.after(store.explain(error)))?
                .map_err(|refusal| summary.stopped(refusal, first_line))?;
            summary.add(&batch.acks, &lines, acked);
        }
        progress.draw(&summary);
    }
    progress.end();
    summary.refusals.sort_by_key(|refused| refused.line);
    format.answer(&summary, &summary.text())?;
    Ok(if summary.refused == 0 { Exit::Done } else { Exit::Refused })
}

/// Reads standard input on a detached thread, because a read from a terminal cannot be interrupted.
fn read(rows_max: usize) -> mpsc::Receiver<Result<Batch>> {
    let (give, take) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut lines = match Lines::new(io::stdin().lock(), LINE_BYTES_MAX) {
            Ok(lines) => lines,
            Err(error) => return drop(give.blocking_send(Err(unreadable(error)))),
        };
        loop {
            let batch = next_batch(&mut lines, rows_max);
            let last = !matches!(&batch, Ok(batch) if batch.read > 0);
            if give.blocking_send(batch).is_err() || last {
                return;
            }
        }
    });
    take
}

fn unreadable(error: io::Error) -> Error {
    let is_encoding = error.kind() == io::ErrorKind::InvalidData;
    let kind = if is_encoding { ErrorKind::Invalid } else { ErrorKind::Unexpected };
    Error::new(kind, "reading acknowledgements").subject("standard input").caused_by(error)
}

/// Reads the next batch, which is empty at the end of the input.
fn next_batch(lines: &mut Lines<impl BufRead>, rows_max: usize) -> Result<Batch> {
    let mut batch = Batch { first_line: lines.number() + 1, ..Batch::default() };
    while batch.acks.len() + batch.malformed.len() < rows_max {
        let read = match lines.read().map_err(unreadable)? {
            None => break,
            Some(Line::Text(text)) => ack(&text),
            Some(Line::TooLong) => {
                let detail = format!("the line has more than {LINE_BYTES_MAX} bytes, the limit");
                Err((None, Refusal::new(RefusalCode::TooLarge, detail)))
            }
        };
        batch.read += 1;
        match read {
            Ok(ack) => {
                batch.acks.push(ack);
                batch.lines.push(lines.number());
            }
            Err((member, refusal)) => {
                batch.malformed.push(Refused { line: lines.number(), member, refusal });
            }
        }
    }
    Ok(batch)
}

fn ack(text: &[u8]) -> Result<Ack, (Option<MemberName>, Refusal)> {
    let line: Acknowledgement = serde_json::from_slice(text).map_err(|error| {
        // The parser always says line 1. The real line number is reported separately.
        let why = misread(&error).replace(" at line 1 column", " at column");
        let detail =
            format!(r#"{why}; write {{"member":"a.xml","ok":true}}, with error and result if any"#);
        (None, Refusal::new(RefusalCode::Invalid, detail))
    })?;
    let (member, ack) = line.checked();
    let Ack { member, outcome } = ack.map_err(|refusal| (Some(member), refusal))?;
    Ok(Ack { member, outcome: outcome.truncate_error() })
}

impl Summary {
    fn of(id: &BarrierId) -> Self {
        Self {
            id: id.id().to_owned(),
            lines: 0,
            resolved: 0,
            duplicate: 0,
            failed: 0,
            refused: 0,
            complete: false,
            transactions: 0,
            refusals: Vec::new(),
        }
    }

    fn refuse(&mut self, refused: Refused) {
        self.refused += 1;
        if self.refusals.len() < REFUSALS_MAX {
            self.refusals.push(refused);
        }
    }

    fn add(&mut self, acks: &[Ack], lines: &[u64], acked: AckedBatch) {
        self.transactions += 1;
        self.complete = acked.complete;
        for ((ack, line), answer) in acks.iter().zip(lines).zip(acked.answers) {
            match answer {
                MemberAnswer::Resolved => {
                    self.resolved += 1;
                    self.failed += u64::from(!ack.outcome.is_ok());
                }
                MemberAnswer::Duplicate { .. } => self.duplicate += 1,
                MemberAnswer::Refused(refusal) => {
                    let member = Some(ack.member.clone());
                    self.refuse(Refused { line: *line, member, refusal });
                }
            }
        }
    }

    /// Adds to an error how much was committed before it.
    fn after(&self, error: Error) -> Failure {
        let next = format!(
            "earlier lines committed {}; rerun with all lines, and those will count as duplicates",
            counted(self.resolved, "acknowledgement")
        );
        let next = match error.what_next() {
            Some(what) => format!("{what}; {next}"),
            None => next,
        };
        error.advice(next).into()
    }

    /// Builds the failure for a barrier that refused a whole batch.
    fn stopped(&self, refusal: Refusal, first_line: u64) -> Failure {
        let next = format!(
            "{}; stopped at line {first_line}, earlier lines committed {}",
            exit::advice(refusal.code()),
            counted(self.resolved, "acknowledgement")
        );
        Failure::Refused { operation: OPERATION, refusal, next }
    }

    fn text(&self) -> String {
        let mut text = String::new();
        for Refused { line, member, refusal } in &self.refusals {
            let member = member.as_ref().map_or(String::new(), |member| format!("{member}: "));
            text.push_str(&format!(
                "line {line}: {member}{refusal} ({})\n",
                refusal.code().as_str()
            ));
        }
        let named = u64::try_from(self.refusals.len()).unwrap_or(u64::MAX);
        if self.refused > named {
            text.push_str(&format!("and {}\n", counted(self.refused - named, "more refused line")));
        }
        text.push_str(&format!(
            "{}: {} resolved (of these {} failed), {}, {} refused{}",
            counted(self.lines, "line"),
            grouped(self.resolved),
            grouped(self.failed),
            counted(self.duplicate, "duplicate"),
            grouped(self.refused),
            if self.complete { "; the barrier is complete" } else { "" },
        ));
        text
    }
}

/// The progress line on a terminal.
struct Progress {
    on: bool,
    begun: Instant,
    drawn: Option<Instant>,
}

impl Progress {
    fn begin() -> Self {
        Self { on: terminal::is_there(), begun: Instant::now(), drawn: None }
    }

    fn draw(&mut self, summary: &Summary) {
        let now = Instant::now();
        if !self.on || self.drawn.is_some_and(|drawn| now - drawn < EVERY) {
            return;
        }
        self.drawn = Some(now);
        let lines = u32::try_from(summary.lines).unwrap_or(u32::MAX);
        let rate = f64::from(lines) / (now - self.begun).as_secs_f64().max(0.001);
        terminal::draw(&format!(
            "lines {} ({rate:.0}/s)  resolved {}  duplicates {}  refused {}",
            grouped(summary.lines),
            grouped(summary.resolved),
            grouped(summary.duplicate),
            grouped(summary.refused),
        ));
    }

    fn end(self) {
        if self.on {
            terminal::clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(input: &[u8], rows_max: usize) -> Batch {
        next_batch(&mut Lines::new(input, LINE_BYTES_MAX).unwrap(), rows_max).unwrap()
    }

    #[test]
    fn a_line_that_is_no_acknowledgement_is_refused_by_its_number_and_the_others_are_read() {
        let input =
            b"{\"member\":\"a\"}\nnonsense\n\n{\"member\":\"b\",\"ok\":false,\"error\":\"e\"}";
        let batch = batch(input, 10);
        assert_eq!(batch.lines, [1, 4]);
        let refused: Vec<u64> = batch.malformed.iter().map(|refused| refused.line).collect();
        assert_eq!(refused, [2]);
        assert!(!batch.acks[1].outcome.is_ok());
    }

    #[test]
    fn a_line_over_the_limit_is_skipped_and_the_next_one_read() {
        let long = [&vec![b'x'; 3 * LINE_BYTES_MAX][..], b"\n{\"member\":\"a\"}\n"].concat();
        let batch = batch(&long, 10);
        assert_eq!(batch.malformed[0].refusal.code(), RefusalCode::TooLarge);
        assert_eq!((batch.lines.as_slice(), batch.read), (&[2][..], 2));
    }

    #[test]
    fn lines_per_transaction_are_bounded() {
        let mut reader =
            Lines::new(&b"{\"member\":\"a\"}\n{\"member\":\"b\"}\n"[..], LINE_BYTES_MAX).unwrap();
        assert_eq!(next_batch(&mut reader, 1).unwrap().lines, [1]);
        assert_eq!(next_batch(&mut reader, 1).unwrap().lines, [2]);
        assert_eq!(next_batch(&mut reader, 1).unwrap().read, 0);
    }

    #[test]
    fn a_misspelt_or_oversized_line_is_refused() {
        assert!(ack(br#"{"membr":"a"}"#).is_err());
        let large = format!(r#"{{"member":"a","ok":true,"error":"{}"}}"#, "x".repeat(100_000));
        assert_eq!(ack(large.as_bytes()).unwrap_err().1.code(), RefusalCode::TooLarge);
        let failure = batch(large.replace(r#""ok":true,"#, "").as_bytes(), 1);
        assert!(failure.acks[0].outcome.error().unwrap().ends_with("x..."));
    }
}
