//! Reads members' late outcomes on MySQL and SQLite. PostgreSQL's `barrier_late` has the same rule.

use std::collections::BTreeMap;

use sendoff_core::Result;
use sendoff_core::barrier::{BarrierId, MemberName, Outcome};
use sendoff_core::store::delivery::BatchCommand;

use super::barriers::{has_succeeded, member_value, value_of};
use crate::sql::delivery::statement::{Param, Sql};
use crate::sql::delivery::{Deliveries, Purpose};

impl Deliveries {
    pub(crate) async fn late_outcomes(
        &self,
        id: &BarrierId,
        members: &[MemberName],
    ) -> Result<BTreeMap<MemberName, Outcome>> {
        // A message's id is always text.
        let names = Vec::from_iter(members.iter().filter_map(MemberName::as_text));

        let mut late = BTreeMap::new();
        for names in names.chunks(BatchCommand::MEMBERS_MAX) {
            for mut row in self.query(Purpose::Inspect, |sql| select(sql, id, names)).await? {
                if let Some(outcome) = row.maybe_text()? {
                    late.insert(MemberName::new(row.text()?)?, Outcome::decode(&outcome));
                }
            }
        }
        Ok(late)
    }
}

/// Returns each late outcome, or null, and the member's name.
fn select(sql: &Sql, id: &BarrierId, names: &[&str]) -> String {
    let no = value_of(sql, "b.no", &sql.text(id.tenant()), &sql.text(id.id()));
    let late = format!(
        "CASE WHEN {} THEN NULL ELSE nullif(coalesce(m.final_outcome, m.last_failure), m.outcome) END",
        has_succeeded(sql)
    );
    format!(
        "SELECT {}, w.id FROM (SELECT v.id, {no} AS no FROM {} {}) w",
        member_value(sql, &late, "w.no", "w.id"),
        sql.table([("id", Param::texts(names.iter().copied()))]),
        sql.fence(),
    )
}
