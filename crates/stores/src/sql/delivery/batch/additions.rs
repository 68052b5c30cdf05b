//! Reads the members that commands in the outbox will add to their batches.

use std::collections::{BTreeMap, BTreeSet};

use sendoff_core::Result;
use sendoff_core::barrier::MemberName;
use serde::Deserialize;

use super::barriers::commands;
use crate::sql::delivery::statement::Sql;
use crate::sql::delivery::{Deliveries, Purpose, fan_out};
use crate::sql::value::Fields;

/// Each claim may repeat the read, so a batch's commands are read only up to this size.
const BYTES_MAX: usize = 512 << 10;
/// A smaller command counts as this size, which also bounds their number.
const COMMAND_BYTES_MIN: usize = 1 << 10;
const BATCHES_AT_ONCE: usize = 50;

/// What waits to be added to one batch.
pub(super) enum Additions {
    These(BTreeSet<String>),
    TooManyToRead,
}

impl Additions {
    pub(super) fn may_include(&self, id: &str) -> bool {
        match self {
            Self::These(ids) => ids.contains(id),
            Self::TooManyToRead => true,
        }
    }

    fn parse(rows: Vec<Fields>) -> Self {
        #[derive(Deserialize)]
        struct Body {
            members: Vec<MemberName>,
        }

        let mut ids = BTreeSet::new();
        for mut row in rows {
            let Some(body) = row.maybe_bytes() else { return Self::TooManyToRead };

            // The relay will refuse a malformed command, so that one adds nobody.
            if let Ok(Body { members }) = serde_json::from_slice(&body) {
                ids.extend(members.iter().filter_map(MemberName::as_text).map(str::to_owned));
            }
        }
        Self::These(ids)
    }
}

impl Deliveries {
    pub(super) async fn additions<'a>(
        &self,
        batches: BTreeSet<&'a str>,
    ) -> Result<BTreeMap<&'a str, Additions>> {
        let mut all = BTreeMap::new();
        for batches in Vec::from_iter(batches).chunks(BATCHES_AT_ONCE) {
            let queries = batches
                .iter()
                .map(|batch| self.dialect.statement(|sql| bodies(sql, batch)))
                .collect();
            let results = self.database.read(Purpose::Work, queries).await?;
            all.extend(batches.iter().copied().zip(results.into_iter().map(Additions::parse)));
        }
        Ok(all)
    }
}

/// Returns each command's body, or nulls if the commands are too large together.
fn bodies(sql: &Sql, batch: &str) -> String {
    let body = fan_out::body(sql);
    let size = format!("{}(octet_length({body}), {COMMAND_BYTES_MIN})", sql.greatest());
    let rows_max = BYTES_MAX / COMMAND_BYTES_MIN + 1;

    let places = commands(sql, &sql.text(batch), &["create", "grow", "add"]);
    let sizes = Vec::from_iter(places.iter().map(|rows| {
        format!(
            "SELECT seq, size FROM (SELECT o.seq, {size} AS size FROM {rows} LIMIT {rows_max}) p"
        )
    }));

    format!(
        "SELECT CASE WHEN c.total <= {BYTES_MAX} THEN (SELECT {body} FROM {} WHERE o.seq = c.seq) END
           FROM (SELECT seq, sum(size) OVER () AS total FROM ({}) s) c",
        fan_out::outbox(sql),
        sizes.join(" UNION ALL "),
    )
}
