//! Opens the connections of a store, and keeps them on the current primary.
//!
//! When a new connection finds a different writable server, every older connection is closed, which
//! also fails the calls waiting on it. A frozen server causes no errors and so no new connections;
//! a call that waits for [`STALL`] therefore opens one as a probe.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use sendoff_core::{Error, ErrorKind, Result};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::address::Address;
use super::error::from_driver;
use super::executor::Row;
use super::login::{Host, Login};
use super::options::MySqlOptions;
use super::server::Server;
use super::sql::server as sql;
use crate::connections::{CONNECTIONS_MIN, Connections, Pooled};
use crate::password::PasswordCommand;
use crate::race::{race, restarting_at_failover};
use crate::rotation::Rotation;

/// How long a call waits before each probe.
const STALL: Duration = Duration::from_secs(2);

/// Connections opened at once to end abandoned ones.
const KILLS_MAX: usize = 2;

#[derive(Debug)]
pub(super) struct Connector {
    pub(super) address: Address,
    pub(super) options: MySqlOptions,
    pub(super) connections: Arc<Connections<Session>>,
    password_command: Option<PasswordCommand>,
    pub(super) rotation: Rotation,
    routes: Mutex<Routes>,
    /// Whether to try the URL's own login before the completed one.
    prefers_url: AtomicBool,
    probes: Arc<Semaphore>,
    kills: Semaphore,
}

/// The servers that a caller can use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Primary,
    /// Also a read-only server, if the URL names only one host.
    Any,
}

/// An open connection.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) conn: Conn,
    pub(super) origin: Arc<Origin>,
    /// When its server was last seen to be the primary.
    pub(super) checked: Instant,
    /// How long its statements wait for a lock.
    pub(super) lock_wait: Duration,
}

impl Pooled for Session {
    fn is_reusable(&self) -> bool {
        !self.origin.replaced.is_cancelled()
    }
}

/// Where a connection leads.
#[derive(Debug)]
pub(super) struct Origin {
    pub(super) server: Server,
    /// Cancelled when another server takes over.
    pub(super) replaced: CancellationToken,
    endpoint: Endpoint,
    connection_id: u32,
    opened: Instant,
}

/// Why a call was given up.
#[derive(Debug)]
pub(super) enum Interrupt {
    TimedOut,
    Replaced,
}

/// One address of a host.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Endpoint {
    host: Host,
    ip: Option<IpAddr>,
}

#[derive(Debug, Clone, Default)]
struct Routes {
    /// That of the latest connection to a writable server.
    current: Option<Arc<Origin>>,
    /// Where the primary was before.
    former: Option<Endpoint>,
}

/// One search for a server.
struct Search<'a> {
    operation: &'static str,
    role: Role,
    setup: &'a str,
    is_probe: bool,
}

type Found = (Conn, Server, Endpoint);

/// A server, or each host with its failure.
type Outcome = Result<Found, Vec<(Host, Error)>>;

impl Connector {
    pub(super) fn new(url: &str, options: &MySqlOptions) -> Result<Arc<Self>> {
        let address = Address::parse(url)?;
        Ok(Arc::new(Self {
            prefers_url: AtomicBool::new(!address.has_user()),
            address,
            options: options.clone(),
            connections: Connections::new(options.connections_max.max(CONNECTIONS_MIN)),
            password_command: options.password_command.as_deref().map(PasswordCommand::new),
            rotation: Rotation::default(),
            routes: Mutex::default(),
            probes: Arc::new(Semaphore::new(1)),
            kills: Semaphore::new(KILLS_MAX),
        }))
    }

    /// Opens a connection and runs `setup` on it.
    pub(super) async fn connect(
        &self,
        operation: &'static str,
        role: Role,
        setup: &str,
    ) -> Result<Session> {
        let role = if self.address.hosts.len() > 1 { Role::Primary } else { role };
        self.find(&Search { operation, role, setup, is_probe: false }).await
    }

    /// Awaits a call until `limit`, or until another server takes over.
    pub(super) async fn watch<T>(
        self: &Arc<Self>,
        origin: &Origin,
        limit: Duration,
        call: impl Future<Output = T>,
    ) -> Result<T, Interrupt> {
        let mut call = std::pin::pin!(timeout(limit, call));
        loop {
            tokio::select! {
                biased;
                () = origin.replaced.cancelled() => return Err(Interrupt::Replaced),
                result = &mut call => return result.map_err(|_| Interrupt::TimedOut),
                () = sleep(STALL) => self.probe(),
            }
        }
    }

    /// Ends a connection on the server, which would keep running its statement and holding its locks.
    pub(super) fn kill(self: &Arc<Self>, origin: Arc<Origin>) -> Option<JoinHandle<()>> {
        let this = Arc::clone(self);
        Some(Handle::try_current().ok()?.spawn(async move {
            let _ = timeout(this.options.connect_timeout, Box::pin(this.try_kill(&origin))).await;
        }))
    }

