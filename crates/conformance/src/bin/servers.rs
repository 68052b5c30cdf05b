//! `sendoff-servers`: private servers shared by a whole test run.
//!
//! Starts PostgreSQL, NATS and moto, plus Kafka, RabbitMQ and MySQL if they are installed. With
//! `--databases` as its first argument, it starts only PostgreSQL and MySQL.
//!
//! `sendoff-servers COMMAND [ARGUMENT]...` runs the command with the variables that point the tests
//! at the servers, and exits with the command's exit code. Without a command it prints the
//! variables as `export` lines and runs until its standard input closes or it gets SIGTERM or
//! SIGINT. Either way the servers stop when it exits, even if it is killed.

use std::io::{self, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitCode, ExitStatus};
use std::thread::{JoinHandle, spawn};

use rustix::process::{Pid, Signal, kill_process};
use sendoff_conformance::servers::{
    AWS_URL, KAFKA_FOLDER, Kafka, MYSQL_URL, Moto, MySql, NATS_URL, Nats, POSTGRES_URL, Postgres,
    PostgresConfig, RABBITMQ, RabbitMq,
};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot::error::RecvError;

fn main() -> ExitCode {
    match run() {
        Ok(code) => code,
        Err(error) => {
            drop(writeln!(io::stderr(), "sendoff-servers: {error}"));
            ExitCode::FAILURE
        }
    }
}

fn run() -> io::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Install the handlers first, so that a signal during startup leaves no server behind.
    let (mut term, mut interrupt) = runtime.block_on(async {
        io::Result::Ok((signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?))
    })?;
    let mut arguments = std::env::args_os().skip(1).peekable();
    let only_databases = arguments.next_if(|argument| argument == "--databases").is_some();
    // The slow servers start in parallel.
    let others = spawn(move || (!only_databases).then(Others::start).transpose());
    let mysql = spawn(|| optional(MYSQL_URL, MySql::start));
    let postgres = Postgres::start_with(many_databases())?;
    let (others, mysql) = (started(others)?, started(mysql)?);
    let mut variables = vec![(POSTGRES_URL, postgres.url())];
    variables.extend(others.iter().flat_map(Others::variables));
    variables.extend(mysql.iter().map(|server| (MYSQL_URL, server.url())));
    let mut command = None;
    let ended = if let Some(program) = arguments.next() {
        let mut child = Command::new(program).args(arguments).envs(variables).spawn()?;
        command = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        on_thread(move || child.wait())
    } else {
        let mut out = io::stdout().lock();
        for (name, value) in variables {
            writeln!(out, "export {name}='{value}'")?;
        }
        out.flush()?;
        on_thread(|| {
            io::copy(&mut io::stdin().lock().by_ref(), &mut io::sink())?;
            Ok(ExitStatus::default())
        })
    };
    runtime.block_on(async {
        tokio::pin!(ended);
        let stopped = tokio::select! {
            status = &mut ended => return code_of(status),
            _ = term.recv() => ExitCode::from(143),
            _ = interrupt.recv() => ExitCode::from(130),
        };
        let Some(command) = command else {
            return Ok(stopped);
        };
        // The command must exit before its servers stop. It may have exited already.
        let _ = kill_process(command, Signal::TERM);
        code_of(ended.await)
    })
}

/// The servers that `--databases` leaves out.
struct Others {
    nats: Nats,
    moto: Moto,
    kafka: Option<Kafka>,
    rabbitmq: Option<RabbitMq>,
}

impl Others {
    fn start() -> io::Result<Self> {
        let rabbitmq = spawn(|| optional(RABBITMQ, RabbitMq::start));
        let moto = spawn(Moto::start);
        let kafka = spawn(|| optional(KAFKA_FOLDER, Kafka::start));
        let nats = Nats::start()?;
        Ok(Self {
            nats,
            moto: started(moto)?,
            kafka: started(kafka)?,
            rabbitmq: started(rabbitmq)?,
        })
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        let mut variables = vec![(NATS_URL, self.nats.url()), (AWS_URL, self.moto.url())];
        if let Some(kafka) = &self.kafka {
            variables.push((KAFKA_FOLDER, kafka.folder().display().to_string()));
        }
        variables.extend(self.rabbitmq.iter().map(|node| (RABBITMQ, node.to_variable())));
        variables
    }
}

fn started<S>(starting: JoinHandle<io::Result<S>>) -> io::Result<S> {
    starting.join().map_err(|_| io::Error::other("starting a server panicked"))?
}

/// Starts a server unless `variable` is set or the server is not installed. Tests that need a
/// missing one fail when they try to start their own.
fn optional<S>(variable: &str, start: fn() -> io::Result<S>) -> io::Result<Option<S>> {
    match std::env::var_os(variable).is_none().then(start) {
        Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        started => started.transpose(),
    }
}

/// A run leaves a thousand databases behind. Vacuuming them is wasted work.
fn many_databases() -> PostgresConfig {
    let settings = [("autovacuum_naptime", "1d"), ("max_wal_size", "256MB")];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    PostgresConfig { settings, ..PostgresConfig::default() }
}

/// Converts the command's exit status to this program's exit code.
fn code_of(ended: Result<io::Result<ExitStatus>, RecvError>) -> io::Result<ExitCode> {
    let status = ended.map_err(io::Error::other)??;
    let code = match (status.code(), status.signal()) {
        (Some(code), _) => code,
        // The shell convention for death by signal.
        (None, signal) => 128 + signal.unwrap_or(0),
    };
    Ok(u8::try_from(code).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Runs blocking work on a thread that does not prevent the program from exiting.
fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> tokio::sync::oneshot::Receiver<T> {
    let (done, ended) = tokio::sync::oneshot::channel();
    spawn(move || drop(done.send(work())));
    ended
}
