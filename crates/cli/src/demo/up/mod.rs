//! `sendoff up`: the whole demo in one process that needs no server.
//!
//! Orders come from HTTP and a load generator. [`crate::demo::shop`] commits each with its message,
//! and a relay delivers the messages to a file and to the [`subscribers`].

mod barriers;
mod controls;
mod failure_log;
mod http;
mod load;
mod metrics;
mod partner;
mod scripts;
mod subscribers;

use std::sync::Arc;
use std::time::Duration;

use sendoff_brokers::file::{FilePublisher, FolderKeys};
use sendoff_core::backend::Store;
use sendoff_core::relay::{Relay, RelayCounters, TARGET_DEFAULT};
use sendoff_core::store::OutboxAdmin;
use sendoff_core::{Error, ErrorKind, Publisher, Result, Wake};
use sendoff_server::{Admin, Monitor, with_timeout};
use sendoff_stores::sqlite::{SqliteOptions, SqliteStore};
use serde_json::json;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::arguments::UpArguments;
use crate::configuration::Configuration;
use crate::demo::shop::{DataFolder, Shop};
use crate::exit::{CommandResult, Exit, Failure};
use crate::log;
use crate::loopback;
use crate::output::{Format, counted, grouped, more_counts, plural};
use crate::stop::Stop;
use crate::store::quoted;

use barriers::Secrets;
use controls::{Controls, FaultyTarget};
use metrics::{Metrics, Snapshot};
use partner::Partner;
use scripts::{Counts, Tenants};

/// The interval between checks for pending messages while draining.
const DRAIN_POLL: Duration = Duration::from_millis(50);

/// The generated token's name in the audit log.
const TOKEN_NAME: &str = "api-token";

/// Runs until a signal, then drains and prints a summary.
pub(crate) async fn run(
    configuration: &Configuration,
    arguments: &UpArguments,
    format: Format,
) -> CommandResult {
    let settings = configuration.relay()?;
    let patience = settings.cancel_after;
    let folder = DataFolder::make(&arguments.data)?;
    // Open this first: its lock detects another `up` in the same directory.
    let publisher = Arc::new(FaultyTarget::new(open_target(&folder)?));
    folder.warn_of_missing_database();
    let store = open_store(configuration, &folder).await?;
    let listener = loopback::on(arguments.port).await?;
    let wake = Wake::new();
    let (shop, writer) = Shop::open(&folder.database(), wake.clone())?;
    let stop = Stop::listen()?;
    let secrets = Secrets::of(configuration, &folder)?;
    let counts = Arc::new(Counts::default());
    let metrics =
        Metrics::begin(shop.clone(), store.clone(), secrets.signer.clone(), &folder.delivered())
            .await?;
    let metrics = Arc::new(metrics.with_scripts(counts.clone()));
    let partner = Partner::new(&folder, listener.port, secrets.token.clone(), shop.clone());
    let backend = store.clone().into_store();
    let monitor = Monitor::relay(&backend);
    let bounds = crate::http::Bounds::of(configuration)?;
    let tenants = Tenants::default();
    let controls = Controls::new(&publisher, &backend, &metrics);
    let worker =
        subscribers::register(&backend, &folder.database(), controls.is_mailer_broken.clone())
            .await?;
    let first = metrics.read().await?;
    if arguments.rate > 0 && first.committed == 0 {
        shop.start_import().await?;
    }

    let admin = console(configuration, &backend, controls, tenants.clone())?;
    let admin = admin.operator_token(TOKEN_NAME, &secrets.token);
    let login = admin.login_path(TOKEN_NAME).unwrap_or_default();
    let api = secrets.api().barriers(&backend).admin(admin).wake(wake.clone());
    let api = api.monitor(monitor.clone()).public_metrics();
    let api = api.request_timeout(bounds.request_timeout).router()?;

    let address = format!("sqlite:{}", folder.database().display());
    let quarantine = format!("{} --store {}", log::QUARANTINE, quoted(&address));
    let relay = Relay::builder(store.clone(), publisher.clone())
        .settings(settings)
        .wake(wake)
        .report(log::reports(publisher.address(), &quarantine))
        .build()?;
    monitor.watch(&relay, publisher.address());
    let worker = tokio::spawn(subscribers::run(worker, relay.readiness(), stop.clone()));
    let relay = Running::begin(relay);
    let endpoint = Endpoint { port: listener.port, folder: &folder, rate: arguments.rate, login };
    endpoint.announce(arguments.port, first.committed, format)?;
    let routes = http::routes(metrics.clone(), endpoint.urls());
    let routes = with_timeout(routes, bounds.request_timeout).merge(api);
    let server = tokio::spawn(crate::http::serve(listener.socket, routes, bounds, stop.clone()));
    let partner = tokio::spawn(partner.run(stop.clone()));
    let load = tokio::spawn(load::run(arguments.rate, metrics.clone(), stop.clone()));
    let scripts =
        scripts::begin(folder.scenario(), arguments.rate > 0, counts, tenants, stop.clone());
    metrics::show(&metrics, format, stop.asked()).await?;

    publisher.set_down(false);
    // Stop the producers before draining.
    let _ = tokio::time::timeout(patience, async {
        (load.await, partner.await, server.await, scripts.await, worker.await)
    })
    .await;
    let drained = drain(&store, patience).await;
    let counters = relay.end().await?;
    let last = metrics.read().await?;
    drop((metrics, shop));
    // The thread exits when its last handle is dropped. A hung handler must not block shutdown.
    let _ =
        tokio::time::timeout(patience, tokio::task::spawn_blocking(move || writer.join())).await;
    endpoint.print_summary(&first, &last, &counters, format)?;
    Ok(if drained { Exit::Done } else { Exit::GaveUp })
}

