//! A layout under construction, with the reason for each setting.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::column::Column;
use super::dialect::setting_name;
use super::names::Names;
use super::survey::Survey;

#[derive(Debug, Default)]
pub(super) struct Proposal {
    pub(super) settings: Vec<Line>,
    pub(super) notes: Vec<Note>,
    /// The layout is incomplete while there are any.
    pub(super) questions: Vec<Question>,
    /// The statement that creates the index, if the table lacks it.
    pub(super) index: Option<String>,
    /// The columns that no setting names.
    pub(super) unused: Vec<String>,
    /// The condition for unpublished rows, if it is known.
    pub(super) pending: Option<String>,
    pub(super) is_filter_given: bool,
    pub(super) dead: Option<DeadRows>,
    /// The value of `webhook.content_type`.
    pub(super) content_type: Option<&'static str>,
}

/// Conditions that find the rows which the old relay gave up on.
#[derive(Debug)]
pub(super) struct DeadRows {
    pub(super) condition: String,
    /// The rows that the new relay will publish.
    pub(super) unsent: String,
    /// That a dead row will not be retried, and the order column. `None` if either is unknown.
    pub(super) old: Option<(String, String)>,
}

/// A setting of `[layout]`.
#[derive(Debug)]
pub(super) struct Line {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) why: String,
}

/// Something to check or improve.
#[derive(Debug, Serialize)]
pub(super) struct Note {
    pub(super) text: String,
    pub(super) sql: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Question {
    pub(super) question: String,
    pub(super) choices: Vec<Choice>,
}

/// An argument for `--set`, or a statement to run before importing again.
#[derive(Debug, Serialize)]
pub(super) struct Choice {
    pub(super) set: Option<String>,
    pub(super) sql: Option<String>,
    pub(super) meaning: String,
}

/// Why no layout can relay the table correctly.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) reason: String,
    pub(super) advice: String,
}

impl Refusal {
    pub(super) fn new(reason: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { reason: reason.into(), advice: advice.into() }
    }
}

impl Choice {
    pub(super) fn sql(sql: String, meaning: &str) -> Self {
        Self { set: None, sql: Some(sql), meaning: meaning.to_owned() }
    }

    pub(super) fn set(key: &str, value: &str, meaning: impl Into<String>) -> Self {
        Self { set: Some(format!("{key}={value}")), sql: None, meaning: meaning.into() }
    }
}

impl Proposal {
    pub(super) fn values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.settings.iter().map(|line| (line.key.as_str(), line.value.as_str()))
    }

    /// Adds to `filter`, unless the user gave it. `rows` describes those that meet the condition.
    pub(super) fn exclude(&mut self, condition: &str, rows: &str) {
        if self.is_filter_given {
            return;
        }
        let (value, why) = (format!("({condition}) IS NOT TRUE"), format!("Leaves out {rows}."));
        match self.settings.iter_mut().find(|line| line.key == "filter") {
            Some(line) => {
                line.value += &format!(" AND {value}");
                line.why += &format!(" {why}");
            }
            None => self.settings.push(Line { key: "filter".to_owned(), value, why }),
        }
        self.note(format!("`filter` leaves out {rows}. To have them reported, remove it."));
    }

    pub(super) fn note(&mut self, text: impl Into<String>) {
        self.notes.push(Note { text: text.into(), sql: None });
    }
}

