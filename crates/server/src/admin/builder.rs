//! Configures the store, tokens and options of the admin API and the console.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::backend::Store;
use sendoff_core::store::{ClaimStore, Doctor, OutboxAdmin};
#[cfg(feature = "script")]
use sendoff_script::host::TenantStats;

use super::access::{Access, Purpose, Role};

/// Configures the admin API and the web console; see [`Api::admin`](crate::Api::admin).
///
/// Both stay off until a token is added. A token needs at least 16 bytes. Its name identifies it in
/// the log of changes.
#[must_use]
pub struct Admin {
    pub(super) source: Source,
    pub(super) outbox: Arc<dyn OutboxAdmin>,
    pub(crate) access: Access,
    pub(super) show_bodies: bool,
    pub(super) row_locks: bool,
    /// Name and address.
    pub(super) targets: Vec<(String, String)>,
    pub(super) checks: Vec<Arc<dyn Doctor>>,
    #[cfg(feature = "script")]
    pub(crate) tenants: Option<Box<dyn Fn() -> Vec<TenantStats> + Send + Sync>>,
    pub(crate) demo: Option<Arc<dyn DemoControls>>,
}

pub(super) enum Source {
    Store(Store),
    Table(Arc<dyn ClaimStore>),
}

/// The buttons of `sendoff up`. Not a stable API.
#[doc(hidden)]
#[async_trait]
pub trait DemoControls: Send + Sync {
    /// Each button's name and label.
    fn buttons(&self) -> Vec<(&'static str, &'static str)>;

    /// Handles a button. Returns the id of a barrier to show.
    async fn press(&self, name: &str) -> Result<Option<String>>;
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin").field("store", &self.address()).finish_non_exhaustive()
    }
}

impl Admin {
    /// Administers this store.
    pub fn new(store: &Store) -> Self {
        Self::of(Source::Store(store.clone()), store.admin())
    }

    /// Administers an external table, whose rows `outbox` finds and changes. Not a stable API.
    #[doc(hidden)]
    pub fn external_table(table: Arc<dyn ClaimStore>, outbox: Arc<dyn OutboxAdmin>) -> Self {
        Self::of(Source::Table(table), outbox).row_locks()
    }

    fn of(source: Source, outbox: Arc<dyn OutboxAdmin>) -> Self {
        Self {
            source,
            outbox,
            access: Access::default(),
            show_bodies: false,
            row_locks: false,
            targets: Vec::new(),
            checks: Vec::new(),
            #[cfg(feature = "script")]
            tenants: None,
            demo: None,
        }
    }

    /// Adds a token that may read and change everything.
    pub fn operator_token(mut self, name: impl Into<String>, token: impl Into<String>) -> Self {
        self.access.add(name.into(), Role::Operator, token.into());
        self
    }

    /// Adds a token that may only read, and never sees a body.
    pub fn read_token(mut self, name: impl Into<String>, token: impl Into<String>) -> Self {
        self.access.add(name.into(), Role::Reader, token.into());
        self
    }

    /// Lets operators see an unpublished message's headers, the first 16 KiB of its body, and the
    /// start of the receiver's response.
    pub fn show_bodies(self) -> Self {
        Self { show_bodies: true, ..self }
    }

    /// Declares that the relays use row locks, so that unleased lanes are not reported as a fault.
    pub fn row_locks(self) -> Self {
        Self { row_locks: true, ..self }
    }

    /// Lists a target of the [watched](crate::Monitor::watch) relay, as
    /// [`Routes::targets`](sendoff_core::relay::Routes::targets) names it.
    pub fn target(mut self, name: impl Into<String>, address: impl Into<String>) -> Self {
        self.targets.push((name.into(), address.into()));
        self
    }

    /// Adds diagnostic checks to those of the store.
    pub fn checks(mut self, checks: Arc<dyn Doctor>) -> Self {
        self.checks.push(checks);
        self
    }

    /// Shows the counters from [`Host::tenant_stats`](sendoff_script::host::Host::tenant_stats).
    #[cfg(feature = "script")]
    #[doc(hidden)]
    pub fn tenants(self, stats: impl Fn() -> Vec<TenantStats> + Send + Sync + 'static) -> Self {
        Self { tenants: Some(Box::new(stats)), ..self }
    }

    #[doc(hidden)]
    pub fn demo(self, controls: Arc<dyn DemoControls>) -> Self {
        Self { demo: Some(controls), ..self }
    }

    /// Returns whether a token was added.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        !self.access.is_empty()
    }

    /// Returns a link, relative to the router, that logs in as the named token for the next 12
    /// hours. It does not reveal the token, but grants its rights in the console.
    #[must_use]
    pub fn login_path(&self, name: &str) -> Option<String> {
        Some(format!("/console/login#{}", self.access.named(name)?.issue(Purpose::Link)))
    }

    pub(crate) fn address(&self) -> &str {
        match &self.source {
            Source::Store(store) => store.address(),
            Source::Table(table) => table.address(),
        }
    }
}
