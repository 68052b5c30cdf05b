//! An entry of `[tenant.NAME.schedule]` in `host.toml`.

use sendoff_script::host::Cron;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
#[serde(
    expecting = "expected a cron expression, or a table with cron and optionally zone and make_up"
)]
pub(super) enum ScheduleEntry {
    Expression(String),
    Table { cron: String, zone: Option<String>, make_up: Option<bool> },
}

impl ScheduleEntry {
    pub(super) fn cron(&self) -> Result<Cron, sendoff_core::Error> {
        match self {
            Self::Expression(cron) => cron.parse(),
            Self::Table { cron, zone, make_up } => {
                let mut cron = cron.parse::<Cron>()?;
                if let Some(makes_up) = make_up {
                    cron = cron.make_up(*makes_up);
                }

                match zone {
                    Some(zone) => cron.in_zone(zone),
                    None => Ok(cron),
                }
            }
        }
    }
}
