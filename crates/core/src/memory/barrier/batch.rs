//! Applies a batch's commands.

use std::collections::BTreeMap;

use crate::barrier::{Answer, BarrierAdmin, BarrierId, plain};
use crate::error::Result;
use crate::memory::store::MemoryStore;
use crate::store::delivery::{BatchAction, BatchCommand};

impl MemoryStore {
    pub(in crate::memory) async fn apply_batch(
        &self,
        command: &BatchCommand,
    ) -> Result<Answer<()>> {
        if command.action == BatchAction::Report {
            return self.apply_report(command).await;
        }
        let mut transaction = self.begin();
        let mut ledger = transaction.ledger().await?;
        let marks = ledger.marks();
        let done = plain::extend(&mut ledger, command).await;
        let answer = ledger.end(marks, done)?;
        transaction.commit().await.map(|()| answer)
    }

    async fn apply_report(&self, command: &BatchCommand) -> Result<Answer<()>> {
        let mut children = Vec::new();
        for id in &command.members {
            let parent =
                self.barrier_status(&BarrierId::new(id)?).await?.and_then(|status| status.parent);
            children.extend(parent.filter(|parent| parent.id == command.batch).map(|_| id.clone()));
        }
        let key = |id: &String| (command.batch.clone(), id.clone());
        let result = |id: &String| {
            Some((
                id.clone(),
                self.shared.lock().deliveries.results.get(&key(id))?.values().next()?.clone(),
            ))
        };
        let acks = command
            .acks(BTreeMap::from_iter(command.members.iter().filter_map(result)), &children)?;

        let mut transaction = self.begin();
        let mut ledger = transaction.ledger().await?;
        let marks = ledger.marks();
        let done = plain::report(&mut ledger, command, &acks).await;
        let answer = ledger.end(marks, done)?;
        transaction.commit().await?;
        if let Ok(acked) = &answer {
            self.record_evidence(&acks, &acked.answers).await;
        }

        let tables = &mut self.shared.lock().deliveries;
        for id in command.members.iter().filter(|_| command.is_final()) {
            if !tables.rows.values().any(|row| row.names.id == *id && row.give_up.is_none()) {
                tables.results.remove(&key(id));
            }
        }
        Ok(answer.map(drop))
    }
}
