//! Opens the configured store, and adds the exact `migrate` command to its errors.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use sendoff_brokers::file::FolderKeys;
use sendoff_core::backend::{self, Setting};
use sendoff_core::store::delivery::Subscribers;
use sendoff_core::store::{Finding, PauseStatus, SlotStatus};
use sendoff_core::{Error, ErrorKind};
pub(crate) use sendoff_server::operations::display::quoted;
use sendoff_server::operations::pauses;
#[cfg(feature = "postgres")]
use sendoff_stores::postgres::PostgresStore;
use sendoff_stores::{StoreContext, store_drivers};

use crate::configuration::{Configuration, FILE_DEFAULT, Origin, settings};
use crate::exit::{Exit, Failure};
use crate::redact::masked;

pub(crate) const OPERATION: &str = "opening the store";
/// The retry interval while the store is unreachable at startup.
const STARTUP_RETRY: Duration = Duration::from_secs(1);

/// An open store. Dereferences to its capabilities.
#[derive(Debug)]
pub(crate) struct Store {
    backend: backend::Store,
    /// The URL, without a password.
    pub(crate) shown: String,
    /// The command that migrates it.
    remedy: String,
}

impl Deref for Store {
    type Target = backend::Store;

    fn deref(&self) -> &backend::Store {
        &self.backend
    }
}

impl Store {
    /// Opens the configured store. A missing file is created only with `create`.
    ///
    /// # Errors
    /// If no store is configured, its URL is malformed, or its file does not exist.
    pub(crate) fn open(configuration: &Configuration, create: bool) -> Result<Self, Failure> {
        Self::open_url(configuration, named(configuration)?, context(create)).map_err(open_failure)
    }

    /// Opens a URL with the configured settings.
    ///
    /// # Errors
    /// If the driver fails, or a given flag belongs to another driver.
    pub(crate) fn open_url(
        configuration: &Configuration,
        url: &str,
        context: StoreContext,
    ) -> Result<Self, Error> {
        let raised = crate::pool_tls::raised(url);
        let url = raised.as_deref().unwrap_or(url);

        check_flags(configuration, url)?;
        let remedy = remedy(configuration, url);
        let options = configuration.options().with_extension(context);
        let backend =
            store_drivers().open(url, &options).map_err(|error| explained(error, &remedy))?;
        Ok(Self { backend, shown: masked(url), remedy })
    }

    /// Wraps a backend that was opened from the configured URL.
    #[cfg(feature = "postgres")]
    pub(crate) fn of(
        configuration: &Configuration,
        backend: backend::Store,
    ) -> Result<Self, Error> {
        let url = named(configuration)?;
        Ok(Self { backend, shown: masked(url), remedy: remedy(configuration, url) })
    }

    /// Completes advice to run `sendoff migrate` with this store's flags.
    pub(crate) fn explain(&self, error: Error) -> Error {
        explained(error, &self.remedy)
    }

    /// Checks that this program can use the store's schema.
    ///
    /// # Errors
    /// If the schema is missing, changed or too new, or the database fails.
    pub(crate) async fn check_schema(&self) -> Result<(), Error> {
        self.backend.check_schema().await.map_err(|error| self.explain(error))
    }

    /// The writer, acker and coordinator roles cannot read the schema's version. For them, the command's
    /// own statement reports any real problem.
    pub(crate) async fn check_schema_if_allowed(&self) -> Result<(), Error> {
        match self.check_schema().await {
            Err(error) if error.kind() == ErrorKind::Denied => Ok(()),
            checked => checked,
        }
    }

    /// Returns the active pauses, or none if the store does not support them.
    pub(crate) async fn active_pauses(&self) -> Result<Vec<PauseStatus>, Error> {
        pauses::list(self).await.map_err(|error| self.explain(error))
    }

    /// Refuses a relay that could not serve the outbox's subscribers.
    pub(crate) async fn check_subscribers(&self, has_lanes: bool) -> Result<(), Error> {
        let Some(deliveries) = self.outbox().subscribed() else { return Ok(()) };
        let all = deliveries.subscribers().await?;
        if has_lanes || all.is_empty() { all.check_lanes() } else { Err(Subscribers::need_lanes()) }
    }
}

