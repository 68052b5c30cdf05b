//! Finds the primary, among the listed hosts or through Sentinel, and logs in.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use redis::{Value, cmd};
use sendoff_core::{ErrorKind, Result};
use tokio_rustls::TlsConnector;

use super::address::{Address, Login, Sentinel};
use super::connection::{Connection, within};
use super::reply::{self, CHECK_LOGIN, Failure, USE_PRIMARY};
use crate::endpoint::Endpoint;
use crate::tls;

const SENTINEL_POLL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(super) struct Connector {
    pub(super) address: Address,
    /// The endpoint to try first: the last that worked, or the one after the last that did not.
    first: AtomicUsize,
}

impl Connector {
    pub(super) fn new(url: &str) -> Result<Arc<Self>> {
        let address = Address::parse(url)?;
        let connector = Self { address, first: AtomicUsize::new(0) };
        connector.tls()?;
        Ok(Arc::new(connector))
    }

    /// Reads the certificates for each connection, so that they can be rotated.
    fn tls(&self) -> Result<Option<TlsConnector>> {
        let Some(files) = &self.address.tls else { return Ok(None) };
        Ok(Some(Arc::new(tls::client_config(files, tls::roots(files)?)?).into()))
    }

    /// Returns `previous` if it is still open, or else a new connection.
    pub(super) async fn reuse(
        self: &Arc<Self>,
        previous: Option<Connection>,
    ) -> Result<Connection, Failure> {
        match previous.filter(Connection::is_open) {
            Some(connection) => Ok(connection),
            None => self.connect().await,
        }
    }

    pub(super) async fn connect(self: &Arc<Self>) -> Result<Connection, Failure> {
        let (first, count) = (self.first.load(Ordering::Relaxed), self.address.endpoints.len());
        let mut failures = Vec::new();
        for index in (first..first + count).map(|index| index % count) {
            // Advance first: the caller may give up while a silent host is tried.
            self.first.store(index + 1, Ordering::Relaxed);
            match Box::pin(self.connect_via(index)).await {
                Ok(connection) => {
                    self.first.store(index, Ordering::Relaxed);
                    return Ok(connection);
                }
                Err(failure) => failures.push(failure),
            }
        }
        // A server that replied has the more useful advice.
        failures.sort_by_key(|failure| failure.kind == ErrorKind::Unreachable);
        failures.dedup_by(|a, b| a.detail == b.detail);
        let all = failures.into_iter().reduce(|mut all, next| {
            all.detail = format!("{}; {}", all.detail, next.detail);
            all
        });
        Err(all.unwrap_or_else(|| Failure::network("no host")))
    }

    async fn connect_via(self: &Arc<Self>, index: usize) -> Result<Connection, Failure> {
        let endpoint = &self.address.endpoints[index];
        let Some(sentinel) = &self.address.sentinel else { return self.primary(endpoint).await };
        let (primary, asked) = self.ask(sentinel, endpoint, None).await?;
        let mut connection = self.primary(&primary).await?;
        connection.close_after(Arc::clone(self).replaced(primary, index, asked));
        Ok(connection)
    }

    async fn log_in(&self, to: &Endpoint, login: Option<&Login>) -> Result<Connection, Failure> {
        let unusable =
            |error| Failure::new(ErrorKind::Denied, error, "check `ca`, `cert` and `key`");
        let connection = Box::pin(Connection::open(to, self.tls().map_err(unusable)?)).await?;
        if let Some(Login { user, password }) = login
            && let Err(mut failure) =
                connection.query::<()>(cmd("AUTH").arg(user).arg(password)).await
        {
            if failure.detail.starts_with("ERR AUTH") {
                (failure.kind, failure.advice) = (ErrorKind::Denied, CHECK_LOGIN);
            }
            return Err(failure);
        }
        Ok(connection)
    }

    async fn primary(&self, endpoint: &Endpoint) -> Result<Connection, Failure> {
        let connecting = async {
            let connection = self.log_in(endpoint, self.address.login.as_ref()).await?;
            check_role(&connection).await?;
            if self.address.database != 0 {
                connection.query::<()>(cmd("SELECT").arg(self.address.database)).await?;
            }
            Ok(connection)
        };
        within(self.address.connect_timeout, connecting)
            .await
            .map_err(|failure| failure.at(endpoint))
    }

    /// Asks one Sentinel for the primary's address.
    async fn ask(
        &self,
        sentinel: &Sentinel,
        endpoint: &Endpoint,
        open: Option<Connection>,
    ) -> Result<(Endpoint, Connection), Failure> {
        let asking = async {
            let connection = match open {
                Some(connection) => connection,
                None => self.log_in(endpoint, sentinel.login.as_ref()).await?,
            };
            let mut question = cmd("SENTINEL");
            question.arg("get-master-addr-by-name").arg(&sentinel.service);
            let Some((host, port)) = connection.query(&question).await? else {
                let detail = format!("no primary is named {:?}", sentinel.service);
                return Err(Failure::new(
                    ErrorKind::NotFound,
                    detail,
                    "check `sentinel` in the URL",
                ));
            };
            Ok((Endpoint { host, port }, connection))
        };
        within(self.address.connect_timeout, asking).await.map_err(|mut failure| {
            if failure.advice == CHECK_LOGIN {
                failure.advice = "check `sentinel_user` and `sentinel_password` in the URL";
            }
            failure.at(format_args!("Sentinel {endpoint}"))
        })
    }

    /// Returns once Sentinel names another primary. The old one accepts writes for several more
    /// seconds and then discards them, so waiting for it to fail would lose messages.
    async fn replaced(self: Arc<Self>, primary: Endpoint, mut index: usize, asked: Connection) {
        let Address { sentinel: Some(sentinel), endpoints, .. } = &self.address else { return };
        let mut open = Some(asked);
        loop {
            tokio::time::sleep(SENTINEL_POLL).await;
            match self.ask(sentinel, &endpoints[index], open.take()).await {
                Ok((current, asked)) if current == primary => open = Some(asked),
                Ok(_) => return self.first.store(index, Ordering::Relaxed),
                Err(_) => index = (index + 1) % endpoints.len(),
            }
        }
    }
}

/// Uses `HELLO`, which unlike `ROLE` and `INFO` needs no permission.
async fn check_role(connection: &Connection) -> Result<(), Failure> {
    let mut hello: HashMap<String, Value> = connection.query(cmd("HELLO").arg(2)).await?;
    let mut field = |name: &str| reply::parse::<String>(hello.remove(name)).unwrap_or_default();
    let (kind, detail, advice) = match (field("mode").as_str(), field("role").as_str()) {
        ("sentinel", _) => {
            (ErrorKind::Unexpected, "it is a Sentinel", "add `?sentinel=PRIMARY_NAME` to the URL")
        }
        ("cluster", _) => {
            (ErrorKind::Unexpected, "cluster mode is not supported", "use a standalone server")
        }
        (_, "replica") => (ErrorKind::ReadOnly, "it is a read-only replica", USE_PRIMARY),
        _ => return Ok(()),
    };
    Err(Failure::new(kind, detail, advice))
}
