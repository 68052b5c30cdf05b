//! A row's state in SQL: the conditions that recognize it, and the assignments that change it.

use super::catalog::ValueKind;
use super::layout::{Mapping, Rules, StatusWords};
use super::operand::{Constant, Operand, Resolver, enclosed};
use super::syntax::Syntax;
use super::time::{TimeFormat, Times};
use crate::sql::dialect::Dialect;

/// Ends the reason of a quarantined row that holds back its key. Rows that something else has set
/// aside lack it: later rows have usually passed those already.
pub(crate) const HOLD_MARK: &str = " [holds its key]";

/// Part of a `SET` clause.
#[derive(Clone)]
pub(crate) struct Assignment {
    pub(crate) sql: String,
    /// The same in words.
    pub(crate) shown: String,
}

/// Conditions on the table `t`, and assignments to its columns.
#[derive(Default)]
pub(crate) struct State {
    /// The rows that the layout covers.
    pub(crate) scope: String,
    pub(crate) pending: String,
    pub(crate) quarantined: String,
    /// The quarantined rows that hold back their keys. `None` if no row can.
    pub(crate) holding: Option<String>,
    /// `None` if only the layout's own SQL marks published rows.
    pub(crate) published: Option<String>,
    /// Empty if published rows are deleted.
    pub(crate) on_published: Vec<Assignment>,
    /// These take the parameter `error`.
    pub(crate) on_failed: Vec<Assignment>,
    /// These take the parameter `error`. Empty if the table cannot record quarantine.
    pub(crate) on_quarantined: Vec<Assignment>,
    pub(crate) on_requeued: Vec<Assignment>,
    pub(crate) status: Option<Status>,
    /// The condition for rows whose status is pending although they have a publish time.
    pub(crate) contradictory: Option<String>,
    /// The same for a quarantine column that the relay did not set, and that column.
    pub(crate) set_aside: Option<(String, String)>,
    /// Why no row could be found or marked.
    pub(crate) faults: Vec<String>,
}

/// A status column.
pub(crate) struct Status {
    pub(crate) column: Operand,
    pub(crate) words: StatusWords,
    /// The condition that it has a word for pending.
    pub(crate) pending: String,
    /// The word for published, in SQL.
    pub(crate) published: String,
    /// The condition that it has one of the words.
    pub(crate) known: String,
    /// Why it cannot hold the word for failed rows.
    pub(crate) unfit: Option<String>,
}

/// Derives a [`State`] from a layout's columns, and adds the layout's own SQL.
pub(crate) struct Builder<'a> {
    pub(crate) syntax: &'a Syntax,
    pub(crate) resolver: Resolver<'a>,
    pub(crate) times: &'a Times,
    pub(crate) mapping: &'a Mapping,
    pub(crate) rules: &'a Rules,
    /// Whether to cut errors to the length of their columns.
    pub(crate) truncates: bool,
    pub(crate) holds_keys: bool,
}

/// The derived tests, before the layout's own conditions replace them.
#[derive(Default)]
struct Tests {
    unpublished: Vec<String>,
    /// The status of a quarantined row.
    failed: Option<String>,
    /// That the quarantine column is not set.
    unquarantined: Option<String>,
}

