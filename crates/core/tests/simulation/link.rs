//! A relay's connection to the database: what each call costs and how it can fail.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use sendoff_core::memory::MemoryStore;
use sendoff_core::{Error, ErrorKind, Result};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::pipe::{Pipe, jittered};
use crate::process::Process;
use crate::trace::note;
use crate::world::seconds;

pub(crate) const CALL_TIMEOUT: Duration = seconds(10);

#[derive(Debug, Clone, Copy)]
pub(crate) struct LinkModel {
    /// The longest round trip.
    pub(crate) latency: Duration,
    /// The time to read or write one row.
    pub(crate) row_cost: Duration,
    /// Bytes per second, shared by a relay's calls.
    pub(crate) bandwidth: Option<usize>,
    /// Concurrent calls per relay. Further ones fail.
    pub(crate) connections: Option<usize>,
    pub(crate) notifies: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Call {
    Lease,
    Fetch,
    Settle,
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkFault {
    Down,
    /// Calls time out without reaching the database.
    Silent,
    /// Some calls fail without effect.
    Errors,
    /// Some calls take effect and then fail or time out.
    LosesResponses,
    /// Some responses take up to this much longer.
    Lags(Duration),
    NoConnectionFor(Call),
    /// Another transaction has locked every row whose seq is a multiple of this.
    LocksRows(i64),
}

/// The work of one call.
#[derive(Default)]
pub(crate) struct Cost {
    pub(crate) rows: usize,
    pub(crate) bytes: usize,
}

#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) process: Arc<Process>,
    pub(crate) store: MemoryStore,
    pub(crate) model: LinkModel,
    pub(crate) has_read_pauses: AtomicBool,
    connections: Semaphore,
    pipe: Option<Pipe>,
}

impl Link {
    pub(crate) fn new(process: &Arc<Process>) -> Self {
        let model = process.world.setup.link;
        Self {
            process: Arc::clone(process),
            store: process.world.store.another(),
            has_read_pauses: AtomicBool::new(false),
            connections: Semaphore::new(model.connections.unwrap_or(Semaphore::MAX_PERMITS)),
            pipe: model.bandwidth.map(Pipe::new),
            model,
        }
    }

    /// Runs `statement` at the database, one round trip away.
    pub(crate) async fn call<T>(
        &self,
        call: Call,
        statement: impl Future<Output = Result<(T, Cost)>>,
    ) -> Result<T> {
        self.process.awake().await;
        let result = timeout(CALL_TIMEOUT, self.round_trip(call, statement)).await;
        self.process.awake().await;
        let result = result.unwrap_or_else(|_| Err(failure(ErrorKind::Timeout, "no response")));
        if let Err(error) = &result {
            self.process.world.ledger().call_failed(self.process.number);
            self.process.world.audit().disturb(self.process.number);
            self.note(format_args!("fails a call ({call:?}): {error}"));
        }
        result
    }

    /// Like [`Self::call`], for a statement whose cost is negligible.
    pub(crate) async fn ask<T>(&self, statement: impl Future<Output = Result<T>>) -> Result<T> {
        self.call(Call::Other, async { Ok((statement.await?, Cost::default())) }).await
    }

    async fn round_trip<T>(
        &self,
        call: Call,
        statement: impl Future<Output = Result<(T, Cost)>>,
    ) -> Result<T> {
        let connection = self.connections.try_acquire();
        let one_way = jittered(self.model.latency) / 2;
        sleep(one_way).await;
        let faults = self.process.faults.lock().unwrap().clone();
        if !faults.is_empty() {
            self.process.world.audit().disturb(self.process.number);
        }
        let has = |fault| faults.contains(&fault);
        let strikes = |fault| has(fault) && fastrand::u8(..3) == 0;
        if connection.is_err() || has(LinkFault::NoConnectionFor(call)) {
            return Err(failure(ErrorKind::Unreachable, "too many connections"));
        }
        if has(LinkFault::Down) || strikes(LinkFault::Errors) {
            return Err(failure(ErrorKind::Unreachable, "connection refused"));
        }
        if has(LinkFault::Silent) {
            return std::future::pending().await;
        }
        let (value, cost) = statement.await?;
        if strikes(LinkFault::LosesResponses) {
            if fastrand::u8(..8) == 0 {
                return std::future::pending().await;
            }
            return Err(failure(ErrorKind::Unreachable, "connection closed"));
        }
        let lag = faults.iter().find_map(|fault| match fault {
            LinkFault::Lags(lag) if fastrand::bool() => Some(lag.mul_f64(fastrand::f64())),
            _ => None,
        });
        let work = self.model.row_cost.mul_f64(cost.rows as f64);
        sleep(work + one_way + lag.unwrap_or_default()).await;
        if let Some(pipe) = self.pipe.as_ref().filter(|_| cost.bytes > 0) {
            pipe.share(cost.bytes).await;
        }
        Ok(value)
    }

    pub(crate) fn note(&self, event: std::fmt::Arguments<'_>) {
        note!("r{} {event}", self.process.number);
    }
}

pub(crate) fn failure(kind: ErrorKind, detail: &str) -> Error {
    Error::new(kind, "calling the database").detail(detail)
}
