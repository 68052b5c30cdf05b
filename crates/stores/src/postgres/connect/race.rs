//! Finds a server among all hosts and their addresses.

use std::net::SocketAddr;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use sendoff_core::{Error, ErrorKind, Result};
use tokio::time::timeout;

use super::handshake::{Endpoint, Failure, OPERATION};
use super::settings::{Fit, Host, Settings};
use crate::race::race;

/// A connection, or each address with its failure.
type Outcome<T> = Result<(Fit, T), Vec<(String, Failure)>>;

type Connect<'a, T> = dyn Fn(Endpoint) -> BoxFuture<'a, Result<(Fit, T), Failure>> + Sync + 'a;

/// Returns the first connection that fits, starting with the endpoint that `last` worked.
pub(crate) async fn find<T: Send>(
    settings: &Settings,
    last: Option<&Endpoint>,
    connect: &Connect<'_, T>,
) -> Result<T> {
    if let Some(command) = settings.password_command.get() {
        command.refresh(&settings.address).await?;
    }
    settings.rotation.connect(|| try_hosts(settings, last, connect).boxed()).await
}

async fn try_hosts<T: Send>(
    settings: &Settings,
    last: Option<&Endpoint>,
    connect: &Connect<'_, T>,
) -> Result<T> {
    let mut attempts = Vec::new();
    for host in ordered(settings, settings.hosts.clone(), last.map(|last| &last.host)) {
        attempts.push(try_host(settings, host, last, connect).boxed());
    }
    let outcome = race(attempts, is_best).await;
    outcome.map(|(_, found)| found).map_err(|failures| summary(failures, &settings.address))
}

async fn try_host<T: Send>(
    settings: &Settings,
    host: Host,
    last: Option<&Endpoint>,
    connect: &Connect<'_, T>,
) -> Outcome<T> {
    let endpoints = bounded(settings, host.to_string(), resolve(host).boxed()).await?;
    let mut attempts = Vec::new();
    for endpoint in ordered(settings, endpoints, last) {
        attempts.push(bounded(settings, endpoint.to_string(), connect(endpoint)).boxed());
    }
    race(attempts, is_best).await
}

async fn resolve(host: Host) -> Result<Vec<Endpoint>, Failure> {
    let addresses = match host.ip {
        Some(ip) => vec![Some(SocketAddr::new(ip, host.port))],
        None if host.is_unix() => vec![None],
        None => tokio::net::lookup_host((host.name.clone(), host.port)).await?.map(Some).collect(),
    };
    Ok(addresses.into_iter().map(|address| Endpoint { host: host.clone(), address }).collect())
}

async fn bounded<T>(
    settings: &Settings,
    name: String,
    step: BoxFuture<'_, Result<T, Failure>>,
) -> Result<T, Vec<(String, Failure)>> {
    let result = timeout(settings.timeout, step).await;
    result.unwrap_or(Err(Failure::Timeout(settings.timeout))).map_err(|why| vec![(name, why)])
}

fn ordered<T: PartialEq>(settings: &Settings, mut all: Vec<T>, first: Option<&T>) -> Vec<T> {
    if settings.shuffle {
        fastrand::shuffle(&mut all);
    }
    all.sort_by_key(|candidate| Some(candidate) != first);
    all
}

fn is_best<T>((fit, _): &(Fit, T)) -> bool {
    matches!(fit, Fit::Best)
}

/// A failure that needs fixing, such as a wrong password, matters more than a host that is down.
fn summary(failures: Vec<(String, Failure)>, address: &str) -> Error {
    let all: Vec<_> = failures.iter().map(|(name, why)| format!("{name}: {why}")).collect();
    let mut errors = failures.into_iter().map(|(_, failure)| failure.into_error(address));
    errors.find(|error| all.len() == 1 || error.kind() != ErrorKind::Unreachable).unwrap_or_else(
        || Error::new(ErrorKind::Unreachable, OPERATION).subject(address).detail(all.join("; ")),
    )
}