/// Repeats a startup check while the database is down, so that an outage does not end the process.
pub(crate) async fn until_reachable<F>(check: impl Fn() -> F) -> Result<(), Error>
where
    F: Future<Output = Result<(), Error>>,
{
    use ErrorKind::{Conflict, Locked, Timeout, Unreachable};
    loop {
        match check().await {
            Err(error) if matches!(error.kind(), Unreachable | Timeout | Conflict | Locked) => {
                tracing::error!(
                    event = "not_ready", kind = error.kind().as_str(), %error,
                    "not ready: the store cannot be reached; trying again"
                );
                tokio::time::sleep(STARTUP_RETRY).await;
            }
            other => return other,
        }
    }
}

/// Returns the configured store's URL.
pub(crate) fn named(configuration: &Configuration) -> Result<&str, Error> {
    check_table_schema(configuration)?;
    let urls = configuration.store_urls().ok_or_else(|| {
        Error::invalid(OPERATION, "no store is configured").advice(format!(
            "pass --store, set SENDOFF_STORE, or set `store` in {FILE_DEFAULT}; supported URLs: {}",
            store_drivers().examples()
        ))
    })?;
    urls.only()
}

/// Translating a URL drops the application's schema. An external table's name could then mean another table.
fn check_table_schema(configuration: &Configuration) -> Result<(), Error> {
    let given = configuration.text(&settings::STORE);
    let mut pairs =
        given.unwrap_or_default().split(['?', '&', ' ']).filter_map(|pair| pair.split_once('='));
    let schema = pairs.find(|(name, value)| {
        ["schema", "currentSchema", "search_path"].contains(name) && *value != "public"
    });
    match (schema, configuration.named_layout()) {
        (Some((name, _)), Ok(Some(_))) if given != configuration.store_url() => {
            Err(Error::invalid(
                OPERATION,
                format!("`{name}` does not select an external table's schema"),
            )
            .advice("replace it with options=-csearch_path%3DNAME"))
        }
        _ => Ok(()),
    }
}

/// Rejects flags that belong to another store's driver.
pub(crate) fn check_flags(configuration: &Configuration, url: &str) -> Result<(), Error> {
    let own = store_drivers().driver(url)?.settings();
    for (setting, flag) in driver_flags(configuration) {
        if own.iter().all(|own| own.key != setting.key) {
            return Err(Error::invalid(
                OPERATION,
                format!("--{flag} does not apply to this store"),
            )
            .subject(masked(url))
            .advice("remove the flag"));
        }
    }
    Ok(())
}

/// The store in an external table's database, if that is PostgreSQL and has Sendoff's schema.
pub(crate) async fn beside_table(configuration: &Configuration) -> Option<Store> {
    if !named(configuration).is_ok_and(is_postgres) {
        return None;
    }

    let store = Store::open(configuration, false).ok()?;
    store.check_schema().await.is_ok().then_some(store)
}

/// The replication slots in an external table's database, which need not have Sendoff's schema.
pub(crate) async fn slots_beside_table(configuration: &Configuration) -> Vec<SlotStatus> {
    let Some(store) = beside_table(configuration).await else { return Vec::new() };
    store.outbox().replication_slots().await.unwrap_or_default()
}

/// A warning if one of `slots` keeps emitted messages for a relay that is not running.
pub(crate) async fn unread_emitted(
    configuration: &Configuration,
    slots: &[SlotStatus],
) -> Option<Finding> {
    #[cfg(feature = "postgres")]
    if slots.iter().any(|slot| !slot.active) {
        return Box::pin(unread_emit_slot(configuration)).await;
    }
    let _ = (configuration, slots);
    None
}

/// Warns if nothing reads the emitted messages, and a relay with this configuration would not.
#[cfg(feature = "postgres")]
pub(crate) async fn unread_emit_slot(configuration: &Configuration) -> Option<Finding> {
    if configuration.is_wal() && configuration.named_layout().ok()?.is_none() {
        return None;
    }
    let url = named(configuration).ok()?;
    let outbox = PostgresStore::from_options(url, &configuration.options()).ok()?;
    let slot = outbox.emit_slot().await.ok()?.filter(|slot| !slot.active)?.slot;
    Some(Finding::warning(
        "emit-relay",
        format!("emitted messages need a WAL relay, and none reads slot {slot}"),
        format!("run `sendoff relay --mode wal --slot {slot}` without a layout"),
    ))
}

