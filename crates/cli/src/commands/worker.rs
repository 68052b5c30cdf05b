//! `sendoff worker`: a relay that lives as long as the application that started it.

use std::convert::Infallible;
use std::io::IsTerminal;
use std::os::unix::process::parent_id;
use std::sync::Arc;
use std::time::Duration;

use sendoff::relay::{Hold, Relay, RelaySettings, Routes};
use sendoff::server::Monitor;
use sendoff::{Error, Wake};
use tokio::time::{sleep, timeout};

use crate::admin;
use crate::arguments::WorkerArguments;
use crate::configuration::{Configuration, settings};
use crate::exit::{CommandResult, Exit};
use crate::listen::Server;
use crate::log;
use crate::stall;
use crate::stop::Stop;
use crate::store::{Store, until_reachable};
use crate::worker::{self, Crashes, Dispatcher, Parts, Phase, Registration, Registry};

const OPERATION: &str = "starting a worker";
/// How long the relay may take to settle and release its lanes once the application is gone.
const EXIT_WITHIN: Duration = Duration::from_secs(10);

pub(crate) async fn run(
    configuration: &Configuration,
    arguments: &WorkerArguments,
) -> CommandResult {
    let parent = parent_id();
    let store = Store::open(configuration, false)?;
    if arguments.run_tasks {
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
    let wake = Wake::new();
    let parts = Parts {
        dispatcher: Dispatcher::start(&start, wake.clone()),
        crashes: Crashes::new(store.items()?),
        registry: Registry::of(&store)?,
        wake,
    };
    tokio::spawn(supervise(Arc::clone(&parts.dispatcher), Stop::listen()?, parent));
    let routes = worker::routes(configuration, &store, &start, &parts)?;
    let relay = Relay::routed(store.outbox(), routes.clone()).settings(relay_settings);
    let relay = relay.wake(parts.wake.clone()).report(log::reports("worker:", log::QUARANTINE));
    let relay = relay.build()?;
    let has_targets = worker::has_targets(configuration);
    let registration = Registration::new(&store, &start, relay.id().as_str(), has_targets)?;

    let monitor = Monitor::relay(&store);
    let register = until_reachable(|| async {
        store.check_schema().await?;
        registration.check_other_relays().await?;
        registration.renew().await
    });
    let detector = stall::of_store(configuration, &store);
    tokio::select! {
        checked = Box::pin(stall::check_at_startup(detector, Some(&monitor), register)) => checked?,
        () = parts.dispatcher.reaches(|phase| phase != Phase::Running) => return Ok(Exit::Done),
    }
    monitor.watch(&relay, "worker:");
    let server = listen(configuration, &store, &monitor, &routes).await?;
    tracing::info!(
        event = "started", relay = %relay.id(), mode = "worker", from = store.shown, "the relay starts"
    );
    parts.dispatcher.ready();
    tokio::select! {
        () = run_until_stopped(relay, &parts) => {}
        never = maintain(configuration, &store, &registration, &parts.registry) => match never {},
    }
    if let Some(server) = server {
        server.end().await;
    }
    Ok(Exit::Done)
}

fn relay_settings(configuration: &Configuration) -> Result<RelaySettings, Error> {
    let has_lanes = configuration.layout()?.is_none() && configuration.row_locks()?.is_none();
    let settings = configuration.relay()?;
    if !has_lanes || configuration.is_wal() || settings.hold == Hold::All {
        return Err(Error::invalid(OPERATION, "it needs Sendoff's own outbox, with lanes")
            .advice("remove the settings for a layout, `relay.mode` and `relay.hold = all`"));
    }
    // The application decides how long a stop waits for its handlers.
    Ok(RelaySettings {
        drain: Duration::ZERO,
        cancel_after: Duration::from_secs(3_600),
        ..settings
    })
}

/// Ends the deliveries at a signal, or if the application is gone or frozen.
async fn supervise(dispatcher: Arc<Dispatcher>, stop: Stop, parent: u32) {
    // A process that the parent forked may keep the input open.
    while parent_id() == parent {
        if dispatcher.is_frozen() {
            tracing::error!(
                event = "worker_lost",
                "the application no longer answers; giving up its lanes"
            );
            break;
        }
        if stop.is_asked() {
            dispatcher.stop();
        }
        sleep(Duration::from_millis(200)).await;
    }
    dispatcher.close();
}

async fn run_until_stopped(relay: Relay, parts: &Parts) {
    let dispatcher = Arc::clone(&parts.dispatcher);
    let stopped = async move { dispatcher.reaches(|phase| phase != Phase::Running).await };
    let mut running = tokio::spawn(relay.run(stopped));
    let is_over = tokio::select! {
        _ = &mut running => true,
        () = parts.dispatcher.reaches(|phase| matches!(phase, Phase::Closed | Phase::Crashed)) => false,
    };
    let end = async {
        // The list comes first: the next owner of a lane reads it.
        if let Err(error) = parts.crashes.end().await {
            tracing::debug!(%error, "failed to update the list of open messages");
        }
        if !is_over {
            drop(running.await);
        }
    };
    // Leases that are not released expire.
    let _ = timeout(EXIT_WITHIN, end).await;
}

/// Replicas on one machine share their settings, so the address goes to the first that binds it.
async fn listen(
    configuration: &Configuration,
    store: &Store,
    monitor: &Monitor,
    routes: &Routes,
) -> Result<Option<Server>, Error> {
    let Some(address) = configuration.text(&settings::RELAY_LISTEN) else { return Ok(None) };
    let admin = admin::of_store(configuration, store)?;
    let admin = routes.targets().fold(admin, |admin, (name, address)| admin.target(name, address));
    let server = Server::begin(configuration, address, monitor, admin).await;
    let warn = |error: &Error| {
        tracing::warn!(event = "not_listening", %error, "running without the console and metrics");
    };
    Ok(server.inspect_err(warn).ok())
}

async fn maintain(
    configuration: &Configuration,
    store: &Store,
    registration: &Registration,
    registry: &Registry,
) -> Infallible {
    let (admin, has_default) = (store.admin(), configuration.set(&settings::TO).is_some());
    // Twice, because another worker may have been quarantining a message at the first time.
    let mut requeues = 2;
    loop {
        let round = async {
            registration.renew().await?;
            if requeues > 0 {
                worker::requeue_unsubscribed(admin.as_ref(), registry, has_default).await?;
                requeues -= 1;
            }
            registration.check_other_relays().await
        };
        if let Ok(Err(error)) = timeout(2 * Registration::RENEW_EVERY, round).await {
            tracing::error!(event = "worker_check_failed", %error, "the worker's periodic check failed");
        }
        sleep(Registration::RENEW_EVERY).await;
    }
}
