//! Fits a table of messages into 100 columns. What does not fit moves below its row.

use std::io::IsTerminal;

use crate::output::{shown, table};

const WIDTH: usize = 100;
const INDENT: &str = "    ";
/// The columns that are left out if no row has a value.
const OPTIONAL: [&str; 2] = ["subscriber", "task"];
/// The columns in the order in which they move. An id is never cut, because it is copied into commands.
const MOVABLE: [&str; 12] = [
    "error",
    "task",
    "note",
    "due",
    "seq",
    "source",
    "attempts",
    "key",
    "topic",
    "ended",
    "published",
    "subscriber",
];

/// Scripts may read the outbox's own messages from a pipe, so there each keeps to one line.
pub(crate) fn messages(headings: &[&str], rows: &[Vec<String>]) -> String {
    let is_used = |at: usize| rows.iter().any(|row| row[at] != "-");
    let has_deliveries = headings.iter().position(|one| *one == "subscriber").is_some_and(is_used);
    let is_shown = |at: &usize| !OPTIONAL.contains(&headings[*at]) || is_used(*at);

    let mut kept = Vec::from_iter((0..headings.len()).filter(is_shown));
    let mut moved = Vec::new();
    let mut movable = MOVABLE.iter().filter_map(|name| headings.iter().position(|one| one == name));
    let must_fit = has_deliveries || std::io::stdout().is_terminal();
    loop {
        let cells = rows.iter().map(|row| kept.iter().map(|at| row[*at].clone()).collect());
        let text =
            table(&Vec::from_iter(kept.iter().map(|at| headings[*at])), &Vec::from_iter(cells));
        let is_too_wide = must_fit && text.lines().any(|line| line.chars().count() > WIDTH);
        let Some(next) = movable.next().filter(|_| is_too_wide) else {
            let notes = rows
                .iter()
                .map(|row| below(moved.iter().rev().map(|at: &usize| (headings[*at], &*row[*at]))));
            let lines = text.split_inclusive('\n').zip([String::new()].into_iter().chain(notes));
            return lines.map(|(line, notes)| line.to_owned() + &notes).collect();
        };
        kept.retain(|at| *at != next);
        moved.push(next);
    }
}

/// Labelled values on indented lines.
fn below<'a>(fields: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut lines = Vec::<String>::new();
    for (name, value) in fields.filter(|(_, value)| *value != "-") {
        let field = format!("{name}: {}", shown(value));
        match lines
            .last_mut()
            .filter(|line| line.chars().count() + 2 + field.chars().count() <= WIDTH)
        {
            Some(line) => line.extend(["  ", &field]),
            None => lines.push(INDENT.to_owned() + &field),
        }
    }
    let cut = |line: String| match line.chars().nth(WIDTH) {
        Some(_) => String::from_iter(line.chars().take(WIDTH - 1)) + "…\n",
        None => line + "\n",
    };
    lines.into_iter().map(cut).collect()
}