pub(crate) fn is_postgres(url: &str) -> bool {
    let is_key_value = store_drivers().driver(url).is_ok_and(|driver| driver.recognizes(url));
    is_key_value || url.starts_with("postgres://") || url.starts_with("postgresql://")
}

/// The context for an operator's command, whose barrier probes may list local folders.
pub(crate) fn context(create: bool) -> StoreContext {
    let mut context = StoreContext::default();
    context.create = create;
    context.key_source = Some(Arc::new(FolderKeys));
    context
}

/// A missing database exits like a missing schema, not like a missing message.
pub(crate) fn open_failure(error: Error) -> Failure {
    match error.kind() {
        ErrorKind::NotFound => Failure::with_exit(Exit::Schema, error),
        _ => error.into(),
    }
}

/// The store drivers' settings that were given as flags, each with its flag.
pub(crate) fn driver_flags(configuration: &Configuration) -> Vec<(Setting, &'static str)> {
    let given = |setting| match configuration.origin(&setting) {
        Origin::Flag(flag) => Some((setting, flag)),
        _ => None,
    };
    store_drivers().settings().into_iter().filter_map(given).collect()
}

fn explained(error: Error, remedy: &str) -> Error {
    const PLAIN: &str = "`sendoff migrate`";
    match error.what_next().filter(|next| next.contains(PLAIN)) {
        Some(next) => {
            let next = next.replace(PLAIN, &format!("`{remedy}`"));
            error.advice(next)
        }
        None => error,
    }
}

/// Builds the command line that migrates the configured store.
fn remedy(configuration: &Configuration, url: &str) -> String {
    let mut command = "sendoff".to_owned();
    if let Some((path, true)) = configuration.file() {
        command.push_str(&format!(" --config {}", quoted(&path.display().to_string())));
    }
    command.push_str(" migrate");
    if let Ok(Some(_)) = configuration.layout() {
        // Otherwise it would create the layout's table.
        command.push_str(" --layout none");
    }
    if let Origin::Flag(_) = configuration.origin(&settings::STORE) {
        // A masked URL would not work, so use a placeholder.
        let shown = masked(url);
        command.push_str(&format!(
            " --store {}",
            if shown == url { quoted(url) } else { "URL".to_owned() }
        ));
    }
    for (setting, flag) in driver_flags(configuration) {
        let value = configuration.text(&setting).unwrap_or_default();
        command.push_str(&format!(" --{flag} {}", quoted(value)));
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(url: &str) -> Result<(), Error> {
        store_drivers().driver(url)?.check(url)
    }

    #[test]
    fn every_form_of_postgres_connection_string_is_accepted() {
        for url in ["postgres://h/d", "postgresql://h/d", "host=h password=a:1"] {
            assert!(check(url).is_ok(), "{url}");
        }
    }

    #[test]
    fn malformed_urls_are_refused_with_an_example_and_without_a_password() {
        for url in [
            "",
            "shop.db",
            "sqlite:",
            "sqlite:/",
            "sqlite://shop.db",
            "sqlite::memory:",
            "sqlite:shop.db?mode=ro",
            "postgres:u:secret@h/d",
            "oracle://u:secret@h/d",
            "mysql host=h password=secret",
            "mysql host=h password=secret:1",
        ] {
            let error = check(url).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Invalid, "{url}");
            let text = error.to_string();
            assert!(text.contains("sqlite:shop.db") || text.contains("postgres://user"), "{text}");
            assert!(!text.contains("secret"), "{text}");
        }
    }

    #[test]
    fn words_are_quoted_for_a_shell_where_they_have_to_be() {
        assert_eq!(quoted("sqlite:shop.db"), "sqlite:shop.db");
        assert_eq!(quoted("a b"), "'a b'");
        assert_eq!(quoted("it's"), "'it'\\''s'");
    }
}
