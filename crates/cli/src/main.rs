//! The `sendoff` program.
//!
//! [`arguments`] parses the command line and [`configuration`] merges it with the environment and a
//! file. [`store`] and [`target`] open URLs through the library's drivers, [`commands`] has the
//! subcommands, and [`output`] and [`exit`] report the result.

#![cfg_attr(
    not(feature = "demo"),
    allow(dead_code, reason = "shared modules have items that only the demo or the host uses")
)]

mod admin;
mod arguments;
mod browser;
mod columns;
mod commands;
mod configuration;
mod confirm;
#[cfg(feature = "demo")]
mod demo;
mod exit;
mod http;
mod layout;
mod listen;
mod log;
mod loopback;
mod members;
mod outages;
mod output;
mod pool_tls;
mod redact;
mod secret;
mod shared_credentials;
mod site;
mod sqlite_file;
mod stall;
mod stop;
mod store;
mod target;
mod terminal;
mod topic;
#[cfg(feature = "postgres")]
mod wal;
mod worker;

use std::io::{IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

use clap::error::{ContextValue, ErrorKind as Misread};
use sendoff_core::{Error, ErrorKind};

use arguments::{Arguments, Command, ConfigCommand, ImportCommand};
use configuration::{Configuration, Value};
use exit::{CommandResult, Exit, Failure};
use output::Format;

/// A relay makes several small allocations per message, and frees them on other threads.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    hide_caught_panics();
    let (arguments, flags) = match arguments::parse() {
        Ok(parsed) => parsed,
        Err(parse_error) => return ExitCode::from(parse_error_code(&parse_error).code()),
    };
    let format = if arguments.global.json { Format::Json } else { Format::Text };
    let has_parent =
        matches!(arguments.command, Command::Worker(_)) && !std::io::stdout().is_terminal();

    let exit = match run(&arguments, flags, format) {
        Ok(exit) => exit,
        Err(Failure::Error { exit, error }) if has_parent => {
            worker::report_to_parent(&error);
            exit
        }
        Err(failure) => {
            terminal::clear();
            format.report_failure(&failure)
        }
    };
    ExitCode::from(exit.code())
}

/// The MySQL driver panics on some logins. The store catches that and reports an error instead.
fn hide_caught_panics() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let file = panic.location().map_or("", |location| location.file());
        if !file.contains("mysql_async") && !file.contains("mysql_common") {
            report(panic);
        }
    }));
}

/// Prints a clap error and returns its exit code. Help and version are successes.
fn parse_error_code(parse_error: &clap::Error) -> Exit {
    let is_answer = matches!(parse_error.kind(), Misread::DisplayHelp | Misread::DisplayVersion);
    let wants_json = std::env::args_os().any(|argument| argument == "--json");
    if is_answer {
        // Ignore a closed standard output.
        let _ = parse_error.print();
        return Exit::Done;
    }
    let text = usage_error(parse_error);
    if !wants_json {
        let _ = std::io::stderr().write_all(text.as_bytes());
        return Exit::Usage;
    }
    let what = text.trim_start_matches("error: ").split("\n\n").next();
    let error = Error::invalid("reading the command line", what.unwrap_or_default().trim())
        .advice("see `sendoff help` or `sendoff help COMMAND`");
    Format::Json.report_failure(&Failure::from(error))
}

/// clap's message, with the arguments that it quotes masked and escaped.
fn usage_error(error: &clap::Error) -> String {
    let mut text = redact::usage_error(&error.render().to_string());
    for (_, value) in error.context() {
        if let ContextValue::String(typed) = value {
            // Rendering has already removed ANSI sequences from the argument.
            let quoted = redact::usage_error(&clap::builder::StyledStr::from(typed).to_string());
            text = text.replace(&quoted, &sendoff_core::text::escape(&quoted));
        }
    }
    text
}

