//! Writes marks in the relay process.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use sendoff_core::lane::Lane;

use super::{Mark, Phase, now};

/// How many nanoseconds after its lease expires a publish may begin without counting as late. The
/// process may be briefly preempted between checking the clock and publishing.
const GRACE: u64 = 50_000_000;

/// Writes marks. Shared by the watched store and the watched publisher of one relay.
#[derive(Debug)]
pub struct Marks(Mutex<Inner>);

#[derive(Debug)]
struct Inner {
    file: File,
    /// Maps seqs, which publish results use, to the message ids that publishes use.
    ids: HashMap<i64, u128>,
    rows: HashMap<u128, (i64, Phase, Lane)>,
    published: HashSet<u128>,
    /// Each lane's lease expiry, measured from before the lease was requested.
    leased: HashMap<Lane, u64>,
}

impl Marks {
    /// Creates a new marks file.
    ///
    /// # Errors
    /// If the file already exists or cannot be created.
    pub fn create(path: &Path) -> io::Result<Self> {
        let file = File::options().append(true).create_new(true).open(path)?;
        Ok(Self(Mutex::new(Inner {
            file,
            ids: HashMap::new(),
            rows: HashMap::new(),
            published: HashSet::new(),
            leased: HashMap::new(),
        })))
    }

    /// Marks rows as fetched. Skips those already in progress or published by this process, since
    /// fetches overlap each other and settlements.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn read(&self, rows: &[(i64, u128, Lane)]) -> io::Result<()> {
        self.with(|inner| {
            let mut new_rows = Vec::new();
            for (seq, id, lane) in rows {
                if inner.published.contains(id) || inner.rows.contains_key(id) {
                    continue;
                }
                inner.ids.insert(*seq, *id);
                inner.rows.insert(*id, (*seq, Phase::Read, *lane));
                new_rows.push((*seq, *id));
            }
            inner.write(Phase::Read, new_rows.into_iter())
        })
    }

    /// Marks a message as entering a phase.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn enter(&self, phase: Phase, id: u128) -> io::Result<()> {
        self.with(|inner| inner.enter(phase, &[id]))
    }

    /// Marks a message as sent to the broker, and as late if its lease has expired.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn publish(&self, id: u128) -> io::Result<()> {
        self.with(|inner| {
            let lane = inner.rows.get(&id).map(|(_, _, lane)| *lane);
            let until = lane.and_then(|lane| inner.leased.get(&lane).copied());
            if until.is_some_and(|until| now() > until.saturating_add(GRACE)) {
                inner.write(Phase::Late, std::iter::once((0, id)))?;
            }
            inner.enter(Phase::Published, &[id])
        })
    }

    /// Marks rows as entering a phase.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn rows_enter(&self, phase: Phase, seqs: impl Iterator<Item = i64>) -> io::Result<()> {
        self.with(|inner| {
            let ids: Vec<u128> = seqs.filter_map(|seq| inner.ids.get(&seq).copied()).collect();
            inner.enter(phase, &ids)
        })
    }

    /// Marks rows as settled, each with its final phase.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn settled(&self, rows: impl Iterator<Item = (i64, Phase)>) -> io::Result<()> {
        self.with(|inner| {
            let mut over: HashMap<Phase, Vec<(i64, u128)>> = HashMap::new();
            for (seq, phase) in rows {
                let Some(id) = inner.ids.remove(&seq) else {
                    continue;
                };
                inner.rows.remove(&id);
                if phase == Phase::Settled {
                    inner.published.insert(id);
                }
                over.entry(phase).or_default().push((seq, id));
            }
            over.into_iter().try_for_each(|(phase, rows)| inner.write(phase, rows.into_iter()))
        })
    }

    /// Records that the relay holds `lanes` until `until`. Rows of other lanes that were only
    /// fetched are marked as dropped.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn hold(&self, lanes: &[Lane], until: u64) -> io::Result<()> {
        self.with(|inner| {
            inner.leased.extend(lanes.iter().map(|lane| (*lane, until)));
            let lost: Vec<(i64, u128)> = inner
                .rows
                .iter()
                .filter(|(_, (_, phase, lane))| *phase == Phase::Read && !lanes.contains(lane))
                .map(|(id, (seq, _, _))| (*seq, *id))
                .collect();
            for (_, id) in &lost {
                inner.rows.remove(id);
            }
            inner.write(Phase::Dropped, lost.into_iter())
        })
    }

    fn with<T>(&self, work: impl FnOnce(&mut Inner) -> T) -> T {
        work(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Inner {
    fn enter(&mut self, phase: Phase, ids: &[u128]) -> io::Result<()> {
        let mut rows = Vec::with_capacity(ids.len());
        for id in ids {
            let row = self.rows.get_mut(id).map(|(seq, now, _)| {
                *now = phase;
                *seq
            });
            rows.push((row.unwrap_or(0), *id));
        }
        self.write(phase, rows.into_iter())
    }

    /// Uses a single `write`, so that a kill leaves all of the records or none.
    fn write(&mut self, phase: Phase, rows: impl Iterator<Item = (i64, u128)>) -> io::Result<()> {
        let at = now();
        let mut records = Vec::new();
        for (seq, id) in rows {
            Mark { seq, phase, at, id }.encode(&mut records);
        }
        if records.is_empty() {
            return Ok(());
        }
        self.file.write_all(&records)
    }
}
