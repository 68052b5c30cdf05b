//! `sendoff-crash`: kills relays, databases and brokers, and compares what committed with what
//! arrived.

use std::io::{self, Write};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use sendoff_crash::chain::processes::{self, ChainConsumer, ChainRelay};
use sendoff_crash::chain::run::{self as chain, ChainSettings};
use sendoff_crash::relay::{self, RelayArguments};
use sendoff_crash::run::{Settings, run};
use sendoff_crash::workers::{WorkerArguments, work};

/// Kills relays, databases and brokers at random points while orders are placed, and compares what
/// committed with what arrived.
///
/// Starts its own database and broker. Exits with 0 if every guarantee held, 1 if one was
/// violated, and 2 if the run could not finish.
#[derive(Debug, Parser)]
#[command(name = "sendoff-crash", args_conflicts_with_subcommands = true)]
struct CommandLine {
    #[command(flatten)]
    settings: Settings,
    /// Prints the report as one JSON object.
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    role: Option<Role>,
}

#[derive(Debug, Subcommand)]
enum Role {
    /// A relay process, as the harness starts it.
    #[command(hide = true)]
    Relay(RelayArguments),
    /// Tests outbox, broker, inbox and a second outbox together, checking that money is conserved
    Chain(ChainSettings),
    /// A relay of the chain, as the harness starts it.
    #[command(hide = true)]
    ChainRelay(ChainRelay),
    /// The consumer of the chain, as the harness starts it.
    #[command(hide = true)]
    ChainConsumer(ChainConsumer),
    /// A worker, as the harness starts it.
    #[command(hide = true)]
    Worker(WorkerArguments),
}

fn main() -> ExitCode {
    let line = CommandLine::parse();
    let ended = match line.role {
        Some(Role::Relay(arguments)) => run_relay(arguments),
        Some(Role::Chain(settings)) => run_chain(&settings, line.json),
        Some(Role::ChainRelay(arguments)) => in_runtime(processes::relay(arguments)),
        Some(Role::ChainConsumer(arguments)) => in_runtime(processes::consumer(arguments)),
        Some(Role::Worker(arguments)) => in_runtime(work(arguments)),
        None => run_harness(&line.settings, line.json),
    };
    ended.unwrap_or_else(|error| {
        drop(writeln!(io::stderr(), "sendoff-crash: {error}"));
        ExitCode::from(2)
    })
}

fn run_relay(arguments: RelayArguments) -> io::Result<ExitCode> {
    in_runtime(relay::run(arguments))
}

fn in_runtime<T: std::fmt::Debug>(
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<ExitCode> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let tally = runtime.block_on(work)?;
    drop(writeln!(io::stderr(), "stopped: {tally:?}"));
    Ok(ExitCode::SUCCESS)
}

fn run_chain(settings: &ChainSettings, json: bool) -> io::Result<ExitCode> {
    let result = chain::run(settings, &std::env::current_exe()?)?;
    let mut out = io::stdout().lock();
    if json {
        serde_json::to_writer(&mut out, &result)?;
        writeln!(out)?;
    } else {
        writeln!(out, "{result}")?;
    }
    Ok(if result.passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn run_harness(settings: &Settings, json: bool) -> io::Result<ExitCode> {
    let program = std::env::current_exe()?;
    let outcome = run(settings, &program, |progress| {
        drop(writeln!(io::stderr(), "{progress}"));
    })?;
    let mut out = io::stdout().lock();
    if json {
        serde_json::to_writer(&mut out, &outcome)?;
        writeln!(out)?;
    } else {
        writeln!(out, "{outcome}")?;
    }
    Ok(if outcome.passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
