//! The in-memory [`ScheduleStore`].

use async_trait::async_trait;

use super::delivery::MemoryDeliveries;
use super::lines::release;
use super::tables::DeliveryTables;
use crate::error::Result;
use crate::store::delivery::{
    DeliveryRow, NewTick, ScheduleChange, ScheduleResults, ScheduleRow, ScheduleState,
    ScheduleStore, TickResult, Transition,
};
use crate::time::Timestamp;

#[async_trait]
impl ScheduleStore for MemoryDeliveries {
    async fn read_schedules(&self, schedules: &[(&str, i64)]) -> Result<Vec<ScheduleState>> {
        let (state, now) = self.lock()?;
        let tables = &state.deliveries;
        let read = |&(name, line): &(&str, i64)| ScheduleState {
            now,
            row: ScheduleRow {
                name: name.to_owned(),
                ..tables.schedules.get(name).cloned().unwrap_or_default()
            },
            results: tables.schedule_results.get(name).cloned().unwrap_or_default(),
            pending: tables.line(Some(line), 0).next().map(|row| DeliveryRow {
                is_applied: state.applied_at(row).is_some(),
                ..tables.read(row, 0, now)
            }),
        };
        Ok(schedules.iter().map(read).collect())
    }

    async fn change_schedule(&self, change: &ScheduleChange) -> Result<bool> {
        let (mut state, now) = self.lock()?;
        let (tables, name) = (&mut state.deliveries, &change.row.name);
        if tables.schedules.get(name).map_or(0, |row| row.version) != change.expected_version {
            return Ok(false);
        }
        if let Some(tick @ NewTick { message, line, sent_at, replaces }) = &change.tick {
            if let Some(old) = replaces {
                if !tables.ready.contains(&old.seq) || tables.rows[&old.seq].run_at != old.run_at {
                    return Ok(false);
                }
                tables.apply(&Transition::Supersede.of(&tables.rows[&old.seq]), now);
            }
            let mut row = DeliveryRow {
                subscriber: name.clone(),
                queue: name.clone(),
                line: Some(*line),
                sent_at: *sent_at,
                names: message.into(),
                headers: b"{}".into(),
                body_bytes: message.body().len() as u64,
                body: message.body().clone(),
                ..DeliveryRow::default()
            };
            if let Some(inheritance) = tick.inheritance() {
                release(&mut row, &inheritance, now);
            }
            tables.push(row, now);
        }
        tables.schedules.insert(name.clone(), change.row.clone());
        Ok(true)
    }

    async fn remove_schedule(&self, name: &str) -> Result<()> {
        let tables = &mut self.lock()?.0.deliveries;
        tables.schedules.remove(name);
        tables.schedule_results.remove(name);
        Ok(())
    }
}

impl DeliveryTables {
    pub(super) fn record_tick(&mut self, name: &str, result: &TickResult, now: Timestamp) {
        if !self.schedules.contains_key(name) {
            return;
        }

        let results = self.schedule_results.entry(name.to_owned()).or_default();
        if result.error.is_none() {
            *results = ScheduleResults { succeeded_at: Some(now), ..ScheduleResults::default() };
            return;
        }

        results.failed_at = Some(now);
        results.error.clone_from(&result.error);
        if result.gives_up {
            results.gave_up_at = Some(now);
        }
    }
}
