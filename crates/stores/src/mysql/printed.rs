//! The migrations as SQL for other tools.
//!
//! It has no compound statements, which clients could run only with `DELIMITER`. All that depends on
//! `mysql.trigger` is in one version.

use sendoff_core::Result;

use super::sql::schema::{self as sql, MIGRATIONS, TRIGGER_VERSION};
use super::sql::trigger::{self, STAND_IN, TRIGGER, drop_if_exists};
use crate::printed;
use crate::schema::checksum;

pub(super) fn migrations(has_trigger: bool, from: u32) -> Result<Vec<String>> {
    let versions = (1..).zip(MIGRATIONS).map(|(version, text)| {
        let mut statements = Vec::new();
        statements.extend((version == 1).then(|| sql::VERSION_TABLE.to_owned()));
        match sql::around_trigger(text) {
            Some((before, after)) => statements.extend(printed::split(&[before, after].concat())),
            None => statements.extend(printed::split(text)),
        }
        if version == TRIGGER_VERSION {
            statements.extend(if has_trigger { with_trigger() } else { without_trigger(from) });
        }
        statements.push(sql::record(version, &checksum(text)));
        statements
    });
    printed::format("MySQL", &versions.collect::<Vec<_>>(), from)
}

fn with_trigger() -> Vec<String> {
    vec![
        format!(
            "-- A stand-in keeps ids unique while the trigger is replaced.\n{}",
            drop_if_exists(STAND_IN)
        ),
        trigger::create_simple_stand_in(),
        drop_if_exists(TRIGGER),
        trigger::create(true),
        trigger::drop(STAND_IN),
    ]
}

fn without_trigger(from: u32) -> Vec<String> {
    let mut statements = trigger::add_index_if_missing();
    // A new database has no trigger, and the account may lack the privilege to drop one.
    statements.extend((from > 0).then(|| drop_if_exists(TRIGGER)));
    statements
}
