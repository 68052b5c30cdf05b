//! The host's HTTP server: script callbacks, health checks, metrics and the console.

use std::net::SocketAddr;

use axum::Router;
use sendoff_core::Result;
use sendoff_core::backend::{Options, Store};
use sendoff_script::host::Host;
use sendoff_server::{Admin, Api, Monitor, Tenants};
use tokio::net::TcpListener;

use super::file::HostFile;
use super::listen::Listen;
use crate::http::{self, Bounds};
use crate::site;
use crate::stop::Stop;

/// A server that is bound but not yet serving.
pub(super) struct BoundServer {
    listener: TcpListener,
    pub(super) address: SocketAddr,
    routes: Router,
    bounds: Bounds,
}

impl BoundServer {
    /// Binds the listener and builds the routes.
    ///
    /// # Errors
    /// If there is no token, one is too short, or the address cannot be bound.
    pub(super) async fn listen(
        file: &HostFile,
        wanted: &Listen,
        host: &Host,
        store: &Store,
        admin: Admin,
        options: &Options,
    ) -> Result<Self> {
        let has_console = admin.is_enabled();
        let openers = file.tokens(wanted, has_console)?;
        let (listener, address) = http::listen(&wanted.listen).await?;
        http::warn_if_exposed(address);
        let wall = file.wall_max();
        let bounds = wanted.bounds(wall);
        let mut tenants = Tenants::new(host.callbacks(), Listen::patience(wall));
        for (name, tokens) in openers.each {
            tenants = tenants.tenant(name, tokens);
        }
        let tenants = file.with_callbacks(tenants)?;
        let monitor = Monitor::relay(store);
        monitor.watch(host, "scripts");
        let api = Api::new().tokens(openers.every).tenants(tenants).monitor(monitor);
        let api = api.admin(admin.tenants(host.tenant_stats())).wake(host.wake());
        let routes = api.request_timeout(bounds.request_timeout).router()?;
        Ok(Self {
            listener,
            address,
            routes: site::complete(routes, has_console, options)?,
            bounds,
        })
    }

    /// Serves requests until stopped, then finishes those in progress.
    pub(super) async fn run(self, stop: Stop) {
        http::serve(self.listener, self.routes, self.bounds, stop).await;
    }
}
