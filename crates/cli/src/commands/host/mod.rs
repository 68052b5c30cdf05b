//! `sendoff host`: runs tenants' scripts on events, until it is stopped.

mod callbacks;
mod file;
mod listen;
mod outgoing;
mod resources;
#[cfg(feature = "s3")]
mod s3;
mod schedule;
mod secrets;
mod server;
mod tenant;
mod test;

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use sendoff_core::{ErrorKind, Result};
use sendoff_script::DEFINITIONS;
use sendoff_script::host::{Host, HostSettings, Outgoing, Resident};
use sendoff_server::Admin;
use serde_json::json;

use crate::admin;
use crate::arguments::{HostArguments, HostCommand};
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit};
use crate::log;
use crate::output::{Format, counted, more_counts_for};
use crate::stall;
use crate::stop::Stop;
use crate::store::Store;

use file::HostFile;
use resources::Resources;
use server::BoundServer;

const FILE_DEFAULT: &str = "host.toml";

/// Runs the host, or one of its subcommands.
pub(crate) async fn run(
    configuration: &Configuration,
    config: Option<&Path>,
    arguments: &HostArguments,
    format: Format,
) -> CommandResult {
    let path = config.map_or_else(|| PathBuf::from(FILE_DEFAULT), Path::to_path_buf);
    match &arguments.command {
        Some(HostCommand::Types) => {
            format.answer(&json!({ "definitions": DEFINITIONS }), DEFINITIONS)?;
            Ok(Exit::Done)
        }
        Some(HostCommand::Test(test)) => test::run(&HostFile::read(&path)?, test, format).await,
        None => host(configuration, &HostFile::read(&path)?, format).await,
    }
}

/// Builds the host that a file describes, for `sendoff up`.
#[cfg(feature = "demo")]
pub(crate) async fn from_file(path: &Path) -> Result<Host> {
    let (host, _) = build(&Configuration::default(), &HostFile::read(path)?).await?;
    Ok(host)
}

/// Prepares the store and builds the host with its tenants and subscriptions.
async fn build(configuration: &Configuration, file: &HostFile) -> Result<(Host, Store)> {
    let mut resources = Resources::default();
    let residents = file.residents(&mut resources).await?;
    let store = Box::pin(open_store(configuration, file, &residents)).await?;
    let steps = store.scripts()?;
    let prepare = async {
        if file.migrates() {
            store.admin().migrate().await?;
        }
        store.check_schema().await.map_err(|error| match error.kind() {
            ErrorKind::SchemaMissing => {
                error.advice("remove `migrate = false` from [db], or run `sendoff migrate`")
            }
            _ => error,
        })?;
        store.check_subscribers(true).await
    };
    stall::check_at_startup(stall::of_store(configuration, &store), None, prepare).await?;
    let outgoing: Arc<dyn Outgoing> = Arc::new(outgoing::Http::default());
    let report = log::reports("scripts", log::QUARANTINE);
    let settings = HostSettings::default();
    let mut host =
        Host::from_parts(store.outbox(), steps, residents, &settings, &outgoing, report)?;
    for intake in resources.intakes(file.queue()?, &file.options(configuration)).await? {
        host.take_in(store.inbox()?, intake)?;
    }
    Ok((host, store))
}

/// Opens the store with `SENDOFF_PASSWORD_COMMAND`, unless that is evidently meant for another.
async fn open_store(
    configuration: &Configuration,
    file: &HostFile,
    residents: &[Resident],
) -> Result<Store> {
    let is_denied = async |store: &Store| {
        let checked = stall::of_store(configuration, store).misconfiguration().await;
        checked.is_err_and(|error| error.kind() == ErrorKind::Denied)
    };
    let command = configuration.variable("password_command").filter(|_| file.lacks_password());
    let store = file.open_store(configuration, residents, command)?;
    if command.is_some() && is_denied(&store).await {
        let without = file.open_store(configuration, residents, None)?;
        if !is_denied(&without).await {
            tracing::warn!("SENDOFF_PASSWORD_COMMAND is ignored: db.url works only without it");
            return Ok(without);
        }
    }
    Ok(store)
}

/// Runs the host until a stop signal.
async fn host(configuration: &Configuration, file: &HostFile, format: Format) -> CommandResult {
    let (host, store) = build(configuration, file).await?;
    let tenants = file.tenant_count();
    let options = file.options(configuration);
    let admin = admin::with_access(Admin::new(&store), &options)?;
    let has_console = admin.is_enabled();
    let served = match file.listens() {
        Some(wanted) => {
            Some(BoundServer::listen(file, wanted, &host, &store, admin, &options).await?)
        }
        None => None,
    };
    let stop = Stop::listen()?;
    let shown = &store.shown;
    let mut started = json!({
        "event": "started", "store": shown, "tenants": tenants, "pid": std::process::id(),
    });
    let mut text =
        format!("host       {}\nstore      {shown}\n", counted(tenants as u64, "tenant"));
    if let Some(address) = served.as_ref().map(|served| served.address) {
        started["url"] = json!(format!("http://{address}"));
        started["port"] = json!(address.port());
        text.push_str(&format!("callbacks  http://{address}/v1/tenants/TENANT/callbacks/SCRIPT\n"));
        if has_console {
            text.push_str(&format!("console    http://{address}/console\n"));
        }
    }
    text.push_str("stop       Ctrl-C\n");
    format.announce(&started, &text);
    let server = served.map(|served| tokio::spawn(served.run(stop.clone())));
    let counters = host.run(stop.asked()).await?;
    if let Some(server) = server {
        // This ends with the last response, and every request has a timeout.
        let _ = server.await;
    }
    let more = [(counters.failed, "failed and retried"), (counters.quarantined, "quarantined")];
    let more = more_counts_for(std::io::stdout().is_terminal(), |count| count.to_string(), &more);
    let text = format!("stopped: {} handled{more}", counted(counters.settled, "event"));
    format.announce(&json!({ "event": "stopped", "tally": counters }), &text);
    Ok(Exit::Done)
}
