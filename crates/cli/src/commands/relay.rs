//! `sendoff relay`: publishes committed messages until stopped or, with `--once`, drained.

pub(crate) mod dry_run;
mod hidden;
mod origin;
mod progress;
mod runner;
mod slot;

use std::io::IsTerminal;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use sendoff_core::Error;
use sendoff_core::relay::{Once, OnceEnd, RelayCounters};
use sendoff_server::Monitor;
use sendoff_stores::HiddenRows;
use serde_json::json;
use tokio::time::Instant;

use crate::arguments::RelayArguments;
use crate::configuration::{Configuration, parse_duration, settings};
use crate::exit::{CommandResult, Exit, Failure};
use crate::listen::Server;
use crate::output::{Format, grouped, more_counts_for, stdout_closed};
use crate::stall;
use crate::stop::Stop;
use crate::store::until_reachable;
use crate::target::Targets;

use origin::Origin;
use runner::Runner;
use slot::Slot;

pub(crate) async fn run(
    configuration: &Configuration,
    arguments: &RelayArguments,
    format: Format,
) -> CommandResult {
    let settings = runner::Settings::of(configuration)?;
    let until = deadline(arguments)?;
    let (from, slot) = Slot::open(configuration)?;
    let target = Targets::open(configuration)?;
    let stop = Stop::listen()?;
    let (is_unread, gap) = (AtomicBool::new(false), OnceLock::new());
    let mut enough = Box::pin(async {
        tokio::select! {
            () = stop.asked() => {}
            error = slot.gap() => drop(gap.set(error)),
            () = tokio::time::sleep_until(until.unwrap_or_else(Instant::now)), if until.is_some() => {}
            () = stdout_closed(), if target.only_stdout => is_unread.store(true, Ordering::Relaxed),
        }
    });
    let monitor = from.monitor();
    let server = match configuration.text(&settings::RELAY_LISTEN) {
        Some(address) => Some(
            Server::begin(configuration, address, &monitor, from.admin(configuration, &target)?)
                .await?,
        ),
        None => None,
    };
    let leaves_emitted = tokio::select! {
        checked = Box::pin(check(configuration, &from, &slot, &monitor)) => checked?,
        () = &mut enough => return stopped_early(arguments.once),
    };
    let (shown, is_stdout) = (&target.shown, target.is_stdout);
    let relay = Runner::build(&from, &target, settings)?;
    tokio::select! {
        checked = Box::pin(relay.check_other_relays(arguments.once)) => checked?,
        () = &mut enough => return stopped_early(arguments.once),
    }
    monitor.watch(relay.handle(), shown);
    let _recording = from.record_outages(&relay, &target);
    let mode = if configuration.is_wal() { "wal" } else { relay.mode() };
    tracing::info!(
        event = "started", relay = %relay.id(), mode, from = from.shown(), to = shown,
        once = arguments.once,
        "the relay starts"
    );
    let progress = progress::Line::begin(&relay, is_stdout);
    let counters = relay.handle().progress;
    let is_terminal = summary_is_on_terminal(is_stdout);
    let mut answer = if arguments.once {
        let once = relay.run_once(&from, enough).await;
        progress.end();
        finished(&once.map_err(|error| from.explain(error))?, &from, is_terminal).await
    } else {
        let run = relay.run_on_worker(enough);
        let totals = Box::pin(hidden::watch_during(configuration, &from, &monitor, run)).await;
        progress.end();
        stopped(&totals, is_terminal)
    };
    answer.add_duplicates(counters.duplicates());
    answer.add_unread_emitted(leaves_emitted && arguments.once);
    if let Some(server) = server {
        server.end().await;
    }
    if let Some(error) = gap.into_inner() {
        return Err(error.into());
    }
    if is_unread.load(Ordering::Relaxed) {
        // Standard output is closed, but `--once` still reports through its exit code.
        return if arguments.once { Ok(answer.exit) } else { Err(Failure::Closed) };
    }
    print_summary(&answer, configuration, format, is_stdout);
    Ok(answer.exit)
}

fn print_summary(answer: &Answer, configuration: &Configuration, format: Format, is_stdout: bool) {
    if !is_stdout {
        format.announce(&answer.value, &answer.text);
    } else if format == Format::Text && configuration.text(&settings::LOG_FORMAT) == Some("json") {
        tracing::info!(code = answer.exit.code(), "{}", answer.text);
    } else {
        // Standard output carries the messages, so the summary goes to standard error.
        drop(format.answer_on_stderr(&answer.value, &answer.text));
    }
}

