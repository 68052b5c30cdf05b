//! Keeps the rows that the old relay gave up on out of the new one's quarantine.

use sendoff_core::Error;

use super::draft::{DeadRows, Proposal};
use super::survey::Survey;
use crate::layout::Table;
use crate::output::counted;

/// Filters out the old dead rows that precede every pending one, so that the filter cannot match a
/// row that fails later. Notes the others.
pub(super) async fn exclude(
    table: &Table,
    survey: &Survey,
    proposal: &mut Proposal,
) -> Result<(), Error> {
    let Some(DeadRows { condition, unsent, old }) = proposal.dead.take() else { return Ok(()) };
    let (dialect, from) = (survey.dialect, survey.qualified(|part| survey.dialect.name(part)));
    let filter =
        proposal.values().find(|(key, _)| *key == "filter").map_or("1 = 1", |(_, sql)| sql);
    let rows = format!("FROM {from} t WHERE {condition} AND ({filter})");
    let old = old.filter(|_| !proposal.is_filter_given).and_then(|(is_old, order)| {
        Some((is_old, survey.columns.iter().find(|column| column.name == order)?))
    });
    let sql = match &old {
        None => format!("SELECT count(*) AS total {rows}"),
        Some((is_old, order)) => {
            let (name, last) = (dialect.name(&order.name), dialect.sample(order, 100));
            format!(
                "SELECT total, old_rows, {last} AS last_old FROM ( \
                   SELECT count(*) AS total, count(place) AS old_rows, max(place) AS {name} FROM ( \
                     SELECT CASE WHEN {is_old} AND ((SELECT min({name}) FROM {from} t WHERE {unsent}) \
                                                    <= {name}) IS NOT TRUE \
                                 THEN {name} END AS place {rows}) d) s"
            )
        }
    };
    let Some(row) = table.backend.select(&sql).await?.pop() else { return Ok(()) };
    let number = |name| row.integer(name).ok().flatten().unwrap_or(0).unsigned_abs();
    let (total, old_rows) = (number("total"), number("old_rows"));
    if let Some(((_, order), last)) = old.zip(row.text("last_old").ok().flatten()) {
        let (name, last) = (dialect.name(&order.name), dialect.value(order, &last));
        let rows = format!("{} that the old relay gave up on", counted(old_rows, "row"));
        proposal.exclude(&format!("{condition} AND {name} <= {last}"), &rows);
    }
    if total > old_rows {
        proposal.note(format!(
            "The table has {} with {condition}. Sendoff takes that for quarantine, so `relay --once` \
             exits with 3 until you use `sendoff messages requeue` or `discard`, or set `filter`.",
            counted(total - old_rows, "row")
        ));
    }
    Ok(())
}
