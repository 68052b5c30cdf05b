//! The in-memory [`ScheduleStore`].

use async_trait::async_trait;

use super::delivery::MemoryDeliveries;
use crate::error::Result;
use crate::store::delivery::{
    DeliveryRow, NewTick, ScheduleChange, ScheduleRow, ScheduleState, ScheduleStore, Transition,
};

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
        if let Some(NewTick { message, line, sent_at, replaces }) = &change.tick {
            if let Some(old) = replaces {
                if !tables.ready.contains(&old.seq) || tables.rows[&old.seq].run_at != old.run_at {
                    return Ok(false);
                }
                tables.apply(&Transition::Supersede.of(old), now);
            }
            let row = DeliveryRow {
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
            tables.push(row, now);
        }
        tables.schedules.insert(name.clone(), change.row.clone());
        Ok(true)
    }

    async fn remove_schedule(&self, name: &str) -> Result<()> {
        self.lock()?.0.deliveries.schedules.remove(name);
        Ok(())
    }
}
