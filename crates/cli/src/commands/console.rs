//! `sendoff console`: the console of a store or table, for the person who runs the command.

use std::io::IsTerminal;

use sendoff_server::{Api, Monitor};
use serde_json::json;

use crate::arguments::ConsoleArguments;
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit};
use crate::http::{self, Bounds};
use crate::layout::Table;
use crate::output::Format;
use crate::stop::Stop;
use crate::store::Store;
use crate::{admin, browser, loopback, secret, site, stall};

/// The generated token's name in the audit log.
const TOKEN_NAME: &str = "sendoff-console";

/// Serves the console until a signal.
pub(crate) async fn run(
    configuration: &Configuration,
    arguments: &ConsoleArguments,
    format: Format,
) -> CommandResult {
    let bounds = Bounds::of(configuration)?;
    let (table, store);
    let (admin, monitor, detector, shown) = if let Some(layout) = configuration.layout()? {
        table = Table::open(configuration, layout, false)?;
        table.backend.check_table().await?;
        let monitor = Monitor::external_table(table.backend.clone());
        let detector = stall::of_table(configuration, &table);
        (admin::of_table(configuration, &table)?, monitor, detector, &table.shown)
    } else {
        store = Store::open(configuration, false)?;
        let detector = stall::of_store(configuration, &store);
        stall::watch_during(detector.clone(), None, store.check_schema()).await?;
        (admin::of_store(configuration, &store)?, Monitor::store(&store), detector, &store.shown)
    };
    // The token is never stored, so the link and its sessions end with this process.
    let admin = admin.operator_token(TOKEN_NAME, secret::random_text()?);
    let listener = loopback::on(arguments.port).await?;
    let url = format!("http://127.0.0.1:{}", listener.port);
    let login = format!("{url}{}", admin.login_path(TOKEN_NAME).unwrap_or_default());
    let api = Api::new().monitor(monitor.clone()).admin(admin);
    let routes = api.request_timeout(bounds.request_timeout).router()?;
    let routes = site::complete(routes, true, &configuration.options())?;
    let stop = Stop::listen()?;
    format.announce(
        &json!({
            "event": "started", "url": url, "login": login, "port": listener.port, "store": shown,
            "pid": std::process::id(),
        }),
        &format!("console  {login}\nstore    {shown}\nstop     Ctrl-C\n"),
    );
    let opens = !arguments.no_browser && format == Format::Text && std::io::stdout().is_terminal();
    let page = opens.then(|| browser::open(&login));
    if let Some(Err(error)) = &page {
        tracing::warn!(%error, "could not start a browser; open the link yourself");
    }
    let server = http::serve(listener.socket, routes, bounds, stop);
    stall::watch_during(detector, Some(&monitor), server).await;
    format.announce(&json!({ "event": "stopped" }), "stopped\n");
    Ok(Exit::Done)
}
