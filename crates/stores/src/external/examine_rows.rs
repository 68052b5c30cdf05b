//! Diagnostics that read a layout's rows, to find what would stall, skip, repeat or shuffle them.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_core::store::{Cell, ExternalRow, Finding, Grade};
use sendoff_core::text::counted;

use super::catalog::{ColumnDescription, TableDescription, ValueKind};
use super::hidden::{self, HiddenRows};
use super::layout::{Kind, Sharing, StatusWords};
use super::names::printable;
use super::operand::Operand;
use super::plan;
use super::preview::preview;
use super::refusal::is_zone_unknown;
use super::sql::Reading;
use super::state::Status;
use super::table::{Driver, Plan, VERIFYING, is_transient};
use super::terms::Terms;
use crate::sql::dialect::Dialect;

/// How long the search for hidden rows may take.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);

/// Parts of the names that programs give to due times.
const DUE_NAMES: [&str; 11] = [
    "available",
    "schedule",
    "notbefore",
    "nextattempt",
    "nextretry",
    "nexttry",
    "retryat",
    "dueat",
    "runat",
    "visible",
    "enqueuetime",
];

pub(crate) async fn examine(
    driver: &dyn Driver,
    description: &TableDescription,
    findings: &mut Vec<Finding>,
) -> Result<()> {
    let plan = plan::current(driver).await?;
    let Some(terms) = &plan.terms else { return Ok(()) };
    findings.extend(plan.refusals.iter().cloned());

    let rows = Rows { driver, terms };
    if plan.refusals.iter().all(|refusal| refusal.check != "order") {
        findings.push(rows.order().await?);
    }
    // A mark in any other kind of table might not be rolled back.
    let is_view = description.storage == "view" && terms.syntax.dialect == Dialect::Postgres;
    if is_view || ["table", "unlogged"].contains(&description.storage.as_str()) {
        findings.extend(rows.marks(&plan).await?);
    }
    let hidden = hidden::search(driver, None, SEARCH_TIME_MAX).await?;
    findings.push(rows.status(&hidden).await?);
    if matches!(terms.layout.kind, Kind::Mapped(_)) {
        findings.extend(rows.filter().await?);
        findings.extend(rows.publish_time(&hidden));
        findings.extend(rows.ignored_due_times().await?);
        findings.extend(assumed_unit(terms));
        findings.extend(rows.time_zone().await?);
        findings.extend(rows.messages().await?);
    }
    Ok(())
}

struct Rows<'a> {
    driver: &'a dyn Driver,
    terms: &'a Terms,
}

