//! Prints results to standard output and errors to standard error, as text or JSON. Logs are in
//! [`crate::log`].

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use sendoff_core::Error;
use sendoff_core::barrier::Refusal;
use sendoff_core::text::{escape, escape_json};
pub(crate) use sendoff_server::operations::display::{counted, grouped, plural, shown};
use serde::Serialize;
use serde_json::json;

use crate::exit::{Exit, Failure};
use crate::redact::without_arguments;

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// For people.
    Text,
    /// One JSON value per line.
    Json,
}

impl Format {
    /// Prints a result to standard output: `text`, or `value` as JSON.
    ///
    /// # Errors
    /// [`Failure::Closed`] if standard output is closed.
    pub(crate) fn answer(self, value: &impl Serialize, text: &str) -> Result<(), Failure> {
        match self {
            Self::Text => line(io::stdout().lock(), text)?,
            Self::Json => line(io::stdout().lock(), &as_json(value)?)?,
        }
        Ok(())
    }

    /// Prints the start or end of a long-running command, whose work must not depend on its output.
    pub(crate) fn announce(self, value: &impl Serialize, text: &str) {
        if let Err(Failure::Error { error, .. }) = self.answer(value, text) {
            tracing::warn!(%error, "a line of output was lost");
        }
    }

    /// Prints a result to standard error, for a subcommand whose standard output carries messages.
    ///
    /// # Errors
    /// As [`Format::answer`].
    pub(crate) fn answer_on_stderr(
        self,
        value: &impl Serialize,
        text: &str,
    ) -> Result<(), Failure> {
        match self {
            Self::Text => line(io::stderr().lock(), text)?,
            Self::Json => line(io::stderr().lock(), &as_json(value)?)?,
        }
        Ok(())
    }

    /// Prints a failure to standard error and returns its exit code.
    pub(crate) fn report_failure(self, failure: &Failure) -> Exit {
        let (text, value, exit) = match failure {
            Failure::Closed => return Exit::Done,
            Failure::Error { exit, error } => {
                (without_arguments(&error.to_string()), error_json(error, *exit), *exit)
            }
            Failure::Refused { operation, refusal, next } => {
                let exit = Exit::from(refusal.code());
                let code = refusal.code().as_str();
                (
                    format!("{operation}: {refusal}; {next} ({code})"),
                    refusal_json(operation, refusal, next, exit),
                    exit,
                )
            }
        };
        let text = match self {
            Self::Text => format!("error: {}", escape(&text)),
            Self::Json => escape_json(&value.to_string()),
        };
        // There is nowhere left to report a standard error that is closed.
        let _ = line(io::stderr().lock(), &text);
        exit
    }
}

/// Waits until the reader closes standard output, which otherwise shows only at the next write.
pub(crate) async fn stdout_closed() {
    const POLL_INTERVAL: Duration = Duration::from_millis(500);
    loop {
        let stdout = io::stdout();
        // macOS reports a hang-up only if some event was requested.
        let mut ends = [PollFd::new(&stdout, PollFlags::OUT)];
        // If polling fails, assume that it is still open. The next write will show.
        let asked = poll(&mut ends, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }));
        if asked.is_ok() && ends[0].revents().intersects(PollFlags::ERR | PollFlags::HUP) {
            return;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Formats a barrier refusal for `--json`, as an error with its own code.
fn refusal_json(operation: &str, refusal: &Refusal, next: &str, exit: Exit) -> serde_json::Value {
    json!({ "error": {
        "kind": "refused",
        "code": refusal.code(),
        "operation": operation,
        "message": format!("{operation}: {refusal}"),
        "near": refusal.near(),
        "next": next,
        "exit": exit.code(),
    }})
}

/// An error as `--json` shows it.
fn error_json(error: &Error, exit: Exit) -> serde_json::Value {
    json!({ "error": {
        "kind": error.kind().as_str(),
        "code": error.kind().as_str(),
        "operation": error.operation(),
        "message": without_arguments(&error.to_string()),
        "next": error.what_next().map(without_arguments),
        "exit": exit.code(),
    }})
}

/// A value as JSON on one printable line.
pub(crate) fn as_json(value: &impl Serialize) -> io::Result<String> {
    serde_json::to_string(value).map(|json| escape_json(&json)).map_err(io::Error::other)
}

fn line(mut to: impl Write, text: &str) -> io::Result<()> {
    // Callers keep untrusted text on its line; this stops escape sequences if one forgets.
    let lines: Vec<String> = text.split('\n').map(escape).collect();
    to.write_all(lines.join("\n").as_bytes())?;
    if !text.ends_with('\n') {
        to.write_all(b"\n")?;
    }
    to.flush()
}

/// The counts that follow a summary's first. Programs may read a pipe, so only a terminal is spared
/// the zeros.
pub(crate) fn more_counts(counts: &[(u64, &str)]) -> String {
    more_counts_for(io::stdout().is_terminal(), grouped, counts)
}

/// As [`more_counts`], for a summary with its own stream or number format.
pub(crate) fn more_counts_for(
    is_terminal: bool,
    number: fn(u64) -> String,
    counts: &[(u64, &str)],
) -> String {
    let mut text = String::new();
    for (count, what) in counts.iter().filter(|(count, _)| *count > 0 || !is_terminal) {
        text.push_str(&format!(", {} {what}", number(*count)));
    }
    text
}

/// Optional text from outside, for a table.
pub(crate) fn cell(text: Option<&str>) -> String {
    text.map_or("-".to_owned(), shown)
}

/// Formats rows as aligned columns under headings.
pub(crate) fn table(headings: &[&str], rows: &[Vec<String>]) -> String {
    let mut widths: Vec<usize> = headings.iter().map(|h| h.chars().count()).collect();
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let one = |cells: &mut dyn Iterator<Item = &str>| {
        let mut text = String::new();
        for (cell, width) in cells.zip(&widths) {
            text.push_str(&shown(cell));
            let padding = width.saturating_sub(cell.chars().count()) + 2;
            text.extend(std::iter::repeat_n(' ', padding));
        }
        text.truncate(text.trim_end().len());
        text.push('\n');
        text
    };
    let mut text = one(&mut headings.iter().copied());
    for row in rows {
        text.push_str(&one(&mut row.iter().map(String::as_str)));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_are_grouped_at_every_length() {
        assert_eq!(grouped(0), "0");
        assert_eq!(grouped(999), "999");
        assert_eq!(grouped(1_000), "1,000");
        assert_eq!(grouped(1_234_567), "1,234,567");
    }

    #[test]
    fn counts_are_pluralized() {
        assert_eq!(counted(0, "message"), "0 messages");
        assert_eq!(counted(1, "message"), "1 message");
        assert_eq!(counted(1_000, "message"), "1,000 messages");
    }

    #[test]
    fn a_terminal_escape_in_a_text_from_outside_is_not_printed() {
        assert_eq!(shown("red\x1b[31m\n"), "red\u{fffd}[31m\u{fffd}");
    }

    #[test]
    fn columns_line_up_and_lines_have_no_trailing_spaces() {
        let text = table(&["id", "why"], &[vec!["long-id".into(), "x".into()]]);
        assert_eq!(text, "id       why\nlong-id  x\n");
    }
}
