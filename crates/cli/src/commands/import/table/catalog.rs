//! Reads a table's definition and a bounded sample of its rows. Nothing is locked or written.

use std::collections::BTreeSet;

use sendoff_core::store::{Cell, ExternalRow};
use sendoff_core::{Error, ErrorKind};
use sendoff_stores::ValueKind;

use super::checks::{allowed_values, without_backslashes};
use super::column::{Column, SECOND, day, instant};
use super::dialect::{Dialect, setting_name};
use super::survey::{Index, Neighbor, Survey};
use super::{OPERATION, open};
use crate::configuration::Configuration;
use crate::exit::{Exit, Failure};
use crate::layout::Table;
use crate::store;

/// The rows sampled at each end of the primary key, and among the pending ones.
pub(super) const ROWS: usize = 250;
/// How much of a value is sampled.
const CHARS: usize = 4_096;

/// A table in the catalog.
struct Listed {
    schema: String,
    name: String,
    is_visible: bool,
    is_partitioned: bool,
}

pub(super) async fn read(configuration: &Configuration, name: &str) -> Result<Survey, Failure> {
    let dialect = Dialect::of(store::named(configuration)?);
    // The catalog can be read through any layout.
    let any = open(configuration, [("name", "debezium")])?;
    let listed = find(&any, dialect, name).await?;
    let mut survey = Survey {
        dialect,
        schema: (!listed.is_visible).then(|| listed.schema.clone()),
        name: listed.name.clone(),
        columns: Vec::new(),
        indexes: Vec::new(),
        predicates: Vec::new(),
        is_view: false,
        is_partitioned: listed.is_partitioned,
        has_rowid: false,
        today: String::new(),
        now: 0,
        neighbors: neighbors(&any, dialect, &listed).await?,
    };
    let name = survey.qualified(setting_name);
    let table = open(configuration, [("name", "debezium"), ("table", name.as_str())])?;
    describe(&table, &mut survey).await?;
    sample_ends(&table, &mut survey).await?;
    // A SQLite column needs no type.
    for column in survey.columns.iter_mut().filter(|column| column.type_name.is_empty()) {
        let first = column.present().chain(column.default.as_deref()).next();
        let is_number = first.is_some_and(|value| value.parse::<i64>().is_ok());
        column.kind = if is_number { ValueKind::BigInteger } else { ValueKind::Text };
    }
    Ok(survey)
}

fn text(row: &ExternalRow, column: &str) -> String {
    String::from_utf8_lossy(&row.payload(column)).into_owned()
}

async fn list(table: &Table, dialect: Dialect, condition: &str) -> Result<Vec<Listed>, Error> {
    let sql = format!(
        "SELECT * FROM ({}) t WHERE {condition} ORDER BY visible DESC, space, name LIMIT 1000",
        dialect.tables()
    );
    let rows = table.backend.select(&sql).await?;
    let listed = |row| Listed {
        schema: text(row, "space"),
        name: text(row, "name"),
        is_visible: text(row, "visible") == "1",
        is_partitioned: text(row, "kind") == "p",
    };
    Ok(rows.iter().map(listed).collect())
}

/// Finds a table whose name may be quoted, qualified, or in the wrong case.
async fn find(table: &Table, dialect: Dialect, typed: &str) -> Result<Listed, Failure> {
    let bare = typed.replace(['"', '`'], "");
    let last = bare.split_once('.').map_or(bare.as_str(), |(_, name)| name);
    let names = [typed, &bare, last].map(|name| format!("lower({})", dialect.literal(name)));
    let mut found = list(table, dialect, &format!("lower(name) IN ({})", names.join(", "))).await?;
    let rank = |one: &Listed| {
        let full = format!("{}.{}", one.schema, one.name);
        // On MySQL, another schema is another database.
        let is_near = one.is_visible || dialect == Dialect::Postgres;
        [
            one.is_visible && (one.name == typed || one.name == bare),
            full == bare,
            one.is_visible && one.name.eq_ignore_ascii_case(&bare),
            full.eq_ignore_ascii_case(&bare),
            is_near && one.name.eq_ignore_ascii_case(&bare),
        ]
        .iter()
        .position(|matches| *matches)
    };
    let best = found.iter().filter_map(rank).min();
    found.retain(|one| best.is_some() && rank(one) == best);
    if found.len() == 1 {
        return Ok(found.remove(0));
    }
    let mut detail = format!("several tables are named {typed}");
    if found.is_empty() {
        detail = format!("there is no table {typed}");
        let like = "visible = 1 AND (lower(name) LIKE '%outbox%' OR lower(name) LIKE '%event%')";
        found = list(table, dialect, like).await?;
    }
    let names: Vec<_> = found.iter().take(10).map(|t| format!("{}.{}", t.schema, t.name)).collect();
    let advice = match names.is_empty() {
        true => "check the name and the database".to_owned(),
        false => format!("did you mean {}?", names.join(" or ")),
    };
    let error = Error::new(ErrorKind::NotFound, OPERATION).detail(detail).advice(advice);
    Err(Failure::with_exit(Exit::Schema, error))
}

