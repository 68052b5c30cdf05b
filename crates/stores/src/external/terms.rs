//! A layout bound to a table: everything that its statements are made of.

use super::catalog::{ColumnDescription, TableDescription, ValueKind};
use super::layout::{Kind, Layout, Mapping, StatusWords};
use super::operand::{Operand, Resolver};
use super::state::{Builder, State};
use super::syntax::Syntax;
use super::time::{TimeFormat, Times, offset_minutes};
use crate::sql::dialect::Dialect;

/// SQL over a table with the alias `t`.
pub(crate) struct Terms {
    pub(crate) syntax: &'static Syntax,
    pub(crate) layout: Layout,
    /// The layout's columns, or those that hold a built-in layout's state.
    pub(crate) mapping: Mapping,
    /// Empty if the catalog was not read.
    pub(crate) description: TableDescription,
    pub(crate) times: Times,
    /// The table's quoted name.
    pub(crate) table: String,
    /// What identifies a row in marks.
    pub(crate) key: Operand,
    /// The message's id.
    pub(crate) id: Operand,
    pub(crate) order: Vec<Operand>,
    pub(crate) due: Vec<Operand>,
    pub(crate) state: State,
}

impl Terms {
    pub(crate) fn new(
        syntax: &'static Syntax,
        layout: &Layout,
        description: TableDescription,
        observed: Option<TimeFormat>,
    ) -> Self {
        let (dialect, mapping, rules) = (syntax.dialect, mapping_of(layout), &*layout.rules);
        let resolver = Resolver { dialect, description: &description };
        let (zone, configured) = (rules.time_zone.clone(), rules.time_format);
        let times = Times { dialect, zone, configured, observed };
        let truncates = layout.kind != Kind::Messaging;
        let holds_keys = layout.holds_keys();
        let mut state = Builder {
            syntax,
            resolver,
            times: &times,
            mapping: &mapping,
            rules,
            truncates,
            holds_keys,
        }
        .build();
        let mut id = resolver.value(&mapping.id);
        let is_indexed =
            |column: &ColumnDescription| description.led_by(column).any(|index| !index.is_partial);
        // Without an index, every mark would read the whole table.
        let key = match description.key() {
            Some(key) if !id.column.as_ref().is_some_and(is_indexed) => resolver.named(&key.name),
            _ => id.clone(),
        };
        match layout.kind {
            Kind::Messaging => id = resolver.named("id"),
            // The BabelQueue SDKs go by the status alone, even if `published_at` is set.
            Kind::BabelQueue => state.pending = "t.status = 'pending'".to_owned(),
            Kind::Mapped(_) => {}
        }
        let list = |setting: &Option<String>| {
            setting.as_deref().map(|setting| resolver.list(setting)).unwrap_or_default()
        };
        let (order, due) = (list(&mapping.order), list(&rules.due_at));
        let (table, layout) = (dialect.table(&mapping.table), layout.clone());
        Self { syntax, layout, mapping, description, times, table, key, id, order, due, state }
    }

