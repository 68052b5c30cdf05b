//! Guesses in which order rows are published, and the index that finds them.

use std::collections::BTreeSet;

use super::super::column::Column;
use super::super::dialect::{Dialect, setting_name};
use super::super::draft::{Choice, Draft};
use super::super::names;
use super::is_time;
use super::marks::Marks;
use super::status::Status;

/// Sets `order`, and returns its first column.
pub(super) fn guess<'a>(draft: &mut Draft<'a>, id: Option<&'a Column>) -> Option<&'a Column> {
    if draft.given("order").is_some() {
        return draft.given_column("order");
    }
    let survey = draft.survey;
    let is_counter = |column: &&Column| {
        column.is_integer()
            && survey.is_unique(column)
            && (names::COUNTER.has(&column.name) || names::ID.has(&column.name))
    };
    let serial = survey.columns.iter().find(|column| column.is_serial);
    if let Some(counter) = serial.or_else(|| survey.columns.iter().find(is_counter)) {
        let why = match counter.is_serial {
            true => "A counter that the database increments.",
            false => "A unique number, assumed to increase.",
        };
        draft.map("order", counter, why);
        return Some(counter);
    }
    let created = draft.named(names::CREATED, is_time).first().copied();
    match (created, survey.has_rowid) {
        (Some(time), true) => {
            draft.take(time);
            let order = format!("{}, rowid", setting_name(&time.name));
            draft.set("order", order, "The creation time, and then the order of insertion.");
        }
        (None, true) => draft.set("order", "rowid", "The order of insertion."),
        (Some(time), false) => {
            draft.map("order", time, "The creation time. Rows with the same time follow the id.");
        }
        (None, false) => {
            if let Some(id) = id {
                draft.map("order", id, "Right only if ids increase, as ULIDs and UUIDv7 do.");
            }
            suggest_counter(draft, "No counter or creation time shows the order of rows.");
            return id;
        }
    }
    created
}

/// Asks about an order that ties rows of one key in the sample, and notes one that could.
pub(super) fn ties(draft: &mut Draft<'_>, order: Option<&Column>, id: Option<&Column>) {
    let survey = draft.survey;
    let Some((time, id)) = order.filter(|order| is_time(order)).zip(id) else { return };
    let (alone, with_id) = (
        setting_name(&time.name),
        format!("{}, {}", setting_name(&time.name), setting_name(&id.name)),
    );
    // Any other order has a tie-breaker of its own.
    if ![Some(alone.as_str()), Some(with_id.as_str())].contains(&draft.value("order")) {
        return;
    }
    let key = draft.column("key");
    let is_tied = |key: &&Column| {
        let mut seen = BTreeSet::new();
        let mut pairs = key.values.iter().zip(&time.values);
        pairs.any(|pair| pair.0.is_some() && !seen.insert(pair))
    };
    let may_ask = draft.given("order").is_none() && !survey.is_view;
    let Some((key, sql)) = key.filter(is_tied).zip(add_counter(draft)).filter(|_| may_ask) else {
        return warn_of_ties(draft, time);
    };
    let by_id = format!("by {}: right if ids increase, and otherwise they are shuffled", id.name);
    let choices = vec![
        Choice::set("order", &with_id, by_id),
        Choice::sql(sql, "as inserted: add a counter while no row is pending, and import again"),
    ];
    let (key, time) = (&key.name, &time.name);
    draft.ask(
        format!("Some rows have the same {key} and {time}. In which order do they go?"),
        choices,
    );
}

fn warn_of_ties(draft: &mut Draft<'_>, time: &Column) {
    let default = time.default.as_deref().unwrap_or_default().to_lowercase();
    let is_of_transaction = draft.survey.dialect == Dialect::Postgres
        && ["now()", "current_timestamp", "transaction_timestamp"]
            .iter()
            .any(|f| default.contains(f));
    let is_precise = time.type_name.contains("(6)")
        || (draft.survey.dialect == Dialect::Postgres
            && time.has_time_type()
            && !time.type_name.contains('('));
    let tie = if time.counts().values().any(|count| *count > 1) {
        "Some sampled rows have"
    } else if is_of_transaction {
        "The rows of one transaction have"
    } else if !is_precise {
        "Rows written in quick succession can have"
    } else {
        return;
    };
    let name = &time.name;
    suggest_counter(draft, &format!("{tie} the same {name}, and random ids then shuffle them."));
}

