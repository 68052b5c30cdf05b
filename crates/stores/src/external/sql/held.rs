//! The condition that no quarantined row holds a row back.

use super::Reading;
use crate::external::terms::Terms;

impl Terms {
    /// `None` if quarantined rows hold nothing back. [`Reading::Key`] evaluates no expression, and
    /// so may get none.
    pub(super) fn is_unheld(&self, reading: Reading) -> Option<String> {
        if reading == Reading::Key && self.key_column().is_none() {
            return None;
        }

        let holding = format!("FROM {} t WHERE {}", self.table, self.state.holding.as_ref()?);
        let key = self.value(&self.mapping.key)?;
        let text = format!("coalesce({}, '')", self.text(&key.sql));

        // DISTINCT makes MySQL read the keys once, even if they are too long for it to index.
        let held =
            format!("SELECT h.held_key FROM (SELECT DISTINCT {text} AS held_key {holding}) h");
        let is_unheld = format!("{text} = '' OR {text} NOT IN ({held})");

        Some(match key.name {
            Some(_) => format!("({is_unheld})"),
            // An expression can fail on a row, so it is evaluated only while some key is held, and
            // only on pending rows. Without CASE, the planner may test the conditions in any order.
            None => format!(
                "(NOT EXISTS (SELECT 1 {holding}) OR CASE WHEN {} THEN {is_unheld} ELSE {} END)",
                self.state.pending, self.syntax.yes
            ),
        })
    }

    /// The same as a filter.
    pub(crate) fn unheld(&self, reading: Reading) -> String {
        self.is_unheld(reading).map(|condition| format!(" AND {condition}")).unwrap_or_default()
    }

    /// The message's key, unless it has none or that is an expression.
    pub(super) fn key_column(&self) -> Option<String> {
        self.value(&self.mapping.key).filter(|key| key.name.is_some()).map(|key| key.sql)
    }
}