pub(super) struct Draft<'a> {
    pub(super) survey: &'a Survey,
    pub(super) proposal: Proposal,
    /// The user's settings, which replace guesses.
    given: &'a BTreeMap<String, String>,
    used: BTreeSet<&'a str>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(survey: &'a Survey, given: &'a BTreeMap<String, String>) -> Self {
        let proposal =
            Proposal { is_filter_given: given.contains_key("filter"), ..Proposal::default() };
        let mut draft = Self { survey, proposal, given, used: BTreeSet::new() };

        // `none` removes a guess. For the order it must stay in the file, where it accepts the risk.
        for (key, value) in given.iter().filter(|(key, value)| *value != "none" || *key == "order")
        {
            let named = draft.given_column(key).filter(|_| key != "topic_prefix");
            draft.used.extend(named.map(|column| column.name.as_str()));
            let (key, value, why) = (key.clone(), value.clone(), "Given with --set.".to_owned());
            draft.proposal.settings.push(Line { key, value, why });
        }
        draft
    }

    pub(super) fn given(&self, key: &str) -> Option<&'a str> {
        self.given.get(key).map(String::as_str)
    }

    /// The column that the user named, or the first of a list. `None` for `none` or an expression.
    pub(super) fn given_column(&self, key: &str) -> Option<&'a Column> {
        let given = self.given(key).filter(|name| *name != "none")?;
        let find = |name: &str| {
            let name = name.trim().trim_matches('"');
            self.survey.columns.iter().find(|column| column.name.eq_ignore_ascii_case(name))
        };
        find(given).or_else(|| find(given.split_once(',')?.0))
    }

    /// The value so far, given or guessed.
    pub(super) fn value(&self, key: &str) -> Option<&str> {
        self.proposal.values().find(|(own, _)| *own == key).map(|(_, value)| value)
    }

    /// The column that a setting consists of.
    pub(super) fn column(&self, key: &str) -> Option<&'a Column> {
        let value = self.value(key)?;
        self.survey.columns.iter().find(|column| setting_name(&column.name) == value)
    }

    /// Adds a setting, unless it was given or has been guessed.
    pub(super) fn set(&mut self, key: &str, value: impl Into<String>, why: impl Into<String>) {
        if self.given(key).is_none() && self.value(key).is_none() {
            let line = Line { key: key.to_owned(), value: value.into(), why: why.into() };
            self.proposal.settings.push(line);
        }
    }

    /// Maps a setting to a column, unless it was given.
    pub(super) fn map(&mut self, key: &str, column: &'a Column, why: impl Into<String>) {
        if self.given(key).is_none() {
            self.take(column);
            self.set(key, setting_name(&column.name), why);
        }
    }

    /// Keeps a column from being guessed for anything else.
    pub(super) fn take(&mut self, column: &'a Column) {
        self.used.insert(&column.name);
    }

    /// The columns that have no role yet.
    pub(super) fn free(&self) -> Vec<&'a Column> {
        self.survey.columns.iter().filter(|one| !self.used.contains(one.name.as_str())).collect()
    }

    /// The free columns that no condition or expression names either.
    pub(super) fn unused(&self) -> Vec<&'a Column> {
        let values = self.proposal.values().filter(|(key, _)| !["name", "table"].contains(key));
        let words = values.flat_map(|(_, sql)| sql.split(|c| " \"`(),.:<=>+*/".contains(c)));
        let words: BTreeSet<&str> = words.collect();
        self.free().into_iter().filter(|column| !words.contains(column.name.as_str())).collect()
    }

    /// The free columns that have one of these names and pass the test, best first.
    pub(super) fn named(&self, names: Names, fits: impl Fn(&Column) -> bool) -> Vec<&'a Column> {
        names.ranked(self.free().into_iter().filter(|column| fits(column)), |column| &column.name)
    }

    /// Returns the given column, or else maps the best of [`Self::named`].
    pub(super) fn pick(
        &mut self,
        key: &str,
        names: Names,
        fits: impl Fn(&Column) -> bool,
        why: &str,
    ) -> Option<&'a Column> {
        if self.given(key).is_some() {
            return self.given_column(key);
        }
        let column = *self.named(names, fits).first()?;
        self.map(key, column, why);
        Some(column)
    }

    pub(super) fn ask(&mut self, question: impl Into<String>, choices: Vec<Choice>) {
        self.proposal.questions.push(Question { question: question.into(), choices });
    }

    pub(super) fn suggest(&mut self, text: impl Into<String>, sql: String) {
        // A view's table would have to change instead.
        let sql = (!self.survey.is_view).then_some(sql);
        self.proposal.notes.push(Note { text: text.into(), sql });
    }

    /// The table's name in SQL.
    pub(super) fn table(&self) -> String {
        self.survey.qualified(|part| self.survey.dialect.name(part))
    }

    /// A name for an index of the table, in SQL and within every database's length limit.
    pub(super) fn index_name(&self, purpose: &str) -> String {
        let table: String = self.survey.name.chars().take(50).collect();
        self.survey.dialect.name(&format!("{table}_{purpose}_idx"))
    }

    pub(super) fn add_column(&self, definition: &str) -> String {
        format!("ALTER TABLE {} ADD COLUMN {definition};", self.table())
    }

    pub(super) fn add_mark(&self) -> String {
        self.add_column(&format!("published_at {} NULL", self.survey.dialect.time_type()))
    }
}