fn open_target(folder: &DataFolder) -> Result<FilePublisher> {
    FilePublisher::open(folder.delivered()).map_err(|error| match error.kind() {
        ErrorKind::Locked => {
            error.advice("stop the other demo, or choose another folder with --data")
        }
        _ => error,
    })
}

async fn open_store(
    configuration: &Configuration,
    folder: &DataFolder,
) -> Result<Arc<SqliteStore>> {
    let options =
        SqliteOptions { create: true, ..SqliteOptions::from_options(&configuration.options())? };
    let store =
        SqliteStore::open(&folder.database(), options)?.with_key_source(Arc::new(FolderKeys));
    store.migrate().await?;
    Ok(Arc::new(store))
}

fn console(
    configuration: &Configuration,
    store: &Store,
    controls: Controls,
    tenants: Tenants,
) -> Result<Admin> {
    Ok(crate::admin::with_access(Admin::new(store), &configuration.options())?
        .target(TARGET_DEFAULT, controls.target.address())
        .tenants(move || tenants.get().map_or_else(Vec::new, |stats| stats()))
        .demo(Arc::new(controls)))
}

/// Waits until no due message is pending. Returns false if that takes longer than `patience`.
async fn drain(store: &SqliteStore, patience: Duration) -> bool {
    let until = Instant::now() + patience;
    loop {
        match store.stats().await {
            Ok(stats) if stats.due == 0 => return true,
            Ok(_) => {}
            Err(error) => tracing::error!(%error, "failed to count pending messages"),
        }
        if Instant::now() > until {
            return false;
        }
        tokio::time::sleep(DRAIN_POLL).await;
    }
}

/// A relay running in the background.
struct Running {
    stop: oneshot::Sender<()>,
    task: JoinHandle<RelayCounters>,
}

impl Running {
    fn begin(relay: Relay) -> Self {
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(relay.run(async {
            // Dropping the sender also stops the relay.
            let _ = stopped.await;
        }));
        Self { stop, task }
    }

    async fn end(self) -> Result<RelayCounters> {
        drop(self.stop);
        self.task.await.map_err(|error| {
            Error::new(ErrorKind::Unexpected, "stopping the relay").caused_by(error)
        })
    }
}

/// Where the demo runs, for its start and end messages.
struct Endpoint<'a> {
    port: u16,
    folder: &'a DataFolder,
    rate: u32,
    /// A credential: printed, but never served.
    login: String,
}