    async fn try_kill(&self, origin: &Origin) -> Option<()> {
        let _permit = self.kills.acquire().await.ok()?;
        self.refresh_password().await.ok()?;
        let mut conn = self.log_in("ending a statement", &origin.endpoint).await.ok()?;
        // On another server, or after a restart, the id belongs to someone else.
        let is_same = Server::read(&mut conn).await.ok()?.identity() == origin.server.identity();
        let age = origin.opened.elapsed().as_secs();
        let uptime = conn.query_map(sql::UPTIME, Row::from_driver).await.ok()?;
        if is_same && uptime.first()?.number::<u64>(1) + 1 >= age {
            conn.query_drop(sql::kill(origin.connection_id)).await.ok()?;
        }
        conn.disconnect().await.ok()
    }

    fn probe(self: &Arc<Self>) {
        let Ok(permit) = Arc::clone(&self.probes).try_acquire_owned() else { return };
        let this = Arc::clone(self);
        tokio::spawn(async move {
            let (operation, role) = ("finding the primary", Role::Primary);
            let _ = this.find(&Search { operation, role, setup: "DO 0", is_probe: true }).await;
            sleep(STALL / 2).await;
            drop(permit);
        });
    }

    async fn refresh_password(&self) -> Result<()> {
        let Some(command) = &self.password_command else { return Ok(()) };
        command.refresh(self.address.as_str()).await
    }

    async fn find(&self, search: &Search<'_>) -> Result<Session> {
        self.refresh_password().await?;

        let replaced = self.routes().current.as_ref().map(|origin| origin.replaced.clone());
        let search_once = || self.rotation.connect(|| self.try_hosts(search).boxed());
        restarting_at_failover(replaced.unwrap_or_default(), search_once).await
    }

    async fn try_hosts(&self, search: &Search<'_>) -> Result<Session> {
        let mut hosts: Vec<&Host> = self.address.hosts.iter().collect();
        let routes = self.routes().clone();
        hosts.sort_by_key(|host| search.rank(&routes, |endpoint| endpoint.host == **host));
        let mut attempts = Vec::new();
        for host in hosts {
            attempts.push(self.try_host(search, host).boxed());
        }
        match race(attempts, is_writable).await {
            Ok(found) => Ok(self.adopt(found)),
            Err(failures) => Err(self.summary(search.operation, failures)),
        }
    }

    async fn try_host(&self, search: &Search<'_>, host: &Host) -> Outcome {
        let resolved = self.resolve(search.operation, host).boxed();
        let mut endpoints = self.bounded(search.operation, host, resolved).await?;
        let routes = self.routes().clone();
        endpoints.sort_by_key(|candidate| search.rank(&routes, |endpoint| endpoint == candidate));
        let mut attempts = Vec::new();
        for endpoint in endpoints {
            let attempt = self.attempt(search, endpoint).boxed();
            attempts.push(self.bounded(search.operation, host, attempt).boxed());
        }
        race(attempts, is_writable).await
    }

    async fn bounded<T>(
        &self,
        operation: &'static str,
        host: &Host,
        step: BoxFuture<'_, Result<T>>,
    ) -> Result<T, Vec<(Host, Error)>> {
        let limit = self.options.connect_timeout;
        let result = timeout(limit, step).await.unwrap_or_else(|_| {
            let error = self.error(ErrorKind::Unreachable, operation);
            Err(error.caused_by(format!("no connection within {limit:?}")))
        });
        result.map_err(|error| vec![(host.clone(), error)])
    }

    async fn resolve(&self, operation: &'static str, host: &Host) -> Result<Vec<Endpoint>> {
        let endpoint = |ip| Endpoint { host: host.clone(), ip };
        let Host::Tcp { name, port } = host else { return Ok(vec![endpoint(None)]) };
        match tokio::net::lookup_host((name.as_str(), *port)).await {
            Ok(addresses) => Ok(addresses.map(|address| endpoint(Some(address.ip()))).collect()),
            Err(error) => Err(self.error(ErrorKind::Unreachable, operation).caused_by(error)),
        }
    }

    async fn attempt(&self, search: &Search<'_>, endpoint: Endpoint) -> Result<Found> {
        let operation = search.operation;
        let failed = |error| from_driver(operation, self.address.as_str(), error);
        let mut conn = self.log_in(operation, &endpoint).await?;
        let server = Server::read(&mut conn).await.map_err(failed)?;
        if let Some(cluster) = server.multi_primary()
            && (!self.address.is_single_writer || self.address.hosts.len() > 1)
        {
            let detail = format!(
                "the server is a node of {cluster}, whose nodes share neither locks nor the order \
                 of inserts, so messages could be published out of order"
            );
            let advice = "route all senders and relays to one node at a time; then give the URL \
                          that one address, and add single-writer=true";
            return Err(self.error(ErrorKind::Invalid, operation).detail(detail).advice(advice));
        }
        if search.role == Role::Primary && !server.is_writable() {
            let error = self.error(ErrorKind::ReadOnly, operation);
            return Err(error
                .caused_by("the server is read-only")
                .advice("connect to the primary"));
        }
        let setup = match server.catch_up() {
            Some(catch_up) => format!("{catch_up}; {}", search.setup),
            None => search.setup.to_owned(),
        };
        conn.query_drop(setup).await.map_err(failed)?;
        Ok((conn, server, endpoint))
    }