async fn neighbors(table: &Table, dialect: Dialect, own: &Listed) -> Result<Vec<Neighbor>, Error> {
    let like =
        ["%offset%", "%position%", "%checkpoint%", "%cursor%", "last%", "outboxid", "outbox_id"]
            .map(|pattern| format!("lower(field) LIKE '{pattern}'"));
    let (columns, like) = (dialect.columns(&own.schema), like.join(" OR "));
    let sql = format!("SELECT * FROM ({columns}) c WHERE {like} ORDER BY name, field LIMIT 2000");
    let mut rows = table.backend.select(&sql).await?;
    rows.retain(|row| text(row, "name") != own.name);
    let neighbor = |rows: &[ExternalRow]| Neighbor {
        name: text(&rows[0], "name"),
        columns: rows.iter().map(|row| text(row, "field")).collect(),
    };
    Ok(rows.chunk_by(|a, b| a.get("name") == b.get("name")).map(neighbor).collect())
}

async fn describe(table: &Table, survey: &mut Survey) -> Result<(), Error> {
    let dialect = survey.dialect;
    let description = table.backend.describe_table().await?;
    let qualified = survey.qualified(|part| dialect.name(part));
    if let Some(sql) = dialect.predicates(&survey.name, &qualified) {
        let rows = table.backend.select(&sql).await?;
        survey.predicates = rows.iter().map(|row| text(row, "predicate")).collect();
    }
    let sql = dialect.definition(&survey.name, &qualified);
    // MySQL shows a definition only to users with a privilege on the whole table.
    let rows = table.backend.select(&sql).await.unwrap_or_default();
    let mut definition: String = rows.iter().map(|row| text(row, "create table") + "\n").collect();
    if dialect == Dialect::MySql {
        definition = without_backslashes(&definition);
    }
    survey.is_view = description.storage == "view";
    survey.has_rowid = dialect == Dialect::Sqlite
        && !definition.is_empty()
        && !definition.rsplit(')').next().is_some_and(|end| end.to_lowercase().contains("rowid"));
    for column in description.columns {
        let mut labels = column.labels;
        if labels.is_empty() {
            labels = allowed_values(&definition, &column.name);
        }
        survey.columns.push(Column {
            default: column.default.map(|value| normalized(column.kind, value)),
            name: column.name,
            type_name: column.type_name,
            kind: column.kind,
            nullable: column.nullable,
            is_serial: column.is_serial,
            labels,
            values: Vec::new(),
        });
    }
    survey.indexes.extend(description.indexes.into_iter().map(|index| Index {
        columns: index.columns,
        is_unique: index.is_unique,
        is_primary: index.is_primary,
        is_partial: index.is_partial,
    }));
    Ok(())
}

/// Spells booleans alike on every database.
fn normalized(kind: ValueKind, value: String) -> String {
    match (kind, value.to_lowercase().as_str()) {
        (ValueKind::Boolean, "0" | "false" | "b'0'") => "false".to_owned(),
        (ValueKind::Boolean, "1" | "true" | "b'1'") => "true".to_owned(),
        _ => value,
    }
}

async fn sample_ends(table: &Table, survey: &mut Survey) -> Result<(), Error> {
    // Only the primary key is known to give an order without a scan.
    let key: Vec<_> = survey.primary_key().iter().map(|name| survey.dialect.name(name)).collect();
    if key.is_empty() {
        return sample(table, survey, "").await;
    }
    for way in ["ASC", "DESC"] {
        let order = format!("ORDER BY t.{} {way}", key.join(&format!(" {way}, t.")));
        sample(table, survey, &order).await?;
    }
    Ok(())
}

/// Adds up to [`ROWS`] rows to the sample. `clause` chooses them.
pub(super) async fn sample(table: &Table, survey: &mut Survey, clause: &str) -> Result<(), Error> {
    let dialect = survey.dialect;
    let selected = survey.columns.iter().enumerate();
    let selected = selected.map(|(at, one)| format!("{} AS c{at}", dialect.sample(one, CHARS)));
    let (selected, from) =
        (selected.collect::<Vec<_>>().join(", "), survey.qualified(|part| dialect.name(part)));
    let known = |row: usize| survey.columns.iter().map(|one| one.values[row].clone()).collect();
    let mut seen: BTreeSet<Vec<_>> = (0..survey.rows()).map(known).collect();
    let sql = format!("SELECT {selected} FROM {from} t {clause} LIMIT {ROWS}");
    for row in table.backend.select(&sql).await? {
        let value = |(at, column): (usize, &Column)| {
            let name = format!("c{at}");
            let is_null = row.get(&name).is_none_or(|cell| *cell == Cell::Null);
            (!is_null).then(|| normalized(column.kind, text(&row, &name)))
        };
        let values: Vec<_> = survey.columns.iter().enumerate().map(value).collect();
        if seen.insert(values.clone()) {
            survey.columns.iter_mut().zip(values).for_each(|(to, value)| to.values.push(value));
        }
    }
    let now = table.backend.select("SELECT CAST(CURRENT_TIMESTAMP AS CHAR(40)) AS moment").await?;
    let now = now.first().map(|row| text(row, "moment")).unwrap_or_default();
    day(&now).unwrap_or_default().clone_into(&mut survey.today);
    // MySQL and SQLite leave out the fraction.
    survey.now = instant(&now).unwrap_or_default() + SECOND;
    Ok(())
}
