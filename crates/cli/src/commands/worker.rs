//! `sendoff worker`: a worker that lives as long as the application that started it.

use std::io::IsTerminal;
use std::os::unix::process::parent_id;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use sendoff_core::relay::{Hold, RelaySettings, Routes};
use sendoff_core::{Error, Worker};
use sendoff_server::Monitor;
use sendoff_server::operations::health::WORKER;
use tokio::time::sleep;

use crate::arguments::WorkerArguments;
use crate::configuration::{Configuration, settings};
use crate::exit::{CommandResult, Exit, Failure};
use crate::log;
use crate::stall;
use crate::stop::Stop;
use crate::store::until_reachable;
use crate::target::Targets;
use crate::worker::{self, Application, Listener, Phase, open_store};

const OPERATION: &str = "starting a worker";
/// How long the worker may take to store its results once the application is gone.
const EXIT_WITHIN: Duration = Duration::from_secs(10);

pub(crate) async fn run(
    configuration: &Configuration,
    arguments: &WorkerArguments,
) -> CommandResult {
    let parent = parent_id();
    if let Some(json) = &arguments.print_tick {
        worker::print_tick(json)?;
        return Ok(Exit::Done);
    }
    if arguments.run_tasks {
        log::stray_variables(configuration);
        let store = open_store(configuration, None)?;
        store.check_schema().await?;
        worker::run_tasks(store.outbox().as_ref()).await?;
        return Ok(Exit::Done);
    }
    if std::io::stdin().is_terminal() {
        let what = "an application starts this command, through the Worker of its client";
        return Err(Error::invalid(OPERATION, what)
            .advice("to publish, use `sendoff relay`")
            .into());
    }
    let relay_settings = relay_settings(configuration)?;
    let start = tokio::task::block_in_place(worker::read_start)?;
    let (hint_sender, hints) = mpsc::sync_channel(1);
    let application = Application::start(start, hint_sender);
    tokio::spawn(supervise(Arc::clone(&application), Stop::listen()?, parent));
    if application.start.heartbeat == Some(true) {
        tokio::spawn(worker::send_heartbeats(Arc::clone(&application), relay_settings.lease));
    }
    // Whoever chose a format reads the log from standard error.
    if application.start.log == Some(true) && configuration.set(&settings::LOG_FORMAT).is_none() {
        application.forward_log();
    }
    log::stray_variables(configuration);
    let result = Box::pin(serve(configuration, &application, relay_settings, hints)).await;
    application.flush().await;
    result
}

