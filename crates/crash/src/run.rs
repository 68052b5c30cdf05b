//! A whole run: stretches of rounds with one, two or four relays, each drained and compared.

use std::collections::HashMap;
use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use sendoff_core::relay::Hold;
use sendoff_core::store::{Stats, Which};

use crate::environment::{Environment, StoreKind, TargetKind};
use crate::failed;
use crate::ledger::{Explained, Ledger};
use crate::marks::Phase;
use crate::outcome::Outcome;
use crate::relay::Mode;
use crate::relays::Relays;
use crate::round::{Fault, Injection, inject, kill_in_run};
use crate::writers::{KEYS, Writers};

/// Settings of a run.
#[derive(Debug, Clone, clap::Args)]
pub struct Settings {
    /// The number of rounds. A fault that hits no message does not count.
    #[arg(long, default_value_t = 150)]
    pub rounds: u64,
    /// The random seed; by default a new one. It does not reproduce the machine's timing.
    #[arg(long)]
    pub seed: Option<u64>,
    /// The database.
    #[arg(long, value_enum, default_value_t = StoreKind::Postgres)]
    pub store: StoreKind,
    /// The target. A file has one writer, so it requires one relay.
    #[arg(long, value_enum, default_value_t = TargetKind::Nats)]
    pub to: TargetKind,
    /// The kind of relay. Row locks do not guarantee order, so it is not checked.
    #[arg(long, value_enum, default_value_t)]
    pub mode: Mode,
    /// The faults to inject. Default: all that apply to the database and target.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub faults: Vec<Fault>,
    /// Relay counts; the rounds are split between them.
    #[arg(long, value_delimiter = ',', default_value = "1,2,4")]
    pub relays: Vec<usize>,
    /// Drains the outbox and compares after at most this many rounds.
    #[arg(long, default_value_t = 30)]
    pub compare_every: u64,
    /// Writes to three hot keys, and aims faults at their ordered runs.
    #[arg(long)]
    pub runs: bool,
    /// Orders per second.
    #[arg(long, default_value_t = 600.0)]
    pub rate: f64,
    /// The relays' lease, in milliseconds.
    #[arg(long, default_value_t = 1_000)]
    pub lease_ms: u64,
    /// The stream's duplicate window, in milliseconds. The default is NATS's minimum, so that
    /// deduplication does not hide duplicates.
    #[arg(long, default_value_t = 100)]
    pub dedup_ms: u64,
    /// What a failed message holds back. With `none`, order is not checked; with `all`, no
    /// message fails permanently, so that delivery order is send order.
    #[arg(long, default_value_t = Hold::Key)]
    pub hold: Hold,
    /// The drain timeout, in seconds.
    #[arg(long, default_value_t = 60)]
    pub patience: u64,
    /// Prints each round.
    #[arg(long, short)]
    pub verbose: bool,
}

/// A run in progress.
struct Run<'a> {
    settings: &'a Settings,
    env: Environment,
    relays: Relays,
    ledger: Ledger,
    random: fastrand::Rng,
    faults: Vec<Fault>,
    injections: Vec<Injection>,
    began: Instant,
    outcome: Outcome,
}

const WRITERS: u32 = 4;

/// Runs the test. `program` is the harness's executable, for the relays. `say` receives progress.
///
/// # Errors
/// If a server or relay does not recover, or the outbox does not drain. Violations are not errors;
/// they are reported in the [`Outcome`].
pub fn run(settings: &Settings, program: &Path, report_line: impl Fn(&str)) -> io::Result<Outcome> {
    if settings.to == TargetKind::File && settings.relays.iter().any(|count| *count != 1) {
        return Err(io::Error::other("a file has one writer: give --relays 1 with --to file"));
    }
    let seed = settings.seed.unwrap_or_else(|| fastrand::u64(..1_000_000));
    report_line(&format!("seed {seed}"));
    let mut run = Run::new(settings, program, seed)?;
    let stretches = stretches(settings);
    for (relays, rounds) in stretches {
        run.stretch(relays, rounds, &report_line)?;
        let found = run.ledger.findings();
        report_line(&format!(
            "{} of {} rounds, {relays} relay(s): {} committed, {} arrived, {} lost, {} out of order, {} duplicates ({} unexplained)",
            run.outcome.rounds,
            settings.rounds,
            found.committed,
            found.arrived,
            found.lost,
            found.out_of_order,
            found.duplicates_explained + found.duplicates_unexplained,
            found.duplicates_unexplained,
        ));
    }
    run.outcome.findings = run.ledger.findings().clone();
    run.outcome.seconds = run.began.elapsed().as_secs_f64();
    Ok(run.outcome)
}