/// If messages go to standard output, the summary goes to standard error, which may be a pipe.
fn summary_is_on_terminal(is_stdout: bool) -> bool {
    std::io::stdout().is_terminal() && (!is_stdout || std::io::stderr().is_terminal())
}

/// When `--max-wait` ends.
fn deadline(arguments: &RelayArguments) -> Result<Option<Instant>, Error> {
    let Some(text) = &arguments.max_wait else { return Ok(None) };
    let wait = parse_duration(text).map_err(|why| Error::invalid("reading --max-wait", why))?;
    Ok(Some(Instant::now() + wait))
}

/// The checks at startup. Returns whether emitted messages are left unread.
async fn check(
    configuration: &Configuration,
    from: &Origin,
    slot: &Slot,
    monitor: &Monitor,
) -> Result<bool, Error> {
    let detector = from.detector(configuration);
    stall::check_at_startup(detector, Some(monitor), schema(configuration, from, slot)).await?;
    Ok(from.warn_of_emitted(configuration).await)
}

async fn schema(configuration: &Configuration, from: &Origin, slot: &Slot) -> Result<(), Error> {
    until_reachable(|| async {
        slot.check().await?;
        from.check(configuration).await?;
        from.check_relaying().await
    })
    .await
}

/// Returns the exit code for a stop before the store was reached.
fn stopped_early(once: bool) -> CommandResult {
    tracing::warn!("stopped before the store could be reached");
    Ok(if once { Exit::GaveUp } else { Exit::Done })
}

struct Answer {
    exit: Exit,
    text: String,
    value: serde_json::Value,
}

impl Answer {
    fn add_unread_emitted(&mut self, is_unread: bool) {
        if is_unread {
            self.value["emit_slot_unread"] = json!(true);
            self.text.push_str("; emitted messages were not read, and need a WAL relay");
        }
    }

    fn add_hidden(&mut self, hidden: &HiddenRows) {
        self.value["hidden"] = json!(hidden);
        if hidden.count > 0 {
            self.text.push_str(&format!("; {} hidden", grouped(hidden.count)));
        }
    }

    fn add_duplicates(&mut self, count: u64) {
        self.value["duplicates"] = json!(count);
        if count > 0 {
            self.text.push_str(&format!("; the target dropped {} as duplicates", grouped(count)));
        }
    }
}

async fn finished(once: &Once, from: &Origin, is_terminal: bool) -> Answer {
    let mut answer = drained(once, &from.quarantine(), is_terminal);
    // A run that was told to stop does not wait for the database again.
    if let (Origin::Table(table), Some(_)) = (from, &once.stats)
        && let Some(hidden) = hidden::search_once(table).await
    {
        answer.add_hidden(&hidden);
    }
    answer
}

fn drained(once: &Once, quarantine: &str, is_terminal: bool) -> Answer {
    let (exit, end, words) = match once.end {
        OnceEnd::Drained => (Exit::Done, "drained", "drained".to_owned()),
        OnceEnd::Quarantined => (
            Exit::Quarantined,
            "quarantined",
            format!("drained, but messages are quarantined (`{quarantine}`)"),
        ),
        OnceEnd::GaveUp => {
            (Exit::GaveUp, "gave_up", "gave up with due messages pending".to_owned())
        }
    };
    Answer {
        exit,
        text: format!("{words}: {}", counts(&once.tally, is_terminal)),
        value: json!({ "end": end, "tally": once.tally, "stats": once.stats }),
    }
}

fn stopped(counters: &RelayCounters, is_terminal: bool) -> Answer {
    Answer {
        exit: Exit::Done,
        text: format!("stopped: {}", counts(counters, is_terminal)),
        value: json!({ "end": "stopped", "tally": counters }),
    }
}

/// Formats the counters on one line.
fn counts(counters: &RelayCounters, is_terminal: bool) -> String {
    let more = [
        (counters.failed, "failed and retried"),
        (counters.unknown, "unknown"),
        (counters.quarantined, "quarantined"),
        (counters.fenced, "fenced"),
    ];
    format!(
        "{} published{}",
        grouped(counters.settled),
        more_counts_for(is_terminal, grouped, &more)
    )
}