impl Rows<'_> {
    async fn ask(&self, sql: String) -> Result<Vec<ExternalRow>> {
        self.driver.ask(VERIFYING, &sql, Vec::new()).await
    }

    /// Whether a query returns a row. One that an expression or a privilege fails finds none.
    async fn finds(&self, sql: String) -> Result<bool> {
        match self.ask(sql).await {
            Err(error) if is_transient(&error) => Err(error),
            rows => Ok(rows.is_ok_and(|rows| !rows.is_empty())),
        }
    }

    async fn order(&self) -> Result<Finding> {
        const CHECK: &str = "order";
        let terms = self.terms;
        let Some(last) = terms.order.last() else {
            return Ok(Finding::ok(CHECK, "no order column: order is not guaranteed"));
        };
        if terms.layout.sharing == Sharing::Rows {
            return Ok(Finding::ok(CHECK, "relays share the rows: order is not guaranteed"));
        }
        let order = terms.order.iter().map(Operand::shown).collect::<Vec<_>>().join(", ");
        let tie_break = terms.tie_break();
        let is_total =
            terms.is_order_unique() || tie_break.kind().is_some_and(ValueKind::is_number);
        let found = if self.is_random(last).await? {
            format!("{} holds random UUIDs, which shuffle the rows", last.shown())
        } else if !is_total
            && (last.column.as_ref().is_some_and(has_coarse_default) || self.has_ties().await?)
        {
            format!(
                "rows with the same {order}, such as those of one transaction, are published in \
                 order of {}, which may shuffle them",
                tie_break.shown()
            )
        } else {
            let found = format!("rows are published in order of {order}, one relay at a time");
            return Ok(Finding::ok(CHECK, found));
        };
        let serial = terms.description.columns.iter().find(|column| column.is_serial);
        let next = match (serial, terms.syntax.dialect) {
            (Some(serial), _) => format!("set `order` to {}", serial.name),
            (None, Dialect::Sqlite) => "set `order` to rowid".to_owned(),
            (None, _) => "add an identity or auto-increment column, and set `order` to it; if ids \
                          increase, add the id column to `order`"
                .to_owned(),
        };
        Ok(Finding::warning(CHECK, found, next))
    }

    async fn is_random(&self, operand: &Operand) -> Result<bool> {
        let kinds = [ValueKind::Uuid, ValueKind::Text, ValueKind::Bytes];
        if !operand.kind().is_some_and(|kind| kinds.contains(&kind)) {
            return Ok(false);
        }
        let rows = self.ask(self.terms.sample(std::slice::from_ref(&operand.sql))).await?;
        Ok(rows.iter().filter_map(|row| row.text("c0").ok()?).any(|value| {
            let digits = value.replace('-', "").into_bytes();
            digits.len() == 32 && digits.iter().all(u8::is_ascii_hexdigit) && digits[12] == b'4'
        }))
    }

    /// Whether rows of one message key agree in the order columns.
    async fn has_ties(&self) -> Result<bool> {
        let terms = self.terms;
        let key = terms.value(&terms.mapping.key).map(|key| terms.text(&key.sql));
        let values: Vec<_> = terms.order.iter().map(|order| order.sql.clone()).chain(key).collect();
        self.finds(terms.repeats(&values, &terms.state.scope)).await
    }

    /// Marks the next row, and rolls back. Without a row this still checks the privileges.
    async fn marks(&self, plan: &Plan) -> Result<Vec<Finding>> {
        const CHECK: &str = "marks";
        let rows = self.ask(self.terms.peek("", Reading::Key, 1)).await?;
        let key = rows.first().and_then(|row| row.get("seq")).cloned().unwrap_or(Cell::Null);
        let query = self.driver.table().parse(VERIFYING, &self.terms.still_pending())?;
        let params = vec![
            ("seq", key),
            ("error", Cell::Text("a test by doctor".to_owned())),
            ("hold", Cell::Text(String::new())),
        ];
        let statements = [Some(&plan.statements.published), plan.statements.quarantine.as_ref()];
        for (state, statement) in ["published", "quarantined"].into_iter().zip(statements) {
            let Some(statement) = statement.cloned() else { continue };
            let why = match self.driver.rehearse(statement, query.clone(), params.clone()).await {
                Ok((0 | 1, false)) => continue,
                Ok((0 | 1, true)) => "it is still pending afterwards".to_owned(),
                Ok((changed, _)) => format!("{changed} rows have its {}", self.terms.key.shown()),
                Err(error) if is_transient(&error) => {
                    let found = format!("not checked: {}", error.kind().as_str());
                    return Ok(vec![Finding::ok(CHECK, found)]);
                }
                Err(error) => error.to_string(),
            };
            let found = format!("a row cannot be marked as {state}: {why}");
            let next = "check the layout against the table's constraints, triggers and privileges";
            return Ok(vec![match state {
                "published" => Finding::failure(CHECK, found, next),
                _ => Finding::warning(CHECK, found, next),
            }]);
        }
        let found = match rows.is_empty() {
            true => "the table may be changed; no row is due to test its constraints on",
            false => "test marks on the next row succeeded and were rolled back",
        };
        Ok(vec![Finding::ok(CHECK, found)])
    }

    async fn filter(&self) -> Result<Option<Finding>> {
        let terms = self.terms;
        let matches_nothing = terms.layout.rules.filter.is_some()
            && !self.finds(terms.any(&terms.state.scope)).await?
            && self.finds(terms.any(terms.syntax.yes)).await?;
        Ok(matches_nothing.then(|| {
            Finding::warning(
                "filter",
                "the filter matches none of the table's rows",
                "check `filter`",
            )
        }))
    }

    async fn status(&self, hidden: &HiddenRows) -> Result<Finding> {
        const CHECK: &str = "status";
        let terms = self.terms;
        let status = terms.state.status.as_ref().filter(|_| terms.layout.rules.pending.is_none());
        if let Some(mut finding) = hidden.finding() {
            let known = status.map(|status| format!("{} AND {}", terms.state.scope, status.known));
            if let Some(known) = known.filter(|_| matches!(terms.layout.kind, Kind::Mapped(_)))
                && !self.finds(terms.any(&known)).await?
            {
                finding.grade = Grade::Failure;
            }
            return Ok(finding);
        }
        if let Some(finding) = status.and_then(|status| self.unknown_default(status)) {
            return Ok(finding);
        }
        let found = match (hidden.is_complete, hidden.rows_read) {
            (true, _) => "every row is pending, published or quarantined".to_owned(),
            (false, 0) => "not checked: no `status` or `published_at` shows published rows".into(),
            (false, rows) => format!(
                "none of the {} read is hidden; with an index on the status, all are checked",
                counted(rows, "row")
            ),
        };
        Ok(Finding::ok(CHECK, found))
    }

    fn unknown_default(&self, status: &Status) -> Option<Finding> {
        let column = status.column.column.as_ref().filter(|one| one.kind == ValueKind::Text)?;
        let default = column.default.as_deref().filter(|default| !default.contains('('))?;
        let StatusWords { pending, published, failed } = &status.words;
        let mut words = status.words.each_pending().chain([published.as_str(), failed]);
        let is_known = words.any(|word| match self.terms.syntax.dialect {
            Dialect::MySql => word.eq_ignore_ascii_case(default),
            _ => word == default,
        });
        let found =
            format!("{} defaults to {default}, but only `{pending}` is published", column.name);
        let next = "correct `status_words`, or say which rows to publish in `pending`";
        (!is_known).then(|| Finding::warning("status", found, next))
    }

    /// Finds publish times that something other than the relay sets.
    fn publish_time(&self, hidden: &HiddenRows) -> Option<Finding> {
        let Terms { mapping, layout, .. } = self.terms;
        let time = self.terms.value(&mapping.published_at)?;
        let column = time.column.as_ref().filter(|_| layout.rules.pending.is_none())?;
        let is_set = (column.nullable && column.kind.is_time() && column.default.is_some())
            || hidden.causes.iter().any(|cause| cause.column == time.shown());
        is_set.then(|| {
            Finding::warning(
                "published-at",
                format!(
                    "{} is set on unpublished rows, which are then never published",
                    column.name
                ),
                "say which rows to publish in `pending`",
            )
        })
    }

    /// Finds columns that look like due times, by their name or by their values.
    async fn ignored_due_times(&self) -> Result<Option<Finding>> {
        let (terms, mut names) = (self.terms, Vec::new());
        let rules = &terms.layout.rules;
        let mut used = terms.stamped();
        used.extend(terms.due.iter().filter_map(|due| due.column.clone()));
        for column in &terms.description.columns {
            let name = column.name.to_lowercase().replace('_', "");
            let may_be_time = column.kind.is_time()
                || (column.is_named_like_a_time()
                    && (column.kind.is_number() || terms.times.is_open(column)));
            if !may_be_time || used.contains(column) || rules.tests(&column.name) {
                continue;
            }
            let value = terms.resolver().named(&column.name).sql;
            let passed = terms.times.has_passed(&value, Some(column));
            let future = terms.any(&format!("{} AND NOT {passed}", terms.state.pending));
            let is_other = ["expir", "until", "creat", "occur", "updat"];
            if DUE_NAMES.iter().any(|part| name.contains(part))
                || (!is_other.iter().any(|part| name.contains(part)) && self.finds(future).await?)
            {
                names.push(column.name.as_str());
            }
        }
        Ok((!names.is_empty()).then(|| {
            Finding::warning(
                "due",
                format!("{} may be a due time, but rows are published at once", names.join(" or ")),
                "if so, name it in `due_at`",
            )
        }))
    }

    /// Warns of the zone in which times are written. An unknown zone of due times stops the relay.
    async fn time_zone(&self) -> Result<Option<Finding>> {
        let mut stamped = self.terms.stamped().into_iter();
        let Some(column) = stamped.find(|column| column.kind == ValueKind::LocalTime) else {
            return Ok(None);
        };

        Ok(is_zone_unknown(self.driver, self.terms).await?.then(|| {
            Finding::warning(
                "time-zone",
                format!("{} has no time zone, and is written in the server's", column.name),
                "set `time_zone` to the zone that the application writes; most ORMs use UTC",
            )
        }))
    }

    async fn messages(&self) -> Result<Option<Finding>> {
        const CHECK: &str = "messages";
        let terms = self.terms;
        let is_unique = terms.id.column.as_ref().is_some_and(|id| terms.description.is_key(id));
        let source = terms.value(&terms.mapping.source).map(|source| terms.text(&source.sql));
        let values: Vec<_> = std::iter::once(terms.id_text()).chain(source).collect();
        if !is_unique && self.finds(terms.repeats(&values, &terms.state.pending)).await? {
            return Ok(Some(Finding::failure(
                CHECK,
                format!(
                    "pending rows share their id ({}), so they look like duplicates",
                    terms.id.shown()
                ),
                "set `id` to a unique column, or choose among the rows with `filter`",
            )));
        }
        let rows = preview(self.driver, 20).await?.rows;
        let broken = rows.iter().find_map(|row| Some((&row.row, row.message.as_ref().err()?)));
        Ok(broken.map(|(row, why)| {
            let found = format!("row {} cannot be published: {why}", printable(row));
            Finding::warning(CHECK, found, "fix the row or the layout")
        }))
    }
}

/// Whether the default gives all rows of a transaction, or of a second, the same time.
fn has_coarse_default(column: &ColumnDescription) -> bool {
    let default = column.default.as_deref().unwrap_or_default().to_lowercase();
    ["now()", "current_timestamp", "current_timestamp()", "transaction_timestamp()"]
        .contains(&default.as_str())
}

fn assumed_unit(terms: &Terms) -> Option<Finding> {
    let column = terms.stamped().into_iter().find(|column| terms.times.is_assumed(column))?;
    let unit = terms.times.format(&column).as_str();
    let found = format!("no row shows the unit of {}, so it is written in {unit}", column.name);
    Some(Finding::warning("time-format", found, "set `time_format` in [layout]"))
}
