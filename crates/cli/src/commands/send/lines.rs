//! `send --lines`: one message for each line of standard input, in transactions of a fixed size.
//!
//! Memory is bounded: one batch is written while the next is read, and a batch ends early at
//! [`BATCH_BYTES_MAX`].

use std::io::{self, BufRead};

use sendoff_core::{Error, ErrorKind, Message, Result};
use serde_json::json;
use tokio::sync::mpsc;

use super::Envelope;
use super::line_reader::LineReader;
use crate::arguments::SendArguments;
use crate::exit::{CommandResult, Exit, Failure};
use crate::output::{Format, counted};
use crate::stop::Stop;
use crate::store::Store;

/// The size at which a batch ends, however few messages it has.
const BATCH_BYTES_MAX: usize = 16 << 20;

/// Sends every line and reports how many were committed, even after a partial failure.
pub(super) async fn send(
    store: &Store,
    envelope: Envelope,
    arguments: &SendArguments,
    format: Format,
) -> CommandResult {
    let (give, mut take) = mpsc::channel(1);
    let rows_max = usize::try_from(arguments.per_transaction).unwrap_or(usize::MAX);
    let is_text = arguments.text;
    // A detached thread, because a read from a terminal cannot be interrupted.
    std::thread::spawn(move || {
        if let Err(error) = read_batches(&envelope, is_text, rows_max, &give) {
            // The receiver is gone only if the command has already failed.
            let _ = give.blocking_send(Err(error));
        }
    });
    let stop = Stop::listen()?;
    let (mut sent, mut transactions, mut lines_done) = (0_u64, 0_u64, 0_u64);
    loop {
        // Stop only between transactions.
        let batch = tokio::select! {
            biased;
            () = stop.asked() => return Err(Failure::with_exit(Exit::GaveUp, stopped(lines_done))),
            batch = take.recv() => batch,
        };
        let Some(batch) = batch else { break };
        let batch = batch.map_err(|error| after(lines_done, error))?;
        store.admin().send_all(&batch.messages).await.map_err(|error| {
            let error = store.explain(error);
            match error.kind() {
                // The commit may have completed before the connection was lost.
                ErrorKind::Timeout | ErrorKind::Unreachable => {
                    in_doubt(lines_done + 1, batch.last_line, error)
                }
                _ => after(lines_done, error),
            }
        })?;
        sent += u64::try_from(batch.messages.len()).unwrap_or(u64::MAX);
        lines_done = batch.last_line;
        transactions += 1;
    }
    format.answer(
        &json!({ "sent": sent, "transactions": transactions }),
        &format!("sent {} in {}", counted(sent, "message"), counted(transactions, "transaction")),
    )?;
    Ok(Exit::Done)
}

fn stopped(lines_done: u64) -> Error {
    with_progress(
        lines_done,
        Error::new(ErrorKind::Unexpected, "sending lines").detail("it was stopped"),
    )
}

/// Adds to an error how much was committed before it.
fn after(lines_done: u64, error: Error) -> Failure {
    with_progress(lines_done, error).into()
}

fn with_progress(lines_done: u64, error: Error) -> Error {
    let next = match lines_done {
        0 => "nothing was sent".to_owned(),
        1 => "the first line is committed, continue with line 2".to_owned(),
        _ => format!(
            "the first {lines_done} lines are committed, continue with line {}",
            lines_done + 1
        ),
    };
    let next = match error.what_next() {
        Some(what) => format!("{what}; {next}"),
        None => next,
    };
    error.advice(next)
}

/// Builds the failure for a batch whose commit has an unknown outcome.
fn in_doubt(first: u64, last: u64, error: Error) -> Failure {
    let next = format!(
        "the lines before line {first} are committed, and lines {first} to {last} may be: \
         `sendoff messages tail` shows the last ones; continue after them"
    );
    error.advice(next).into()
}

#[derive(Default)]
struct Batch {
    messages: Vec<Message>,
    /// The line of the last message. Skipped lines count too.
    last_line: u64,
}

/// Passes on batches until the input ends or the receiver is gone.
fn read_batches(
    envelope: &Envelope,
    is_text: bool,
    rows_max: usize,
    to: &mpsc::Sender<Result<Batch>>,
) -> Result<()> {
    let (from, bytes_max) = (io::stdin().lock(), envelope.body_bytes_max);
    let mut reader = if is_text {
        LineReader::text(from, bytes_max)?
    } else {
        LineReader::bytes(from, bytes_max)
    };
    loop {
        let batch = read_batch(&mut reader, envelope, rows_max, BATCH_BYTES_MAX)?;
        if batch.messages.is_empty() || to.blocking_send(Ok(batch)).is_err() {
            return Ok(());
        }
    }
}

/// Reads the next batch, which is empty at the end of the input.
fn read_batch(
    reader: &mut LineReader<impl BufRead>,
    envelope: &Envelope,
    rows_max: usize,
    bytes_max: usize,
) -> Result<Batch> {
    let (mut batch, mut bytes) = (Batch::default(), 0);
    while batch.messages.len() < rows_max && bytes < bytes_max {
        let Some(line) = reader.read()? else { break };
        let message = envelope.message(line)?;
        bytes += message.size_bytes();
        batch.messages.push(message);
        batch.last_line = reader.number();
    }
    Ok(batch)
}

#[cfg(test)]
mod tests {
    use sendoff_core::{Headers, Outbox};

    use super::*;

    #[test]
    fn a_batch_ends_at_its_rows_and_at_its_bytes() {
        let envelope = Envelope {
            outbox: Outbox::new("test"),
            topic: "t".into(),
            key: None,
            id: None,
            headers: Headers::new(),
            due_at: None,
            body_bytes_max: 5,
        };
        let mut reader = LineReader::bytes(&b"a\nb\nc\nd\n"[..], 5);
        for (rows_max, bytes_max, expected) in
            [(10, 1, 1), (2, 1_000, 2), (2, 1_000, 1), (2, 1_000, 0)]
        {
            let batch = read_batch(&mut reader, &envelope, rows_max, bytes_max).unwrap();
            assert_eq!(batch.messages.len(), expected);
        }
    }
}