    /// The URL's own login remains an alternative, so that an option file cannot break a URL that
    /// works without it.
    async fn log_in(&self, operation: &'static str, endpoint: &Endpoint) -> Result<Conn> {
        if let Some(command) = &self.password_command {
            let login = self.address.login_with(&command.password())?;
            return self.log_in_as(operation, endpoint, &login).await;
        }
        if let Some(rotated) = self.rotation.current() {
            return self.log_in_as(operation, endpoint, &self.address.login_as(rotated)?).await;
        }
        let as_written = &self.address.login;
        let Some(completed) = self.address.completed_login() else {
            return self.log_in_as(operation, endpoint, as_written).await;
        };
        let prefers_url = self.prefers_url.load(Ordering::Relaxed);
        if prefers_url {
            match self.log_in_as(operation, endpoint, as_written).await {
                Err(error) if error.kind() == ErrorKind::Denied => {}
                result => return result,
            }
        }
        let mut result = match completed {
            Ok(login) => self.log_in_as(operation, endpoint, &login).await,
            Err(error) => Err(error),
        };
        // TLS errors are the only unreachable ones with advice.
        let is_refusal = |e: &Error| e.kind() != ErrorKind::Unreachable || e.what_next().is_some();
        if result.is_ok() {
            self.prefers_url.store(false, Ordering::Relaxed);
        } else if !prefers_url
            && result.as_ref().is_err_and(is_refusal)
            && let Ok(conn) = self.log_in_as(operation, endpoint, as_written).await
        {
            self.prefers_url.store(true, Ordering::Relaxed);
            result = Ok(conn);
        }
        result
    }

    async fn log_in_as(
        &self,
        operation: &'static str,
        endpoint: &Endpoint,
        login: &Login,
    ) -> Result<Conn> {
        let result = login.connect(&endpoint.host, endpoint.ip).await;
        result.map_err(|error| from_driver(operation, self.address.as_str(), error))
    }

    /// Records a new connection, and closes the older ones if it leads to another primary.
    fn adopt(&self, (conn, server, endpoint): Found) -> Session {
        let (mut routes, now) = (self.routes(), Instant::now());
        let mut replaced = CancellationToken::new();
        if let Some(old) = routes.current.clone().filter(|_| server.is_writable()) {
            if old.server.identity() == server.identity() {
                replaced = old.replaced.clone();
            } else {
                tracing::info!(
                    store = self.address.as_str(),
                    server = %endpoint.host,
                    "the database failed over; closing older connections"
                );
                old.replaced.cancel();
                routes.former = Some(old.endpoint.clone());
            }
        }
        let connection_id = conn.id();
        let origin = Arc::new(Origin { server, replaced, endpoint, connection_id, opened: now });
        if origin.server.is_writable() {
            routes.current = Some(Arc::clone(&origin));
        }
        Session { conn, origin, checked: now, lock_wait: Duration::ZERO }
    }

    /// A failure that needs fixing, such as a wrong password, matters more than a host that is down
    /// or read-only.
    fn summary(&self, operation: &'static str, failures: Vec<(Host, Error)>) -> Error {
        let describe = |(host, error): &(Host, Error)| match std::error::Error::source(error) {
            Some(cause) => format!("{host}: {cause}"),
            None => format!("{host}: {}", error.kind().as_str()),
        };
        let all: Vec<String> = failures.iter().map(describe).collect();
        let worst = failures.into_iter().map(|(_, error)| error).min_by_key(|error| {
            match (error.kind(), error.what_next()) {
                (ErrorKind::Unreachable, None) => 2,
                (ErrorKind::ReadOnly, _) => 1,
                _ => 0,
            }
        });
        let kind = worst.as_ref().map_or(ErrorKind::Unreachable, Error::kind);
        let is_outage = matches!(kind, ErrorKind::Unreachable | ErrorKind::ReadOnly);
        worst.filter(|_| self.address.hosts.len() == 1 || !is_outage).unwrap_or_else(|| {
            self.error(kind, operation).detail(format!("found no primary: {}", all.join("; ")))
        })
    }

    pub(super) fn error(&self, kind: ErrorKind, operation: &'static str) -> Error {
        Error::new(kind, operation).subject(self.address.as_str())
    }

    fn routes(&self) -> MutexGuard<'_, Routes> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Search<'_> {
    /// The order of attempts: the current primary first, and the former one last.
    ///
    /// A Group Replication primary that is cut off from its group still looks writable, although
    /// its commits hang. A probe therefore asks the other members first.
    fn rank(&self, routes: &Routes, matches: impl Fn(&Endpoint) -> bool) -> u8 {
        match &routes.current {
            Some(current) if matches(&current.endpoint) => {
                if self.is_probe && current.server.is_single_primary() { 2 } else { 0 }
            }
            _ if routes.former.as_ref().is_some_and(&matches) => 3,
            _ => 1,
        }
    }
}

fn is_writable((_, server, _): &Found) -> bool {
    server.is_writable()
}