/// Returns the requested faults that apply to this store and target.
fn faults(settings: &Settings) -> io::Result<Vec<Fault>> {
    let wanted =
        if settings.faults.is_empty() { Fault::value_variants() } else { &settings.faults };
    let possible = |fault: &&Fault| fault.is_possible(settings.store, settings.to);
    let faults: Vec<Fault> = wanted.iter().filter(possible).copied().collect();
    if faults.is_empty() {
        return Err(io::Error::other("none of --faults applies to this database and target"));
    }
    Ok(faults)
}

/// Splits the rounds into stretches between comparisons, as pairs of relay and round counts.
fn stretches(settings: &Settings) -> Vec<(usize, u64)> {
    let kinds = settings.relays.len() as u64;
    let mut stretches = Vec::new();
    for (at, relays) in settings.relays.iter().enumerate() {
        let more = u64::from((at as u64) < settings.rounds % kinds);
        let mut rounds = settings.rounds / kinds + more;
        while rounds > 0 {
            let part = rounds.min(settings.compare_every.max(1));
            stretches.push((*relays, part));
            rounds -= part;
        }
    }
    stretches
}

impl<'a> Run<'a> {
    fn new(settings: &'a Settings, program: &Path, seed: u64) -> io::Result<Self> {
        let dedup = Duration::from_millis(settings.dedup_ms);
        let faults = faults(settings)?;
        let breakable =
            faults.contains(&Fault::CrashBroker) || faults.contains(&Fault::SilenceBroker);
        let env = Environment::start(settings.store, settings.to, breakable, dedup)?;
        let arguments = [
            ("--store", env.store_url()),
            ("--wal", (settings.store == StoreKind::PostgresWal).to_string()),
            ("--to", env.target_url()),
            ("--healed", healed(&env)),
            ("--lease-ms", settings.lease_ms.to_string()),
            ("--run-delay-ms", if settings.runs { "50" } else { "0" }.to_owned()),
            ("--hold", settings.hold.to_string()),
            ("--mode", settings.mode.as_str().to_owned()),
        ];
        let arguments =
            arguments.into_iter().flat_map(|(name, value)| [name.to_owned(), value]).collect();
        if settings.hold == Hold::All {
            fs::write(healed(&env), "")?;
        }
        let relays = Relays::new(program, arguments, &env.folder());
        Ok(Self {
            settings,
            env,
            relays,
            ledger: Ledger::of(settings.mode, settings.hold),
            random: fastrand::Rng::with_seed(seed),
            faults,
            injections: Vec::new(),
            began: Instant::now(),
            outcome: Outcome {
                seed,
                store: settings.store,
                target: settings.to,
                rounds: 0,
                struck_nothing: 0,
                landed: Default::default(),
                killed_in_run: 0,
                rolled_back: 0,
                broken: 0,
                fenced: 0,
                fenced_early: 0,
                published_late: 0,
                unowned_settles: 0,
                comparisons: 0,
                seconds: 0.0,
                findings: Default::default(),
            },
        })
    }