impl Builder<'_> {
    pub(crate) fn build(&self) -> State {
        let (mut state, mut tests, rules) = (State::default(), Tests::default(), self.rules);
        self.add_status(&mut state, &mut tests);
        self.add_publish_time(&mut state, &mut tests);
        self.add_quarantine(&mut state, &mut tests);
        state.on_published.extend(own(&rules.on_published));
        if state.on_published.is_empty() {
            state.published = Some(self.syntax.no.to_owned());
        }
        state.on_quarantined.extend(own(&rules.on_quarantined));
        let noted = self.note_failure(&mut state);
        let last_error = self.column(&self.mapping.last_error);
        if !state.on_quarantined.is_empty() {
            state.on_quarantined.extend(noted.iter().cloned());
            state.on_quarantined.extend(last_error.iter().map(|column| self.reason(column)));
        }
        state.on_failed = noted;
        state.on_failed.extend(last_error.iter().map(|column| self.error(column)));
        state.on_failed.extend(own(&rules.on_failed));
        state.on_requeued.extend(own(&rules.on_requeued));

        let narrowing =
            tests.failed.clone().map_or_else(|| tests.unpublished.clone(), |test| vec![test]);
        self.add_conditions(&mut state, tests);
        self.add_holding(&mut state, narrowing);
        state
    }

    /// `narrowing` is true of every row that the relay has quarantined, and lets an index find them.
    fn add_holding(&self, state: &mut State, narrowing: Vec<String>) {
        if !self.holds_keys || state.on_quarantined.is_empty() {
            return;
        }

        let mut parts = vec![state.quarantined.clone()];
        if self.rules.pending.is_none() && self.rules.on_quarantined.is_none() {
            parts.extend(narrowing);
        }
        parts.extend(self.hold_column().map(|column| {
            format!("{} LIKE '%{HOLD_MARK}%'", (self.syntax.cast)(&column.sql, "text"))
        }));

        state.holding = Some(parts.join(" AND "));
    }

    /// The column that gets [`HOLD_MARK`]. Without one, every quarantined row holds back its key.
    fn hold_column(&self) -> Option<Operand> {
        let reason = self.column(&self.mapping.quarantine_reason);
        let column = reason.or_else(|| self.column(&self.mapping.last_error))?;

        (self.holds_keys && column.fits(HOLD_MARK.len() * 3)).then_some(column)
    }

    fn add_conditions(&self, state: &mut State, tests: Tests) {
        let Tests { unpublished, failed, unquarantined } = tests;
        let [filter, pending, quarantined] =
            [&self.rules.filter, &self.rules.pending, &self.rules.quarantined]
                .map(|condition| condition.as_deref().map(enclosed));
        let all = |parts: Vec<String>| {
            let parts: Vec<String> = filter.iter().cloned().chain(parts).collect();
            if parts.is_empty() { self.syntax.yes.to_owned() } else { parts.join(" AND ") }
        };
        let not = |test: &String| format!("({test}) IS NOT TRUE");
        let mut parts = match pending {
            Some(pending) => std::iter::once(pending).chain(failed.iter().map(not)).collect(),
            None => unpublished,
        };
        parts.extend(unquarantined.iter().cloned().chain(quarantined.iter().map(not)));
        let is_set = |test: String| match test.strip_suffix(" IS NULL") {
            Some(column) => format!("{column} IS NOT NULL"),
            None => format!("NOT ({test})"),
        };
        let quarantined = quarantined.or(unquarantined.map(is_set)).or(failed);
        state.scope = all(Vec::new());
        state.pending = all(parts);
        state.quarantined =
            quarantined.map_or_else(|| self.syntax.no.to_owned(), |test| all(vec![test]));
    }

    fn add_status(&self, state: &mut State, tests: &mut Tests) {
        let Some(column) = self.column(&self.mapping.status) else { return };
        let mut words = self.mapping.words.clone();
        if column.kind() == Some(ValueKind::Boolean) && words == StatusWords::default() {
            let [pending, published, failed] = ["0", "1", ""].map(str::to_owned);
            words = StatusWords { pending, published, failed };
        }
        let word = |word: &str| column.word(word, self.syntax.dialect);
        let pending: Result<Vec<_>, _> = words.each_pending().map(word).collect();
        let (pending, published) = match (pending, word(&words.published)) {
            (Ok(pending), Ok(published)) if pending.iter().all(|p| p.value != published.value) => {
                (pending, published)
            }
            (Ok(_), Ok(_)) => {
                state.faults.push("the values for pending and published are the same".to_owned());
                return;
            }
            (pending, published) => {
                state.faults.extend(pending.err().into_iter().chain(published.err()));
                return;
            }
        };
        let failed = (!words.failed.is_empty()).then(|| word(&words.failed)).transpose();
        let unfit = failed.as_ref().err().cloned();
        let is_distinct = |failed: &Constant| {
            pending.iter().chain([&published]).all(|word| word.value != failed.value)
        };
        let failed = failed.ok().flatten().filter(is_distinct);
        state.on_published.push(self.assign(&column, &published.value, None));
        state.on_quarantined.extend(failed.iter().map(|to| self.assign(&column, &to.value, None)));
        state.on_requeued.extend(pending.first().map(|to| self.assign(&column, &to.value, None)));
        let known = any_of(pending.iter().chain([&published]).chain(&failed));
        let pending = any_of(pending.iter());
        tests.unpublished.push(pending.clone());
        tests.failed = failed.map(|failed| failed.test);
        state.published = Some(published.test);
        let published = published.value;
        state.status = Some(Status { column, words, pending, published, known, unfit });
    }

    fn add_publish_time(&self, state: &mut State, tests: &mut Tests) {
        let Some(column) = self.column(&self.mapping.published_at) else { return };
        state.on_published.push(self.stamp(&column));
        if state.status.is_none() {
            state.published = column.unset().map(|unset| format!("({}) IS NOT TRUE", unset.test));
        }
        let is_required = column.column.as_ref().is_some_and(|column| !column.nullable);
        let status = tests.unpublished.first().cloned();
        if self.rules.pending.is_some() || (is_required && status.is_some()) {
            return;
        }
        let Some(Constant { test, .. }) = self.unset(&column, state) else { return };
        state.contradictory = status.map(|status| format!("{status} AND NOT ({test})"));
        tests.unpublished.push(test);
    }

    fn add_quarantine(&self, state: &mut State, tests: &mut Tests) {
        let time = self.column(&self.mapping.quarantined_at);
        let reason = self.column(&self.mapping.quarantine_reason);
        state.on_quarantined.extend(time.iter().map(|column| self.stamp(column)));
        state.on_quarantined.extend(reason.iter().map(|column| self.reason(column)));
        for column in time.iter().chain(&reason) {
            if let Some(Constant { value, test }) = self.unset(column, state) {
                state.on_requeued.push(self.assign(column, &value, None));
                // With a word for failed rows, the relay would have changed the status too.
                if let Some(status) = state.status.as_ref().filter(|_| tests.failed.is_some()) {
                    let is_set = format!("{} AND NOT ({test})", status.pending);
                    state.set_aside.get_or_insert((is_set, column.shown().to_owned()));
                }
                tests.unquarantined.get_or_insert(test);
            }
        }
    }

    /// The assignments that count a failure and record its time.
    fn note_failure(&self, state: &mut State) -> Vec<Assignment> {
        let mut noted = Vec::new();
        if let Some(column) = self.column(&self.mapping.attempts) {
            let more =
                format!("coalesce({}, 0) + 1", self.syntax.dialect.identifier(column.shown()));
            noted.push(self.assign(&column, &more, Some("one more")));
            state.on_requeued.push(self.assign(&column, "0", None));
        }
        noted.extend(self.column(&self.mapping.failed_at).map(|column| self.stamp(&column)));
        noted
    }

    fn column(&self, setting: &Option<String>) -> Option<Operand> {
        setting.as_deref().map(|setting| self.resolver.column(setting))
    }

    fn unset(&self, column: &Operand, state: &mut State) -> Option<Constant> {
        let unset = column.unset();
        if unset.is_none() {
            let name = column.shown();
            state.faults.push(format!("the column {name} is NOT NULL, so no row is ever pending"));
        }
        unset
    }

    fn assign(&self, column: &Operand, value: &str, shown: Option<&str>) -> Assignment {
        Assignment {
            sql: format!("{} = {value}", self.syntax.dialect.identifier(column.shown())),
            shown: format!("{} = {}", column.shown(), shown.unwrap_or(value)),
        }
    }

    /// Sets a time to now, or a flag.
    fn stamp(&self, column: &Operand) -> Assignment {
        if column.kind() == Some(ValueKind::Boolean) {
            return self.assign(column, self.syntax.yes, None);
        }
        let shown = match column.column.as_ref().map(|column| self.times.format(column)) {
            None | Some(TimeFormat::Sql) => "the current time".to_owned(),
            Some(format) => format!("the current time ({})", format.as_str()),
        };
        self.assign(column, &self.times.now(column.column.as_ref()), Some(&shown))
    }

    fn error(&self, column: &Operand) -> Assignment {
        let text = match self.truncates {
            true => (self.syntax.cut)(":error", (&self.mapping.table, column.shown())),
            false => (self.syntax.typed)(":error", "text"),
        };
        self.assign_error(column, text)
    }

    /// The error of a quarantined row, followed by the parameter `hold` even if it has to be cut.
    fn reason(&self, column: &Operand) -> Assignment {
        if self.hold_column().is_none_or(|marked| marked.sql != column.sql) {
            return self.error(column);
        }

        let [hold, error] = [":hold", ":error"].map(|name| (self.syntax.typed)(name, "text"));
        let cut = (self.syntax.cut)(
            &format!("({hold} || {error})"),
            (&self.mapping.table, column.shown()),
        );

        self.assign_error(column, format!("(substr({cut}, length({hold}) + 1) || {hold})"))
    }

    fn assign_error(&self, column: &Operand, text: String) -> Assignment {
        let value = match (column.kind(), self.syntax.dialect) {
            (Some(ValueKind::Json), Dialect::Postgres) => format!("to_jsonb({text})"),
            (Some(ValueKind::Json), Dialect::MySql) => format!("JSON_QUOTE({text})"),
            _ => text,
        };
        self.assign(column, &value, Some("the error"))
    }
}

fn any_of<'a>(words: impl Iterator<Item = &'a Constant>) -> String {
    match words.map(|word| word.test.as_str()).collect::<Vec<_>>().as_slice() {
        [test] => (*test).to_owned(),
        tests => format!("({})", tests.join(" OR ")),
    }
}

/// The layout's own assignments. The line feed ends a trailing comment.
fn own(sql: &Option<String>) -> Option<Assignment> {
    sql.as_ref().map(|sql| Assignment { sql: format!("{sql}\n"), shown: sql.trim().to_owned() })
}
