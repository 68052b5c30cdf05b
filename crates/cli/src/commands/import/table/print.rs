//! Writes a proposal as a commented `sendoff.toml`.

use sendoff_core::text::{escape, is_unprintable};

use super::draft::Proposal;
use super::survey::Survey;
use crate::output::counted;
use crate::redact::masked;

const WIDTH: usize = 100;
/// The order of settings. Others follow.
const KEYS: &str = "name table filter order due_at id source topic topic_prefix event_type key \
                    headers body status status_words pending published_at delete_published";

pub(super) fn toml(
    survey: &Survey,
    proposal: &Proposal,
    store: &str,
    to: Option<&str>,
    source: &str,
) -> String {
    let mut text = comment(&format!(
        "Guessed from the definition of {} and {}. Check it with `sendoff relay --dry-run` and \
         `sendoff doctor`, and stop the table's old relay before you start this one.",
        survey.name,
        counted(survey.rows() as u64, "sampled row"),
    ));
    for note in &proposal.notes {
        text += &format!("#\n{}", comment(&format!("Note: {}", note.text)));
        text.extend(note.sql.as_deref().map(statement));
    }
    if let Some(index) = &proposal.index {
        text +=
            "#\n# Add this index, so that finding pending rows stays fast as the table grows:\n";
        text += &statement(index);
    }
    text += &format!("\n{}", url("store", store, "SENDOFF_STORE"));
    text += &match to {
        Some(to) => url("to", to, "SENDOFF_TO"),
        None => "# Name the target here, or pass --to.\n# to = \"kafka://localhost:9092\"\n".into(),
    };
    text += &comment(
        "With a row's id, this identifies its message. Keep it unchanged, and use it for no other \
         table or database.",
    );
    text += &format!("source = {}\n", string(source));
    if let Some(content_type) = proposal.content_type {
        text += &format!("\n[webhook]\ncontent_type = {}\n", string(content_type));
    }
    text += "\n[layout]\n";
    let mut lines: Vec<_> = proposal.settings.iter().collect();
    lines.sort_by_key(|line| KEYS.split(' ').position(|key| key == line.key).unwrap_or(usize::MAX));
    for line in lines {
        let is_boolean = line.key == "delete_published";
        let value = if is_boolean { line.value.clone() } else { string(&line.value) };
        text += &format!("{}{} = {value}\n", comment(&line.why), line.key);
    }
    if !proposal.unused.is_empty() {
        let unused = proposal.unused.join(", ");
        text += &format!("\n{}", comment(&format!("Neither published nor changed: {unused}.")));
    }
    text
}

fn url(key: &str, url: &str, variable: &str) -> String {
    match masked(url) {
        shown if shown == url => format!("{key} = {}\n", string(url)),
        shown => format!(
            "# This URL has a secret. Set it in {variable}.\n# {key} = {}\n",
            string(&shown)
        ),
    }
}

fn statement(sql: &str) -> String {
    format!("#   {}\n", escape(sql))
}

/// Wraps text into comment lines.
fn comment(text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in escape(text).split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < WIDTH => *line += &format!(" {word}"),
            _ => lines.push(format!("# {word}")),
        }
    }
    lines.into_iter().map(|line| line + "\n").collect()
}

/// A TOML string that has only printable characters.
fn string(text: &str) -> String {
    if !text.chars().any(is_unprintable) {
        return toml::Value::from(text).to_string();
    }
    let escaped = |c: char| match is_unprintable(c) || "\"\\".contains(c) {
        true => format!("\\U{:08X}", u32::from(c)),
        false => c.to_string(),
    };
    format!("\"{}\"", text.chars().map(escaped).collect::<String>())
}
