//! Serves a worker's console, health checks and metrics.
//!
//! Replicas on one machine share their settings, so the address goes to the first that binds it. The others keep
//! trying, or nobody would listen after a rolling deploy.

use std::convert::Infallible;
use std::time::Duration;

use sendoff_core::Result;
use sendoff_server::{Admin, Monitor};
use tokio::time::sleep;

use crate::admin;
use crate::configuration::{Configuration, settings};
use crate::http::listen;
use crate::listen::Server;
use crate::store::Store;

const RETRY_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct Listener<'a> {
    configuration: &'a Configuration,
    store: &'a Store,
    monitor: &'a Monitor,
    /// The name and address of each subscriber and target.
    targets: &'a [(String, String)],
    server: Option<Server>,
}

impl<'a> Listener<'a> {
    pub(crate) async fn start(
        configuration: &'a Configuration,
        store: &'a Store,
        monitor: &'a Monitor,
        targets: &'a [(String, String)],
    ) -> Result<Self> {
        let mut listener = Self { configuration, store, monitor, targets, server: None };
        let Some(address) = listener.address() else { return Ok(listener) };

        match Server::begin(configuration, address, monitor, listener.admin()?).await {
            Ok(server) => listener.server = Some(server),
            Err(error) => tracing::warn!(
                event = "not_listening",
                %error,
                "running without the console and metrics until the address is free"
            ),
        }
        Ok(listener)
    }

    /// Binds the address once it is free. Runs until it is dropped.
    pub(crate) async fn take_address_over(&mut self) -> Infallible {
        while self.server.is_none()
            && let Some(address) = self.address()
        {
            sleep(RETRY_EVERY).await;

            // Trying the address costs far less than building the routes.
            let is_free = listen(address).await.is_ok();
            if is_free && let Ok(admin) = self.admin() {
                let server = Server::begin(self.configuration, address, self.monitor, admin).await;

                // Either another replica was faster, or `start` has already logged this error.
                self.server = server.ok();
            }
        }
        std::future::pending().await
    }

    pub(crate) async fn end(self) {
        if let Some(server) = self.server {
            server.end().await;
        }
    }

    fn address(&self) -> Option<&'a str> {
        self.configuration.text(&settings::RELAY_LISTEN)
    }

    fn admin(&self) -> Result<Admin> {
        let admin = admin::of_store(self.configuration, self.store)?;
        Ok(self.targets.iter().fold(admin, |admin, (name, address)| admin.target(name, address)))
    }
}
