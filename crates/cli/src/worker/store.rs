//! Opens a worker's store: the configured one, or else the database of the application's pool.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use sendoff_core::ErrorKind;
use sendoff_stores::{LoginSource, resolve_url};

use super::Application;
use super::protocol::Outgoing;
use crate::configuration::{Configuration, settings};
use crate::exit::Failure;
use crate::store::{Store, context, named, open_failure};

const ASK_FOR_STORE: &str = "give the worker the option `store`, or set SENDOFF_STORE";
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

pub(crate) fn open_store(
    configuration: &Configuration,
    application: Option<&Arc<Application>>,
) -> Result<Store, Failure> {
    let (given, pool) =
        (configuration.text(&settings::STORE), std::env::var("SENDOFF_POOL_URL").ok());
    // The client appends to its pool's URL what that URL means to the driver, such as stricter TLS.
    let is_pools = |pool: &&str| {
        given.is_none_or(|given| {
            configuration.store_url() != Some(given)
                && pool.strip_prefix(given).is_some_and(|rest| rest.starts_with('&'))
        })
    };
    let resolved = pool.as_deref().map(resolve_url);
    let url = match pool.as_deref().filter(is_pools).and(resolved.clone()) {
        Some(url) => url,
        None => named(configuration)
            .map_err(|error| {
                error.advice(format!("{ASK_FOR_STORE}; its pool does not show how to connect"))
            })?
            .to_owned(),
    };
    let mut context = context(false);
    if let (Some(first_url), Some(application)) =
        (resolved, application.filter(|one| one.start.pool.is_some()))
    {
        let login = PoolLogin { first_url, application: Arc::clone(application) };
        context.login_source = Some(Arc::new(login));
    }
    Store::open_url(configuration, &url, context).map_err(|error| {
        if given.is_some() || error.kind() != ErrorKind::Invalid {
            return open_failure(error);
        }
        let own = error.what_next().map(|advice| format!("{advice}; ")).unwrap_or_default();
        error.advice(format!("{own}to connect without the pool's URL, {ASK_FOR_STORE}")).into()
    })
}

/// Asks the application for its pool's current credentials.
struct PoolLogin {
    first_url: String,
    application: Arc<Application>,
}

impl fmt::Debug for PoolLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PoolLogin")
    }
}

#[async_trait]
impl LoginSource for PoolLogin {
    fn first_url(&self) -> &str {
        &self.first_url
    }

    async fn current_url(&self) -> Option<String> {
        let Application { credentials, output, .. } = &*self.application;
        credentials
            .ask(output, &Outgoing::Credentials, ANSWER_WITHIN)
            .await
            .as_deref()
            .map(resolve_url)
    }
}