async fn serve(
    configuration: &Configuration,
    application: &Arc<Application>,
    relay_settings: RelaySettings,
    hints: mpsc::Receiver<()>,
) -> CommandResult {
    let (start, store) = (&application.start, open_store(configuration, Some(application))?);
    let wake = worker::wake_on_hints(hints, &store.outbox());

    // The application decides how long a stop waits for its handlers.
    let mut builder =
        Worker::builder(&store)?.stop_timeout(Duration::MAX).concurrency(start.concurrency);
    if start.is_for_test() {
        builder = builder.without_timers();
    }
    if configuration.text(&settings::RELAY_SCHEDULES) == Some("off") {
        builder = builder.without_ticks();
    }

    let options = configuration.options();
    builder = builder.intake_backlog_max(options.count(&settings::RELAY_INTAKE_BACKLOG_MAX)?);
    let mut targets = Vec::new();
    for subscription in &start.subscribers {
        let mut subscriber = application.subscriber(subscription)?;
        if let Some(broker) = &subscription.broker
            && !start.is_for_test()
        {
            subscriber = subscriber.broker(broker.subscribe(&subscription.name, &options).await?);
        }
        builder = builder.subscribe(subscriber);
        targets.push((subscription.name.clone(), format!("worker:{}", subscription.name)));
    }
    if let Some(routes) = routes(configuration)? {
        targets.extend(routes.targets().map(|(name, address)| (name.into(), address.into())));
        builder = builder.routes(routes);
    }
    let log = log::reports(WORKER, log::QUARANTINE);
    let worker = builder.settings(relay_settings).wake(wake).report(log).build()?;

    let monitor = Monitor::relay(&store);
    let register = until_reachable(|| async {
        store.check_schema().await?;
        worker::check_same_outbox(application, configuration, &store).await?;
        worker.register().await
    });
    let detector = stall::of_store(configuration, &store);
    tokio::select! {
        checked = Box::pin(stall::check_at_startup(detector, Some(&monitor), register)) => checked?,
        _ = application.reaches(Phase::Stopping) => return Ok(application.check().map(|()| Exit::Done)?),
    }
    monitor.watch(&worker, WORKER);
    let mut routed = targets[start.subscribers.len()..].to_vec();
    // A worker without a target reports this one as down while messages wait for another process's.
    routed.push((WORKER.to_owned(), WORKER.to_owned()));
    let _recording =
        crate::outages::record(&store, worker.id().to_string(), worker.progress(), routed);
    let mut listener = Listener::start(configuration, &store, &monitor, &targets).await?;
    tracing::info!(event = "started", relay = %worker.id(), mode = "worker", from = store.shown, "the worker starts");
    application.ready();
    let names = start.subscribers.iter().map(|one| one.name.clone()).collect();
    tokio::spawn(worker::answer_drains(Arc::clone(application), (*store).clone(), names));
    if start.pool.is_some() {
        tokio::spawn(worker::report_health(Arc::clone(application), worker.readiness()));
    }
    tokio::select! {
        () = run_until_stopped(worker, Arc::clone(application)) => {}
        never = Box::pin(listener.take_address_over()) => match never {},
    }
    listener.end().await;
    application.check()?;
    Ok(Exit::Done)
}

/// The file's routes also get the subscribers' topics, and `to` only those that it got before they had one.
fn routes(configuration: &Configuration) -> Result<Option<Routes>, Failure> {
    let has_default = configuration.set(&settings::TO).is_some();
    if !has_default && configuration.routes().targets.is_empty() {
        return Ok(None);
    }
    let Targets { routes, is_stdout, .. } = Targets::open(configuration)?;
    if is_stdout {
        let what = "a worker's standard output belongs to the application";
        return Err(Error::invalid("opening the target", what).advice("use `file:`").into());
    }
    Ok(Some(if has_default { routes.unless_subscribed() } else { routes }))
}

fn relay_settings(configuration: &Configuration) -> Result<RelaySettings, Error> {
    let has_lanes = configuration.layout()?.is_none() && configuration.row_locks()?.is_none();
    let settings = configuration.relay()?;
    if !has_lanes || configuration.is_wal() || settings.hold == Hold::All {
        return Err(Error::invalid(OPERATION, "it needs Sendoff's own outbox, with lanes")
            .advice("remove the settings for a layout, `relay.mode` and `relay.hold = all`"));
    }
    Ok(RelaySettings { drain: Duration::ZERO, ..settings })
}

/// Ends the deliveries at a signal, or if the application is gone.
async fn supervise(application: Arc<Application>, stop: Stop, parent: u32) {
    // A process that the parent forked may keep the input open.
    while parent_id() == parent {
        if stop.is_asked() {
            application.stop();
        }
        sleep(Duration::from_millis(200)).await;
    }
    application.close();
}

/// Runs as a task. On the main thread, every call to the store would wake another thread.
async fn run_until_stopped(worker: Worker, application: Arc<Application>) {
    if application.start.only_registers() {
        application.reaches(Phase::Stopping).await;
        return;
    }

    let watched = Arc::clone(&application);
    let running = tokio::spawn(worker.run(async move {
        watched.reaches(Phase::Stopping).await;
    }));
    let overdue = async {
        application.reaches(Phase::Closed).await;
        sleep(EXIT_WITHIN).await;
    };
    // Leases that are not released expire.
    tokio::select! {
        _ = running => {}
        () = overdue => {}
    }
}