impl Endpoint<'_> {
    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    fn urls(&self) -> serde_json::Value {
        let url = self.url();
        json!({
            "console": format!("{url}/console"),
            "figures": format!("{url}/"),
            "status": format!("{url}/status"),
            "place_an_order": format!("{url}/orders"),
            "one_order": format!("{url}/orders/ID"),
            "start_an_import": format!("{url}/imports"),
            "send_an_upload": format!("{url}/uploads"),
            "send_a_batch": format!("{url}/batches"),
            "one_batch": format!("{url}/batches/ID"),
            "barriers": format!("{url}/v1/barriers"),
            "description": format!("{url}/openapi.json"),
        })
    }

    /// Returns the `--data` flag for another command, or an empty string for the default directory.
    fn data_flag(&self) -> String {
        let here = std::env::current_dir()
            .map(|folder| folder.join(crate::arguments::DEMO_FOLDER))
            .and_then(|folder| folder.canonicalize());
        match here {
            Ok(default) if default == self.folder.path() => String::new(),
            _ => format!(" --data {}", quoted(&self.folder.path().display().to_string())),
        }
    }

    fn announce(
        &self,
        wanted: u16,
        committed: u64,
        format: Format,
    ) -> std::result::Result<(), Failure> {
        let url = self.url();
        let data = self.folder.path().display().to_string();
        let login = format!("{url}{}", self.login);
        let pid = std::process::id();
        let busy = wanted != 0 && wanted != self.port;
        let mut text = String::new();
        if busy {
            text.push_str(&format!("port {wanted} is busy; using {}\n", self.port));
        }
        if committed > 0 {
            text.push_str(&format!("resuming with {}\n", counted(committed, "order")));
        }
        let load = match self.rate {
            0 => "none; send your own orders".to_owned(),
            rate => format!("{rate} generated orders/s; one in ten is rolled back on purpose"),
        };
        text.push_str(&format!(
            "console  {login}\n\
             orders   {url}/orders\n\
             status   {url}/\n\
             barriers {url}/v1/barriers (the bearer token is in api-token)\n\
             data     {data} (shop.db, delivered.jsonl)\n\
             scripts  {data}/host/scripts (Luau; a simulated partner replies in host/buckets)\n\
             load     {load}\n\
             try      curl -d '{{\"customer\":\"you\",\"item\":\"tea\",\"quantity\":2}}' {url}/orders\n\
             batch    curl -X POST {url}/imports\n\
             note     one row of each import is quarantined on purpose, until you retry the batch\n\
             partner  curl -d '{{\"documents\":1000}}' {url}/uploads\n\
             check    kill -9 {pid}, restart, then run: sendoff verify{}\n\
             stop     Ctrl-C; delete the data folder to start over\n",
            self.data_flag()
        ));
        format.answer(
            &json!({
                "event": "started",
                "url": url,
                "login": login,
                "urls": self.urls(),
                "port": self.port,
                "port_was_busy": busy,
                "data": data,
                "pid": pid,
                "committed": committed,
                "rate": self.rate,
                "scripts": format!("{data}/host/scripts"),
            }),
            &text,
        )
    }

    fn print_summary(
        &self,
        first: &Snapshot,
        last: &Snapshot,
        counters: &RelayCounters,
        format: Format,
    ) -> std::result::Result<(), Failure> {
        let paused = match last.paused {
            0 => String::new(),
            count => format!(", {} paused (`sendoff pauses`)", grouped(count)),
        };
        let messages = plural(last.delivered, "message", "messages");
        let delivered = format!(
            "{messages} delivered ({} in this run)",
            grouped(last.delivered - first.delivered)
        );
        let more = more_counts(&[
            (last.rolled_back_now, "rolled back on purpose"),
            (last.delivered, &delivered),
            (last.pending, "in the outbox"),
        ]);
        let text = format!(
            "stopped: {} committed ({} in this run){more}{paused}\ncheck with: sendoff verify{}\n",
            counted(last.committed, "order"),
            grouped(last.committed_now),
            self.data_flag(),
        );
        format.answer(&json!({ "event": "stopped", "figures": last, "relay": counters }), &text)
    }
}