    pub(crate) fn resolver(&self) -> Resolver<'_> {
        Resolver { dialect: self.syntax.dialect, description: &self.description }
    }

    /// Resolves an optional setting.
    pub(crate) fn value(&self, setting: &Option<String>) -> Option<Operand> {
        setting.as_deref().map(|setting| self.resolver().value(setting))
    }

    /// Why the layout cannot work on this table.
    pub(crate) fn faults(&self) -> Vec<String> {
        let mut faults = self.state.faults.clone();
        if self.syntax.dialect == Dialect::Sqlite {
            if self.times.zone.as_deref().is_some_and(|zone| offset_minutes(zone).is_none()) {
                faults.push("on SQLite, time_zone must be UTC or an offset".to_owned());
            }
            return faults;
        }
        let due = self.due.iter().filter_map(|due| due.column.as_ref());
        faults.extend(due.filter(|due| !due.kind.is_time() && !due.kind.is_number()).map(|due| {
            format!("the column {} is no time or number: convert it in due_at", due.name)
        }));
        faults
    }

    /// Every column and expression that the layout names.
    pub(crate) fn operands(&self) -> Vec<Operand> {
        let mut all: Vec<_> =
            self.mapping.columns().map(|one| self.resolver().value(one)).collect();
        all.extend(self.order.iter().chain(&self.due).cloned());
        all
    }

    /// The columns to which the relay writes times.
    pub(crate) fn stamped(&self) -> Vec<ColumnDescription> {
        let Mapping { published_at, failed_at, quarantined_at, .. } = &self.mapping;
        let settings = [published_at, failed_at, quarantined_at];
        settings.into_iter().filter_map(|setting| self.value(setting)?.column).collect()
    }

    /// Whether the order columns alone leave no ties.
    pub(crate) fn is_order_unique(&self) -> bool {
        self.order.iter().any(|order| {
            order.sql == self.key.sql
                || order.is_rowid(self.syntax.dialect)
                || order.column.as_ref().is_some_and(|column| self.description.is_key(column))
        })
    }

    /// What orders rows that are equal in the order columns.
    pub(crate) fn tie_break(&self) -> &Operand {
        if self.id.name.is_some() { &self.id } else { &self.key }
    }

    /// What rows are sorted by. Empty without an order column.
    pub(crate) fn sort(&self) -> Vec<String> {
        let has_ties = !self.order.is_empty() && !self.is_order_unique();
        let all = self.order.iter().chain(has_ties.then(|| self.tie_break()));
        all.map(|operand| operand.sql.clone()).collect()
    }

    /// The condition that a row's due times have passed, if it has any.
    pub(crate) fn is_due(&self) -> Option<String> {
        let passed = |due: &Operand| self.times.has_passed(&due.sql, due.column.as_ref());
        let all: Vec<String> = self.due.iter().map(passed).collect();
        (!all.is_empty()).then(|| all.join(" AND "))
    }

    /// Whether rows that can never be published are passed over if the table cannot record that.
    pub(crate) fn skips(&self) -> bool {
        let status = self.state.status.as_ref();
        self.layout.rules.skip_unpublishable || status.is_some_and(|status| status.unfit.is_some())
    }

    /// An expression as text.
    pub(crate) fn text(&self, value: &str) -> String {
        (self.syntax.cast)(value, "text")
    }

    /// The message's id as text. Sixteen bytes are a UUID.
    pub(crate) fn id_text(&self) -> String {
        let id = &self.id.sql;
        match (self.syntax.dialect, self.id.kind()) {
            (Dialect::Postgres, Some(ValueKind::Bytes)) => format!(
                "CASE length({id}) WHEN 16 THEN encode({id}, 'hex')::uuid::text \
                                   ELSE encode({id}, 'hex') END"
            ),
            _ => (self.syntax.typed)(id, "text"),
        }
    }

    /// The message's topic.
    pub(crate) fn topic(&self) -> String {
        let text = |value: &str| (self.syntax.typed)(value, "text");
        let prefix = self.syntax.dialect.literal(&self.mapping.topic_prefix);
        let topic = self.value(&self.mapping.topic);
        topic.map_or_else(|| text(&prefix), |topic| format!("{prefix} || {}", text(&topic.sql)))
    }
}

/// The columns that hold a row's state, for any layout.
fn mapping_of(layout: &Layout) -> Mapping {
    let some = |name: &str| Some(name.to_owned());
    let built_in = |key: &str| Mapping {
        table: layout.table().to_owned(),
        id: key.to_owned(),
        order: some(key),
        published_at: some("published_at"),
        ..Mapping::default()
    };
    match &layout.kind {
        Kind::Messaging => Mapping {
            source: some("source"),
            body: "data".to_owned(),
            quarantined_at: some("quarantined_at"),
            quarantine_reason: some("quarantine_reason"),
            ..built_in("seq")
        },
        Kind::BabelQueue => Mapping {
            topic: some("queue"),
            body: "body".to_owned(),
            status: some("status"),
            words: StatusWords { failed: "parked".to_owned(), ..StatusWords::default() },
            attempts: some("attempts"),
            last_error: some("last_error"),
            failed_at: some("failed_at"),
            ..built_in("id")
        },
        Kind::Mapped(mapping) => Mapping::clone(mapping),
    }
}