fn run(arguments: &Arguments, flags: Vec<Value>, format: Format) -> CommandResult {
    // These work without a valid configuration.
    match &arguments.command {
        Command::Completions { shell } => return commands::completions::run(*shell),
        Command::Man { folder } => return commands::man::run(folder),
        Command::Import { command: ImportCommand::Debezium(connector) } => {
            return commands::import::debezium::run(connector, format);
        }
        _ => {}
    }
    // For `host`, `--config` names `host.toml`, not `sendoff.toml`.
    let named = match &arguments.command {
        Command::Host(_) => None,
        _ => arguments.global.config.as_deref(),
    };
    let configuration = Configuration::read(named, flags)?;
    // Script logs would clutter the demo's live counters.
    let quiet_scripts = matches!(arguments.command, Command::Up(_));
    log::begin(&configuration, quiet_scripts);
    // A worker first learns from its application where the log goes.
    if !matches!(arguments.command, Command::Worker(_)) {
        log::stray_variables(&configuration);
    }
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(|error| {
            Error::new(ErrorKind::Unexpected, "starting the runtime").caused_by(error)
        })?;
    let result = runtime.block_on(dispatch(&configuration, arguments, format));
    // Tasks may hold the store, and SQLite's checkpoints when it is dropped. The wait is bounded,
    // because a blocked read of standard input cannot be interrupted.
    runtime.shutdown_timeout(Duration::from_secs(2));
    result
}

async fn dispatch(
    configuration: &Configuration,
    arguments: &Arguments,
    format: Format,
) -> CommandResult {
    match &arguments.command {
        #[cfg(not(feature = "script"))]
        Command::Host(_) => Err(exit::not_built("running the command", "script").into()),
        #[cfg(feature = "script")]
        Command::Host(host) => {
            commands::host::run(configuration, arguments.global.config.as_deref(), host, format)
                .await
        }
        #[cfg(not(feature = "demo"))]
        Command::Up(_) | Command::Verify(_) => {
            Err(exit::not_built("running the command", "demo").into())
        }
        #[cfg(feature = "demo")]
        Command::Up(up) => demo::up::run(configuration, up, format).await,
        #[cfg(feature = "demo")]
        Command::Verify(verify) => demo::verify::run(verify, format),
        Command::Migrate(migrate) => commands::migrate::run(configuration, migrate, format).await,
        #[cfg(not(feature = "postgres"))]
        Command::Roles(_) | Command::Wal { .. } => {
            Err(exit::not_built("running the command", "postgres").into())
        }
        #[cfg(feature = "postgres")]
        Command::Roles(roles) => commands::roles::run(configuration, roles, format).await,
        #[cfg(feature = "postgres")]
        Command::Wal { command } => {
            Box::pin(commands::wal::run(configuration, command, format)).await
        }
        Command::Send(send) => commands::send::run(configuration, send, format).await,
        Command::Relay(relay) if relay.dry_run => {
            Box::pin(commands::relay::dry_run::run(configuration, relay.limit, format)).await
        }
        Command::Relay(relay) => commands::relay::run(configuration, relay, format).await,
        Command::Worker(worker) => Box::pin(commands::worker::run(configuration, worker)).await,
        Command::Subscribers { command } => {
            commands::subscribers::run(configuration, command.as_ref(), format).await
        }
        Command::Status(status) => commands::status::run(configuration, status, format).await,
        Command::Show(show) => Box::pin(commands::show::run(configuration, show, format)).await,
        Command::Messages { command } => {
            Box::pin(commands::messages::run(configuration, command, format)).await
        }
        Command::Tail(tail) => commands::tail::run(configuration, tail, format).await,
        Command::Retention(retention) => {
            commands::retention::run(configuration, retention, format).await
        }
        Command::Inbox { command } => commands::inbox::run(configuration, command, format).await,
        Command::Resend(resend) => commands::resend::run(configuration, resend, format).await,
        Command::Doctor(doctor) => commands::doctor::run(configuration, doctor, format).await,
        Command::Health(health) => commands::health::run(configuration, health, format).await,
        Command::Quarantine { command } => {
            commands::quarantine::run(configuration, command, format).await
        }
        Command::Pause(pause) => commands::pause::pause(configuration, pause, format).await,
        Command::Resume(resume) => commands::pause::resume(configuration, resume, format).await,
        Command::Pauses => commands::pause::list(configuration, format).await,
        Command::Barrier { tenant, command } => {
            commands::barrier::run(configuration, tenant, command, format).await
        }
        Command::Consume => Box::pin(commands::consume::run(configuration, format)).await,
        Command::Console(console) => commands::console::run(configuration, console, format).await,
        Command::Serve => commands::serve::run(configuration, format).await,
        Command::Config { command: ConfigCommand::Show } => {
            commands::config::show(configuration, format)
        }
        Command::Completions { shell } => commands::completions::run(*shell),
        Command::Man { folder } => commands::man::run(folder),
        Command::Import { command } => commands::import::run(configuration, command, format).await,
    }
}
