//! Runs a barrier's probe and acknowledges what it finds, one page per transaction.

use mysql_async::prelude::Queryable;
use sendoff_core::barrier::{Ack, AckedBatch, Answer, BarrierId, KeyProbe, Probe, plain};
use sendoff_core::{ErrorKind, Result};
use tokio::sync::mpsc;

use crate::mysql::executor::{Executor, Row};
use crate::mysql::fields::fields;
use crate::mysql::sql::barrier as sql;
use crate::mysql::store::MySqlStore;
use crate::sql::barrier::probe::{self, PAGE_ROWS, PROBE_TIME, PROBING};
use crate::sql::value::Fields;

impl MySqlStore {
    pub(super) async fn probe(
        &self,
        id: &BarrierId,
        probe: Probe,
        at_deadline: bool,
    ) -> Result<Answer<AckedBatch>> {
        let take = |acks| self.ack_probed(id, acks);
        match probe {
            Probe::Keys(prefix) => {
                KeyProbe::run(self.keys.as_ref(), id, &prefix, at_deadline, take).await
            }
            Probe::Sql(query) => probe::run(|pages| self.query_probe(query, pages), take).await,
        }
    }

    async fn ack_probed(&self, id: &BarrierId, acks: Vec<Ack>) -> Result<Answer<AckedBatch>> {
        let input = (id, acks);
        let acked = self.write_barrier(PROBING, &input, |ledger, (id, acks)| {
            Box::pin(plain::ack_probed(ledger, id, acks.clone()))
        });
        let (batch, answer) = acked.await?;
        if let Ok(acked) = &answer {
            self.record_evidence(&batch, &acked.answers).await;
        }
        Ok(answer)
    }

    /// Runs the query on a read-only connection of its own, which is closed afterwards.
    async fn query_probe(&self, query: String, pages: mpsc::Sender<Vec<Fields>>) -> Result<()> {
        let mut connection = self.admin.dedicated(PROBING).await?;
        // Closing the connection does not stop a query, so the server has a limit too.
        connection.command(&sql::probe_session(PROBE_TIME.as_secs() + 1)).await?;
        let read = connection.call(|conn| {
            Box::pin(async move {
                // A prepared statement cannot be followed by a second one.
                let statement = conn.prep(query).await?;
                if statement.num_columns() == 0 {
                    return Ok(false);
                }
                let (mut rows, mut page) = (conn.exec_iter(&statement, ()).await?, Vec::new());
                while let Some(row) = rows.next().await? {
                    page.push(fields(Row::from_driver(row)));
                    if page.len() == PAGE_ROWS
                        && pages.send(std::mem::take(&mut page)).await.is_err()
                    {
                        break;
                    }
                }
                // The receiver is gone if the barrier refused a page.
                let _ = pages.send(page).await;
                Ok(true)
            })
        });
        let timed_out = || probe::timed_out(self.admin.address.as_str());
        match tokio::time::timeout(PROBE_TIME, read).await.map_err(|_| timed_out())? {
            Ok(true) => Ok(()),
            Err(error) if error.kind() == ErrorKind::Timeout => Err(timed_out()),
            Err(error) if error.kind() != ErrorKind::ReadOnly => Err(error),
            Ok(false) | Err(_) => Err(probe::not_a_query()),
        }
    }
}
