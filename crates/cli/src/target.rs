//! Opens the configured target, or the targets of the file's routes.

use std::sync::Arc;

use sendoff_brokers::{Subscriber, TargetDriver, target_drivers};
use sendoff_core::publisher::Publisher;
use sendoff_core::relay::{Routes, RoutesBuilder};
use sendoff_core::{Error, ErrorKind};

use crate::configuration::{Configuration, FILE_DEFAULT, Origin, settings};
use crate::exit::{Exit, Failure};
use crate::shared_credentials;

const OPERATION: &str = "opening the target";

/// Where a relay publishes to.
#[derive(Debug)]
pub(crate) struct Targets {
    pub(crate) routes: Routes,
    /// The URLs, without passwords.
    pub(crate) shown: String,
    /// Whether messages go to this process's standard output.
    pub(crate) is_stdout: bool,
    /// Whether they go nowhere else.
    pub(crate) only_stdout: bool,
}

impl Targets {
    /// Opens the configured target, or the targets of all routes. The relay connects to brokers
    /// later.
    ///
    /// # Errors
    /// If no target is configured, a URL or setting is invalid, or another process has locked a
    /// target file.
    pub(crate) fn open(configuration: &Configuration) -> Result<Self, Failure> {
        let mut targets = Self::configured(configuration)?;
        if configuration.text(&settings::RELAY_RESOLVE_MEMBERS) == Some("on-publish") {
            targets.routes = targets.routes.resolving_members();
        }
        Ok(targets)
    }

    fn configured(configuration: &Configuration) -> Result<Self, Failure> {
        let routes = configuration.routes();
        let Some(to) = configuration.set(&settings::TO) else {
            if routes.targets.is_empty() {
                return Err(no_target().into());
            }
            return Self::routed(configuration);
        };
        if !routes.targets.is_empty() {
            if let Origin::File(..) = to.origin {
                return Err(conflicting_targets(&to.origin).into());
            }
            tracing::warn!("{} is given, so the routes of the file are not used", to.origin);
        }
        let (publisher, shown) = open(configuration, &to.text).map_err(unusable)?;
        let is_stdout = is_stdout(&to.text);
        Ok(Self { routes: Routes::single(publisher), shown, is_stdout, only_stdout: is_stdout })
    }

    fn routed(configuration: &Configuration) -> Result<Self, Failure> {
        let routes = routes(configuration)?.build()?;
        let shown = routes.targets().map(|(name, address)| format!("{name} ({address})"));
        let to_stdout = routes.targets().filter(|(_, address)| is_stdout(address)).count();
        Ok(Self {
            shown: shown.collect::<Vec<_>>().join(", "),
            is_stdout: to_stdout > 0,
            only_stdout: to_stdout == routes.targets().count(),
            routes,
        })
    }
}

/// Opens the targets of the file's routes.
fn routes(configuration: &Configuration) -> Result<RoutesBuilder, Failure> {
    let (table, mut routes) = (configuration.routes(), Routes::builder());
    let mut refused = shared_credentials::find(configuration);
    for target in &table.targets {
        let own = configuration.of_target(target);
        let url = own.text(&settings::TO).unwrap_or_default();
        let (mut publisher, _) = open(&own, url).map_err(|error| {
            unusable(error.subject(format!("{}, target `{}`", target.origin, target.name)))
        })?;
        if let Some(refusal) = refused.remove(target.name.as_str()) {
            publisher = Arc::new(refusal);
        }
        routes = routes.target_with(&target.name, publisher, configuration.policy_of(target)?);
    }
    for rule in &table.routes {
        routes = routes.rule(rule.topics.clone(), &rule.target);
    }
    Ok(routes)
}

fn open(configuration: &Configuration, url: &str) -> Result<(Arc<dyn Publisher>, String), Error> {
    let drivers = target_drivers();
    let address = drivers.driver(url)?.address(url)?;
    Ok((drivers.open(url, &configuration.options())?, address))
}

/// Returns a driver's subscriber, or an error if it cannot consume.
pub(crate) fn subscriber(driver: &dyn TargetDriver) -> Result<&dyn Subscriber, Error> {
    driver.subscriber().ok_or_else(|| {
        Error::invalid("subscribing", "messages cannot be consumed from this kind of URL")
            .advice("use the URL of a broker")
    })
}

/// A missing target directory is a usage error. `NotFound` is for messages and barriers.
fn unusable(error: Error) -> Failure {
    match error.kind() {
        ErrorKind::NotFound => Failure::with_exit(Exit::Usage, error),
        _ => error.into(),
    }
}

pub(crate) fn is_stdout(url: &str) -> bool {
    url.starts_with("stdout:")
}

fn no_target() -> Error {
    Error::invalid(OPERATION, "no target is configured").advice(format!(
        "pass --to, set SENDOFF_TO, or set `to` or [target.NAME] and [[route]] in {FILE_DEFAULT}; \
         supported URLs: {}",
        target_drivers().examples()
    ))
}

pub(crate) fn conflicting_targets(origin: &Origin) -> Error {
    Error::invalid(OPERATION, "both `to` and routes are set")
        .subject(origin.to_string())
        .advice("delete `to`, or the [target.NAME] and [[route]] tables")
}