    fn stretch(
        &mut self,
        relays: usize,
        rounds: u64,
        report_line: &impl Fn(&str),
    ) -> io::Result<()> {
        for _ in 0..relays {
            self.relays.start()?;
        }
        let database = self.env.database();
        let keys = if self.settings.runs { 3 } else { KEYS };
        let writers =
            Writers::start(&database, WRITERS, keys, self.settings.rate, self.random.u64(..))?;
        let mut counted = 0;
        while counted < rounds {
            let (fault, phase) = self.next_target();
            let phase = if self.settings.runs { Phase::InRun } else { phase };
            let lease = Duration::from_millis(self.settings.lease_ms);
            let injection =
                inject(fault, phase, &mut self.env, &mut self.relays, lease, &mut self.random)?;
            self.injections.push(injection);
            if self.settings.verbose {
                let at = self.began.elapsed().as_secs_f64();
                report_line(&format!("{at:.2} s: {}: {}", fault.as_str(), injection.counts));
            }
            if injection.counts.any() {
                counted += 1;
                self.outcome.rounds += 1;
                self.outcome.landed.entry(fault).or_default().record(&injection);
            } else {
                self.outcome.struck_nothing += 1;
            }
        }
        if self.settings.runs && self.faults.contains(&Fault::KillRelay) {
            self.kill_until_a_run_is_hit()?;
        }
        let wrote = writers.stop()?;
        self.outcome.rolled_back += wrote.rolled_back;
        self.outcome.broken += wrote.broken;
        self.drain()?;
        self.relays.stop_all()?;
        self.compare(report_line)
    }

    /// An ordered run can end just before the kill that was aimed at it. These further kills do not
    /// count as rounds.
    fn kill_until_a_run_is_hit(&mut self) -> io::Result<()> {
        let (begun, admin) = (Instant::now(), self.env.admin());
        while self.outcome.killed_in_run == 0
            && !self.relays.dead.iter().any(|relay| relay.log.is_in_run())
            && begun.elapsed() < Duration::from_secs(self.settings.patience)
        {
            // Poison messages may hold all the hot keys by now. The next pass repeats a failed requeue.
            fs::write(healed(&self.env), "")?;
            let _ = self.env.block_on(admin.requeue(&Which::All));
            self.injections.extend(kill_in_run(&mut self.relays)?);
        }
        Ok(())
    }

    /// Faults and phases that have not been hit come first, so that a short run covers them all.
    fn next_target(&mut self) -> (Fault, Phase) {
        let landed = &self.outcome.landed;
        let fault = self.faults.iter().copied().find(|fault| !landed.contains_key(fault));
        let phase = Phase::COUNTED
            .into_iter()
            .find(|phase| landed.values().all(|hits| hits.rounds_in_phase.of(*phase) == 0));
        (
            fault.unwrap_or_else(|| Fault::pick(&mut self.random, &self.faults)),
            phase.unwrap_or_else(|| Phase::COUNTED[self.random.usize(..Phase::COUNTED.len())]),
        )
    }

    /// Lifts the permanent failures, requeues the quarantine, and waits until the outbox is empty.
    fn drain(&mut self) -> io::Result<()> {
        fs::write(healed(&self.env), "")?;
        let admin = self.env.admin();
        let begun = Instant::now();
        loop {
            let is_read = self.env.has_read_slot(begun);
            let stats = self.env.block_on(async {
                let stats = admin.stats().await?;
                if stats.quarantined > 0 {
                    admin.requeue(&Which::All).await?;
                }
                Ok::<Stats, sendoff_core::Error>(stats)
            });
            self.relays.check_alive()?;
            match stats {
                Ok(left) if is_read && left.pending + left.held + left.quarantined == 0 => break,
                left if begun.elapsed() > Duration::from_secs(self.settings.patience) => {
                    let text: Vec<String> =
                        self.relays.live.iter().map(|r| r.last_output()).collect();
                    return Err(failed(
                        "draining",
                        format!("this is left: {left:?}; relay output: {}", text.join(" || ")),
                    ));
                }
                _ => std::thread::sleep(Duration::from_millis(20)),
            }
        }
        match self.settings.hold {
            Hold::All => Ok(()),
            Hold::Key | Hold::None => fs::remove_file(healed(&self.env)),
        }
    }

