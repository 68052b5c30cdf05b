//! Guesses which rows are the relay's, and which columns record what happened to them.

use sendoff_stores::{TimeFormat, ValueKind};

use super::super::column::Column;
use super::super::dialect::{Dialect, setting_name};
use super::super::draft::{Choice, Draft, Refusal};
use super::super::names;
use super::status::{self, Status};
use super::{VALUES_SHOWN, is_text, is_time, progress};

/// The columns that tell pending rows from published ones.
pub(super) struct Marks<'a> {
    pub(super) status: Option<Status<'a>>,
    pub(super) published_at: Option<&'a Column>,
    /// The column that is set on a quarantined row.
    pub(super) quarantine: Option<&'a Column>,
    pub(super) failed_at: Option<&'a Column>,
    /// Whether the table looks like a job queue, which workers lease rows from.
    is_queue: bool,
}

/// Positions in the sample.
#[derive(Default)]
pub(super) struct Rows {
    pub(super) pending: Vec<usize>,
    pub(super) published: Vec<usize>,
}

impl Marks<'_> {
    /// Sorts the sample by these columns alone: `filter` is not applied.
    pub(super) fn rows(&self, draft: &Draft<'_>) -> Rows {
        let mut rows = Rows::default();
        for row in 0..draft.survey.rows() {
            let has = |mark: Option<&Column>| mark.is_some_and(|mark| mark.is_set(row));
            let (is_published, is_pending) = match (&self.status, self.published_at) {
                (Some(status), _) => {
                    let word = status.column.values[row].as_deref().unwrap_or("NULL");
                    let is_added = draft.value("pending").is_some_and(|sql| sql.contains(word));
                    let is_published = status.words.get(1).is_some_and(|own| own == word);
                    (is_published, is_added || status.waiting().contains(&word))
                }
                (None, None) => (false, draft.value("delete_published").is_some()),
                (None, time) => (has(time), true),
            };
            if is_published {
                rows.published.push(row);
            } else if is_pending && !has(self.quarantine) {
                rows.pending.push(row);
            }
        }
        rows
    }

    /// The condition for unpublished rows, apart from quarantine. `None` if they are deleted.
    pub(super) fn pending(&self, draft: &Draft<'_>) -> Option<String> {
        match (draft.value("pending"), &self.status) {
            (Some(test), _) => Some(test.to_owned()),
            (None, Some(status)) => status.pending.clone(),
            (None, None) => self.published_at.map(|time| status::unset(draft, time)),
        }
    }
}

pub(super) fn guess<'a>(draft: &mut Draft<'a>) -> Result<Marks<'a>, Refusal> {
    let deletes = draft.given("delete_published") == Some("true");
    let column = if deletes { draft.given_column("status") } else { status::column(draft) };
    let times = draft.named(names::DONE_AT, |one| is_time(one) && one.starts_unset());
    let is_queue = column.is_none() && times.iter().all(|time| may_be_lease(draft, time));
    let is_certain = column.is_some() || (times.len() == 1 && !is_queue);
    let mut published_at = draft.given_column("published_at");
    if let Some(time) = times.first().filter(|_| is_certain && !deletes)
        && draft.given("published_at").is_none()
    {
        draft.map("published_at", time, "Unset in new rows, and set when a row is published.");
        published_at = Some(time);
    }
    let is_marked = column.is_some()
        || ["status", "published_at", "on_published"].iter().any(|key| draft.value(key).is_some());
    if !is_marked && times.is_empty() {
        progress::guess(draft)?;
    }
    if is_marked {
        draft.set(
            "delete_published",
            "false",
            "Refuses to run if an edit removes the marks above.",
        );
    } else if deletes {
        warn_of_deletes(draft);
    } else {
        ask_for_mark(draft, &times);
    }
    let failures = failures(draft);
    let status = column.map(|column| status::words(draft, column, published_at, &failures));
    if let Some(time) = published_at.filter(|time| !time.blanks().is_empty()) {
        let by_status = status.iter().filter_map(|status| status.pending.clone());
        let tests: Vec<String> = by_status.chain([status::unset(draft, time)]).collect();
        draft.set("pending", tests.join(" AND "), format!("{} can be blank.", time.name));
    }
    let has_failed = status.as_ref().is_some_and(|one| one.words.len() != 2);
    let [quarantined_at, reason] = quarantine(draft, has_failed);
    let why = "When the last attempt failed.";
    let failed_at = draft.pick("failed_at", names::FAILED_AT, |c| is_time(c) && c.nullable, why);
    time_format(draft, [published_at, quarantined_at, failed_at]);
    Ok(Marks { status, published_at, quarantine: quarantined_at.or(reason), failed_at, is_queue })
}

fn may_be_lease(draft: &Draft<'_>, time: &Column) -> bool {
    let rows = draft.survey.rows();
    // A mark accumulates, whereas few rows are leased at once.
    let is_common = (0..rows).filter(|row| time.is_set(*row)).count() * 2 > rows.max(10);
    names::MAYBE_LEASE.has(&time.name) && !is_common && !draft.named(names::DUE, is_time).is_empty()
}

fn warn_of_deletes(draft: &mut Draft<'_>) {
    let text = match draft.value("filter") {
        Some(_) => "The relay will publish and then delete every row that passes the filter.",
        None => {
            "The relay will publish and then delete every row, including any that were sent before."
        }
    };
    draft.proposal.note(text);
}

