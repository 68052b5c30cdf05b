//! Imports the list of tables.

use super::draft::{Draft, items, sample};
use crate::debezium::placeholder::has_placeholder;

/// An entry of the include list.
pub(super) struct Table {
    pub(super) pattern: String,
    /// `SCHEMA.TABLE`, if the pattern names one table.
    pub(super) name: Option<String>,
    /// The topic of its change events, if that is known.
    pub(super) topic: Option<String>,
}

impl Table {
    fn new(pattern: &str, prefix: Option<&str>) -> Self {
        let name = pattern.trim_start_matches('^').trim_end_matches('$');
        let name = name.replace("\\.", ".").replace("[.]", ".");
        let is_plain = sample(&name).chars().all(|c| c.is_alphanumeric() || "._-".contains(c));
        let name = is_plain.then_some(name);
        let topic = prefix.zip(name.as_ref()).map(|(prefix, name)| format!("{prefix}.{name}"));
        Self { pattern: pattern.to_owned(), name, topic }
    }
}

/// An option, or else its name before Debezium 2.0.
fn list(draft: &mut Draft, what: &str, (new, old): (&str, &str)) -> Option<String> {
    draft
        .take_text(&format!("{what}.{new}.list"))
        .or_else(|| draft.take_text(&format!("{what}.{old}")))
}

pub(super) fn read(draft: &mut Draft) -> Vec<Table> {
    const INCLUDE: (&str, &str) = ("include", "whitelist");
    const EXCLUDE: (&str, &str) = ("exclude", "blacklist");
    let prefix =
        draft.take_text("topic.prefix").or_else(|| draft.take_text("database.server.name"));
    let Some(list) = list(draft, "table", INCLUDE) else {
        let any = |list: String| format!("({})", items(&list).collect::<Vec<_>>().join("|"));
        let schemas = self::list(draft, "schema", INCLUDE).map_or(".*".to_owned(), any);
        let [other_schemas, others] = [("schema", "\\."), ("table", "$")].map(|(what, end)| {
            self::list(draft, what, EXCLUDE)
                .map(|it| format!("(?!{}{end})", any(it)))
                .unwrap_or_default()
        });
        return vec![Table::new(&format!("{other_schemas}{others}{schemas}\\..*"), None)];
    };
    // Debezium's own tables are listed too, but hold no events.
    let signals = draft.connector.get("signal.data.collection").unwrap_or("").to_lowercase();
    let heartbeat = draft.connector.get("heartbeat.action.query").unwrap_or("").to_lowercase();
    let is_own = |name: &String| {
        let name = name.to_lowercase();
        let table = name.rsplit('.').next().unwrap_or(&name);
        name == signals || (table.contains("heartbeat") && heartbeat.contains(table))
    };
    let mut tables: Vec<_> = items(&list).map(|it| Table::new(it, prefix.as_deref())).collect();
    if tables.len() > 1 {
        tables.retain(|table| !table.name.as_ref().is_some_and(is_own));
    }
    let is_qualified = |name: &String| {
        has_placeholder(name)
            || matches!(name.split('.').collect::<Vec<_>>()[..], [a, b] if !a.is_empty() && !b.is_empty())
    };
    if tables.is_empty() || !tables.iter().all(|it| it.name.as_ref().is_none_or(is_qualified)) {
        draft.refuse("table.include.list", "must name each table as SCHEMA.TABLE");
    }
    tables
}

pub(super) fn write(draft: &mut Draft, tables: &[Table]) {
    draft.set("layout.name", "debezium");
    let only = tables.first().filter(|_| tables.len() == 1).and_then(|it| it.name.as_deref());
    if draft.polls {
        match only.and_then(|name| name.rsplit('.').next()) {
            Some(name) => draft.set("layout.table", name),
            None => draft.refuse(
                "table.include.list",
                "a polling relay reads one table: import once for each, with \
                 --set table.include.list=DATABASE.TABLE",
            ),
        }
        return;
    }
    if let Some(name) = only {
        draft.set("layout.table", name);
    }
    // Debezium ignores case, and a name with capitals may have been created without quotes.
    if only.is_none_or(|name| sample(name).contains(char::is_uppercase)) {
        let patterns = tables.iter().map(|table| table.name.as_deref().unwrap_or(&table.pattern));
        draft.set("wal.tables", patterns.collect::<Vec<_>>().join(","));
    }
    if tables.iter().any(|table| table.name.is_none()) {
        draft.note(
            "Of the tables that match wal.tables, those with the topic and payload columns are \
             relayed. `sendoff wal init` lists them.",
        );
    }
}
