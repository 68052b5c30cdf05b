//! The builder that assembles the router.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use sendoff_core::backend::Store;
use sendoff_core::{Error, Result, Wake};
use utoipa_axum::router::OpenApiRouter;

use crate::admin::{self, Admin, Service};
use crate::auth::Keys;
use crate::body::Bodies;
use crate::monitor::{self, Monitor};
use crate::secret::Secrets;
use crate::signer::Signer;
#[cfg(feature = "script")]
use crate::tenants::{self, Tenants};
use crate::timeout::with_timeout;
use crate::{barriers, console, openapi, problem};

const BUILDING: &str = "building the HTTP API";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Builds a router from the routes you choose, plus `GET /openapi.json`, which describes them.
#[derive(Debug, Default)]
#[must_use]
pub struct Api {
    tokens: Secrets,
    admin: Option<Admin>,
    barriers: Option<Store>,
    signer: Option<Signer>,
    wake: Wake,
    monitor: Option<Monitor>,
    public_metrics: bool,
    #[cfg(feature = "script")]
    tenants: Option<Tenants>,
    request_timeout: Option<Duration>,
    describe_all_routes: bool,
}

impl Api {
    /// Creates an API with no routes and no tokens.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the bearer tokens for barriers, metrics and every tenant's scripts. Each needs at least
    /// 16 bytes. Without any, those routes refuse every request.
    pub fn tokens(self, tokens: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { tokens: Secrets::new(tokens), ..self }
    }

    /// Adds `/v1/barriers` and `/v1/callbacks` for the store's barriers.
    pub fn barriers(self, store: &Store) -> Self {
        Self { barriers: Some(store.clone()), ..self }
    }

    /// Adds the admin API under `/v1` and the web console at `/console`, if `admin` has a token.
    /// Stalls and target outages come from the [monitor](Self::monitor).
    ///
    /// Inside a Tokio runtime, a task samples the outbox for the charts until the router is dropped.
    pub fn admin(self, admin: Admin) -> Self {
        Self { admin: Some(admin).filter(Admin::is_enabled), ..self }
    }

    /// Enables callback tokens. Without a signer, requests that need one fail with `callbacks_off`.
    pub fn signer(self, signer: Signer) -> Self {
        Self { signer: Some(signer), ..self }
    }

    /// Wakes a relay in this process when a barrier may have completed, so that the continuation is
    /// published before the next poll.
    pub fn wake(self, wake: Wake) -> Self {
        Self { wake, ..self }
    }

    /// Adds `/health/live`, `/health/ready` and `/healthz`, which are public, and `/metrics`.
    pub fn monitor(self, monitor: Monitor) -> Self {
        Self { monitor: Some(monitor), ..self }
    }

    /// Serves `/metrics` without a token. Use it only on an address that outsiders cannot reach.
    pub fn public_metrics(self) -> Self {
        Self { public_metrics: true, ..self }
    }

    /// Adds `/v1/tenants/{tenant}/callbacks/{name}`, which calls a tenant's script.
    #[cfg(feature = "script")]
    #[doc(hidden)]
    pub fn tenants(self, tenants: Tenants) -> Self {
        Self { tenants: Some(tenants), ..self }
    }

    /// Limits how long a request may take, including reading its body. The default is 30 seconds.
    pub fn request_timeout(self, timeout: Duration) -> Self {
        Self { request_timeout: Some(timeout), ..self }
    }

    /// Makes `/openapi.json` also describe the routes that were not chosen, so that one generated
    /// client fits all your processes.
    pub fn describe_all_routes(self) -> Self {
        Self { describe_all_routes: true, ..self }
    }

    /// Builds the router, for [`Router::nest`] or [`Router::merge`] in a service with any state.
    ///
    /// It has no fallback. Paths in its responses include the prefix it is nested under.
    ///
    /// # Errors
    /// A token is too short, the timeout is zero, or barriers were chosen and the store does not
    /// support them or there is neither a token nor a signer.
    pub fn router<S: Clone + Send + Sync + 'static>(self) -> Result<Router<S>> {
        Ok(self.build()?.with_state(()))
    }

    fn build(self) -> Result<Router> {
        let timeout = self.request_timeout.unwrap_or(REQUEST_TIMEOUT);
        if timeout.is_zero() {
            return Err(Error::invalid(BUILDING, "the request timeout is zero"));
        }
        let keys = Keys::new(&self.tokens)?;
        let bodies = Bodies::new();
        let all = self.describe_all_routes;
        let start =
            |admin| Service::start(admin, self.monitor.clone(), self.wake.clone(), bodies.clone());
        let admin = self.admin.map(start).transpose()?.inspect(admin::sampler::start);
        let barriers = match self.barriers {
            Some(_) if self.tokens.is_empty() && self.signer.is_none() => {
                return Err(Error::invalid(BUILDING, "the barrier routes need a bearer token")
                    .advice("set one with `Api::tokens`"));
            }
            Some(store) => Some(Arc::new(barriers::Context {
                admin: store.barriers()?,
                signer: self.signer,
                bodies: bodies.clone(),
                wake: self.wake,
            })),
            None => None,
        };
        let metrics_keys = (!self.public_metrics).then_some(&keys);
        let routes = chosen(barriers::routes(&keys), barriers, all).merge(chosen(
            monitor::routes(metrics_keys),
            self.monitor,
            all,
        ));
        #[cfg(feature = "script")]
        let routes = {
            let context = self.tenants.map(|tenants| tenants.context(keys, bodies)).transpose()?;
            routes.merge(chosen(tenants::routes(), context, all))
        };
        let routes = routes.merge(chosen(admin::routes(), admin.clone(), all));
        let router =
            openapi::with_document(routes).merge(admin.map(console::router).unwrap_or_default());
        Ok(with_timeout(router.method_not_allowed_fallback(problem::method_not_allowed), timeout))
    }
}

/// A group of routes if it has its state; otherwise nothing, or only its description.
fn chosen<S>(routes: OpenApiRouter<S>, state: Option<S>, describe: bool) -> OpenApiRouter
where
    S: Clone + Send + Sync + 'static,
{
    match state {
        Some(state) => routes.with_state(state),
        None if describe => OpenApiRouter::with_openapi(routes.into_openapi()),
        None => OpenApiRouter::default(),
    }
}