/// The statement that adds a counter. SQLite cannot add one.
fn add_counter(draft: &Draft<'_>) -> Option<String> {
    Some(draft.add_column(match draft.survey.dialect {
        Dialect::Postgres => "seq bigint GENERATED ALWAYS AS IDENTITY",
        Dialect::MySql => "seq BIGINT NOT NULL AUTO_INCREMENT UNIQUE",
        Dialect::Sqlite => return None,
    }))
}

fn suggest_counter(draft: &mut Draft<'_>, problem: &str) {
    let Some(sql) = add_counter(draft) else { return draft.proposal.note(problem) };
    let advice = "If order matters, add a counter while no row is pending, and import again.";
    draft.suggest(format!("{problem} {advice} That rewrites the table."), sql);
}

/// Proposes an index that finds the oldest pending rows, unless the table has one.
pub(super) fn index(draft: &mut Draft<'_>, marks: &Marks<'_>, order: Option<&Column>) {
    let (survey, dialect) = (draft.survey, draft.survey.dialect);
    let mark = marks.status.as_ref().map(|status| status.column).or(marks.published_at);
    let wanted: Vec<&Column> = mark.into_iter().chain(order).collect();
    let names: Vec<String> = wanted.iter().map(|column| column.name.clone()).collect();
    // A partial index for one of several pending values is of no use.
    let waiting: Vec<&str> = marks.status.iter().flat_map(Status::waiting).collect();
    let has_all = |sql: &String| waiting.iter().all(|word| sql.contains(word));
    let covers = waiting.len() < 2 || survey.predicates.iter().any(has_all);
    let is_served = survey.indexes.iter().any(|index| {
        // MySQL and SQLite end every index with the primary key.
        let implied = if dialect == Dialect::Postgres { &[] } else { survey.primary_key() };
        [index.columns.as_slice(), implied].concat().starts_with(&names)
            || (covers
                && index.is_partial
                && !index.is_unique
                && index.columns.first() == names.last())
    });
    if is_served || wanted.is_empty() || survey.is_view {
        return;
    }
    let pending = marks.pending(draft);
    let part = |column: &&Column| {
        let is_long = ["text", "blob"].iter().any(|kind| column.type_name.ends_with(kind));
        let prefix = if dialect == Dialect::MySql && is_long { "(191)" } else { "" };
        format!("{}{prefix}", dialect.name(&column.name))
    };
    let all = wanted.iter().map(part).collect::<Vec<_>>().join(", ");
    let (table, name) = (draft.table(), draft.index_name("pending"));
    let is_postgres = dialect == Dialect::Postgres;
    let how = if is_postgres && !survey.is_partitioned { " CONCURRENTLY" } else { "" };
    let key = match pending.zip(order).filter(|_| is_postgres) {
        Some((pending, order)) => format!("({}) WHERE {pending}", part(&order)),
        None => format!("({all})"),
    };
    draft.proposal.index = Some(format!("CREATE INDEX{how} {name} ON {table} {key};"));
}

/// Each claim reads the keys of the quarantined rows. Only PostgreSQL's index of pending rows omits them.
pub(super) fn quarantine_index(draft: &mut Draft<'_>, marks: &Marks<'_>) {
    let survey = draft.survey;
    let Some(status) = &marks.status else { return };
    let Some(failed) = status.words.get(2) else { return };

    let is_indexed =
        survey.indexes.iter().any(|one| one.columns.first() == Some(&status.column.name));
    if is_indexed || survey.dialect != Dialect::Postgres || draft.value("key").is_none() {
        return;
    }

    let column = survey.dialect.name(&status.column.name);
    let how = if survey.is_partitioned { "" } else { " CONCURRENTLY" };
    let sql = format!(
        "CREATE INDEX{how} {} ON {} ({column}) WHERE {column} = {};",
        draft.index_name("failed"),
        draft.table(),
        survey.dialect.literal(failed)
    );
    draft.suggest("A quarantined row holds back its key. This index finds such rows quickly.", sql);
}