    fn compare(&mut self, report_line: &impl Fn(&str)) -> io::Result<()> {
        let explained = self.explain()?;
        let orders = self.env.committed()?;
        let arrivals = self.env.arrived()?;
        self.ledger.record(orders, &arrivals, &explained);
        self.report_suspects(report_line)?;
        for (relay, log) in self.relays.logs() {
            self.outcome.killed_in_run += u64::from(log.is_in_run());
            self.outcome.fenced += log.fenced();
            self.outcome.fenced_early += log.fenced_early();
            // A relay frozen between its clock check and a publish cannot know. Allow one each.
            let frozen = self.injections.iter().filter(|injection| {
                injection.fault == Fault::FreezeRelay && injection.relay == Some(relay)
            });
            self.outcome.published_late += log.late().saturating_sub(frozen.count() as u64);
        }
        let violations = self.env.fence_violations()?;
        for text in
            violations.iter().skip(usize::try_from(self.outcome.unowned_settles).unwrap_or(0))
        {
            report_line(&format!("settled without owning the lane: {text}"));
        }
        self.outcome.unowned_settles = violations.len() as u64;
        self.outcome.comparisons += 1;
        self.relays.forget();
        self.injections.clear();
        Ok(())
    }

    /// Prints a timeline of the faults and of the messages involved in violations.
    fn report_suspects(&mut self, report_line: &impl Fn(&str)) -> io::Result<()> {
        let suspects = self.ledger.take_suspects();
        if suspects.is_empty() {
            return Ok(());
        }
        let mut lines: Vec<(u64, String)> =
            self.injections.iter().flat_map(timeline_entries).collect();
        for relay in self.relays.live.iter().chain(&self.relays.dead) {
            report_line(&format!("relay {} output: {}", relay.number, relay.last_output()));
        }
        let names: HashMap<u128, String> = suspects.into_iter().collect();
        for (relay, mark) in self.relays.history(|id| names.contains_key(&id))? {
            let name = names.get(&mark.id).map(String::as_str).unwrap_or_default();
            let phase = mark.phase.as_str();
            lines.push((mark.at, format!("relay {relay}: row {}, {name}: {phase}", mark.seq)));
        }
        lines.sort();
        for (at, line) in lines {
            report_line(&format!("{:>16.3} ms  {line}", at as f64 / 1e6));
        }
        Ok(())
    }

    /// Finds the messages that were in flight during a fault, a timeout or a lease expiry.
    fn explain(&mut self) -> io::Result<Explained> {
        let mut explained = Explained::default();
        // A slot's messages are settled by the next checkpoint, which comes well within a lease.
        let is_wal = self.settings.store == StoreKind::PostgresWal;
        let unsaved_ns = if is_wal { self.settings.lease_ms * 500_000 } else { 0 };
        for (relay, log) in self.relays.logs() {
            log.counts(u64::MAX)?;
            for span in log.spans() {
                let struck = self.injections.iter().any(|injection| {
                    injection.relay.is_none_or(|struck| struck == relay)
                        && span.from <= injection.to
                        && span.to.saturating_add(unsaved_ns) >= injection.from
                });
                if struck {
                    explained.by_fault.insert(span.id);
                } else if span.unknown {
                    explained.by_timeout.insert(span.id);
                } else if span.fenced {
                    explained.by_lapse.insert(span.id);
                }
            }
        }
        Ok(explained)
    }
}

/// Returns the timeline entries for a fault's start and end.
fn timeline_entries(injection: &Injection) -> Vec<(u64, String)> {
    let name = injection.fault.as_str();
    let of = injection.relay.map(|relay| format!(" {relay}")).unwrap_or_default();
    let mut lines = vec![(injection.from, format!("{name}{of}"))];
    if injection.to != u64::MAX {
        lines.push((injection.to, format!("{name}{of} ended")));
    }
    lines
}

/// Returns the path of the file whose existence lifts the permanent failures.
fn healed(env: &Environment) -> String {
    env.folder().join("healed").display().to_string()
}

#[cfg(test)]
mod tests {
    use super::{Settings, stretches};
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct CommandLine {
        #[command(flatten)]
        settings: Settings,
    }

    #[test]
    fn rounds_are_shared_out_among_the_numbers_of_relays() {
        let line = CommandLine::parse_from(["crash", "--rounds", "100", "--compare-every", "25"]);
        let shared = stretches(&line.settings);
        assert_eq!(shared, [(1, 25), (1, 9), (2, 25), (2, 8), (4, 25), (4, 8)]);
    }
}