fn ask_for_mark(draft: &mut Draft<'_>, likely: &[&Column]) {
    let is_planned = |name: &str| names::DUE.has(name) || names::EXPIRY.has(name);
    let mut choices = Vec::new();
    for column in draft.free() {
        let (name, shown) = (setting_name(&column.name), &column.name);
        let is_likely = likely.iter().any(|time| time.name == column.name);
        let is_possible = is_time(column) && column.starts_unset() && !is_planned(shown);
        if is_likely || (likely.is_empty() && is_possible) {
            let meaning = format!("{shown} is set only once a row has been published");
            choices.push(Choice::set("published_at", &name, meaning));
        } else if column.kind == ValueKind::Boolean || !column.labels.is_empty() {
            choices.push(Choice::set("status", &name, format!("{shown} shows whether it was")));
        }
    }
    if likely.is_empty() {
        let meaning = "add a column, set it on the rows that were already sent, and import again";
        choices.push(Choice::sql(draft.add_mark(), meaning));
    }
    if likely.len() < 2 {
        let meaning = "your application removes rows once they are sent, so every row is pending";
        choices.push(Choice::set("delete_published", "true", meaning));
    }
    draft.ask("What shows that a row has been published?", choices);
}

/// Maps the columns that count and describe failures.
fn failures<'a>(draft: &mut Draft<'a>) -> Vec<&'a Column> {
    let is_count = |column: &Column| column.is_integer() && !is_time(column);
    let attempts = draft.pick("attempts", names::ATTEMPTS, is_count, "Counts failed attempts.");
    let is_free_text = |column: &Column| is_text(column) && column.labels.is_empty();
    let error = draft.pick("last_error", names::ERROR, is_free_text, "Receives the last error.");
    attempts.into_iter().chain(error).collect()
}

fn quarantine<'a>(draft: &mut Draft<'a>, has_failed_status: bool) -> [Option<&'a Column>; 2] {
    // A time named after a failure may record one that is still retried.
    let is_final = |column: &Column| match column.kind {
        ValueKind::Boolean => true,
        _ => is_time(column) && column.starts_unset() && !names::FAILED_AT.has(&column.name),
    };
    let why = "Set on a row that can never be published. Rows that have it set are skipped.";
    let column = draft.pick("quarantined_at", names::DEAD_MARK, is_final, why);
    let is_reason = |column: &Column| is_text(column) && column.nullable;
    let reason = draft.pick("quarantine_reason", names::DEAD_REASON, is_reason, why);
    let keys = ["quarantined_at", "quarantine_reason", "on_quarantined"];
    if !has_failed_status && keys.iter().all(|key| draft.value(key).is_none()) {
        draft.suggest(
            "No column can mark a row as unpublishable, so such a row would block the rest. To \
             prevent that, add a column and import again.",
            draft.add_column("quarantine_reason text"),
        );
    }
    [column, reason]
}

/// Sets how times are written to columns that have no time type, if a sampled value shows it.
fn time_format(draft: &mut Draft<'_>, written: [Option<&Column>; 3]) {
    let survey = draft.survey;
    let is_untyped = |column: &&Column| {
        column.kind != ValueKind::Boolean
            && (!column.has_time_type() || survey.dialect == Dialect::Sqlite)
    };
    let Some(mark) = written.into_iter().flatten().find(is_untyped) else { return };
    let is_alike = |other: &&Column| {
        other.kind == mark.kind && is_time(other) && names::CREATED.has(&other.name)
    };
    let seen =
        std::iter::once(mark).chain(survey.columns.iter().filter(is_alike)).find_map(|one| {
            let format =
                one.present().filter(|value| value.len() >= 9).find_map(TimeFormat::of_value)?;
            Some((format, &one.name))
        });
    match seen {
        Some((format, name)) => {
            draft.set(
                "time_format",
                format.as_str(),
                format!("As the values of {name} are written."),
            );
        }
        None if mark.kind == ValueKind::BigInteger && draft.given("time_format").is_none() => {
            let name = &mark.name;
            draft.proposal.note(format!(
                "No row shows the unit of {name}. Set `time_format` to seconds or milliseconds."
            ));
        }
        None => {}
    }
}

/// Asks which rows to relay if the table seems to serve several readers.
pub(super) fn filter(draft: &mut Draft<'_>, marks: &Marks<'_>) {
    if draft.given("filter").or(draft.value("filter")).is_some() {
        return;
    }
    let survey = draft.survey;
    let is_shared = |column: &&Column| {
        let values = column.counts().len();
        (names::RECIPIENT.has(&column.name) && is_text(column) && (values > 0 || !column.nullable))
            || (names::QUEUE.has(&column.name) && marks.is_queue && values > 1)
    };
    let Some(column) = survey.columns.iter().find(is_shared) else { return };
    let mut choices: Vec<Choice> = Vec::new();
    for (value, count) in column.counts().into_iter().take(VALUES_SHOWN) {
        let meaning = format!("only these: {count} of {} sampled", survey.rows());
        choices.push(Choice::set("filter", &survey.dialect.is_any(column, &[value]), meaning));
    }
    if choices.is_empty() {
        let condition = survey.dialect.is_any(column, &["VALUE"]);
        choices.push(Choice::set("filter", &condition, "only the rows with this value"));
    }
    choices.push(Choice::set("filter", "none", "every row: nothing else reads this table"));
    let name = &column.name;
    draft.ask(
        format!(
            "Which rows should be relayed? {name} suggests that some belong to other readers, who \
             would lose them."
        ),
        choices,
    );
}
