//! `--listen`: health checks, metrics and the console beside a relay or consumer.

use std::time::Duration;

use sendoff_core::Result;
use sendoff_server::{Admin, Api, Monitor};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::configuration::Configuration;
use crate::http::{Bounds, listen, serve, warn_if_exposed};
use crate::site;
use crate::stop::Stop;

/// A scrape may wait for the database, and idle browser connections must not crowd it out.
const BOUNDS: Bounds = Bounds { connections: 256, request_timeout: Duration::from_secs(15) };

/// Runs until the work has stopped, so that metrics stay available during shutdown.
#[derive(Debug)]
pub(crate) struct Server {
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Server {
    /// # Errors
    /// The address is invalid or cannot be bound.
    pub(crate) async fn begin(
        configuration: &Configuration,
        address: &str,
        monitor: &Monitor,
        admin: Admin,
    ) -> Result<Self> {
        let has_console = admin.is_enabled();
        let api = Api::new().monitor(monitor.clone()).public_metrics().admin(admin);
        let routes = api.request_timeout(BOUNDS.request_timeout).router()?;
        let routes = site::complete(routes, has_console, &configuration.options())?;
        let (listener, address) = listen(address).await?;
        let (stop, stopped) = Stop::manual();
        let task = tokio::spawn(serve(listener, routes, BOUNDS, stopped));
        tracing::info!(
            event = "listening", %address,
            "serving http://{address}/health/ready and http://{address}/metrics"
        );
        if has_console {
            warn_if_exposed(address);
            tracing::info!("the console is at http://{address}/console");
        }
        Ok(Self { stop, task })
    }

    /// Stops, allowing a second for requests in progress.
    pub(crate) async fn end(self) {
        self.stop.send_replace(true);
        let _ = tokio::time::timeout(Duration::from_secs(1), self.task).await;
    }
}
