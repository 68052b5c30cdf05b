//! `sendoff serve`: the barriers, admin API and console of one store.

use sendoff_core::Error;
use sendoff_server::{Api, Monitor, Signer};
use serde_json::json;

use crate::admin;
use crate::configuration::{Configuration, FILE_DEFAULT, settings};
use crate::exit::{CommandResult, Exit};
use crate::http::{self, Bounds};
use crate::output::Format;
use crate::site;
use crate::stall;
use crate::stop::Stop;
use crate::store::Store;

const OPERATION: &str = "starting the server";

/// Serves requests until a signal.
pub(crate) async fn run(configuration: &Configuration, format: Format) -> CommandResult {
    let bounds = Bounds::of(configuration)?;
    let tokens = configuration.secrets(&settings::SERVE_TOKENS)?;
    let admin_tokens = [settings::ADMIN_OPERATOR_TOKENS, settings::ADMIN_READ_TOKENS];
    let has_console = admin_tokens.iter().any(|setting| configuration.set(setting).is_some());
    if tokens.is_empty() && !has_console {
        return Err(Error::invalid(OPERATION, "no bearer token is set")
            .advice(format!(
                "set SENDOFF_SERVE_TOKENS, or `tokens` under [serve] in {FILE_DEFAULT}; generate one with \
                 `openssl rand -hex 32`"
            ))
            .into());
    }
    let secrets = configuration.secrets(&settings::SERVE_CALLBACK_SECRET)?;
    let store = Store::open(configuration, false)?;
    let detector = stall::of_store(configuration, &store);
    stall::watch_during(detector.clone(), None, store.check_schema()).await?;
    let (listener, address) =
        http::listen(configuration.text(&settings::SERVE_LISTEN).unwrap_or_default()).await?;
    let stop = Stop::listen()?;
    http::warn_if_exposed(address);
    let callbacks = !secrets.is_empty();
    let monitor = Monitor::store(&store);
    let mut api =
        Api::new().monitor(monitor.clone()).admin(admin::of_store(configuration, &store)?);
    if callbacks || !tokens.is_empty() {
        api = api.tokens(tokens).barriers(&store);
    }
    if callbacks {
        api = api.signer(Signer::new(secrets)?);
    }
    let routes = api.request_timeout(bounds.request_timeout).router()?;
    let routes = site::complete(routes, has_console, &configuration.options())?;
    let console =
        if has_console { format!("console    http://{address}/console\n") } else { String::new() };
    format.announce(
        &json!({
            "event": "started",
            "url": format!("http://{address}"),
            "port": address.port(),
            "store": store.shown,
            "callbacks": callbacks,
            "pid": std::process::id(),
        }),
        &format!(
            "{console}\
             barriers   http://{address}/v1/barriers\n\
             openapi    http://{address}/openapi.json\n\
             health     http://{address}/health/ready\n\
             store      {}\n\
             callbacks  {}\n\
             stop       Ctrl-C\n",
            store.shown,
            if callbacks { "on" } else { "off: set SENDOFF_SERVE_CALLBACK_SECRET" },
        ),
    );
    let server = http::serve(listener, routes, bounds, stop);
    stall::watch_during(detector, Some(&monitor), server).await;
    format.announce(&json!({ "event": "stopped" }), "stopped\n");
    Ok(Exit::Done)
}
