//! Reads `host.toml`. Paths are relative to its directory, and unknown keys are rejected.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use sendoff_brokers::target_drivers;
use sendoff_core::backend::{Options, Setting};
use sendoff_core::{Error, ErrorKind, Result};
use sendoff_script::bucket::BucketKeys;
use sendoff_script::host::{ExternalQueue, Resident};
use sendoff_script::{Request, Tenant};
use sendoff_server::Tenants;
use sendoff_stores::{StoreContext, store_drivers};
use serde::Deserialize;
use toml::de::{DeTable, Deserializer};

use super::listen::{AccessTokens, Listen, TOKENS_VARIABLE};
use super::resources::{Queue, Resources};
use super::tenant::TenantTable;
use crate::configuration::{Configuration, Value, settings, take_settings, toml_error};
use crate::redact::masked;
use crate::sqlite_file::StoreUrls;
use crate::store::Store;

const OPERATION: &str = "reading the host's file";

/// The parsed file.
#[derive(Debug)]
pub(super) struct HostFile {
    folder: PathBuf,
    subject: String,
    contents: Contents,
    /// The settings of the store and the queue.
    settings: Vec<Value>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Contents {
    db: Db,
    queue: Option<Queue>,
    http: Option<Listen>,
    #[serde(default)]
    tenant: BTreeMap<String, TenantTable>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Db {
    url: String,
    #[serde(default = "yes")]
    migrate: bool,
}

fn yes() -> bool {
    true
}

/// The settings of the broker that `queue.url` names.
fn queue_settings(root: &DeTable<'_>) -> Option<&'static [Setting]> {
    let queue = root.get("queue")?.get_ref().as_table()?;
    let url = queue.get("url")?.get_ref().as_str()?;
    Some(target_drivers().driver(url).ok()?.settings())
}

impl HostFile {
    /// Reads and parses the file.
    ///
    /// # Errors
    /// If it is unreadable, is not TOML or has an unknown key. The error names the file and line.
    pub(super) fn read(path: &Path) -> Result<Self> {
        let text = sendoff_core::text::read_file(path).map_err(|error| {
            Error::new(ErrorKind::Invalid, OPERATION)
                .subject(path.display().to_string())
                .caused_by(error)
                .advice("name the host's file with --config")
        })?;
        let malformed = |error: toml::de::Error| {
            // The parser's own Display quotes the line, which may hold a password.
            // Its message quotes a value of the wrong type, as in `db = "postgres://..."`.
            let found = error.message().rsplit_once(", expected").unwrap_or_default().0;
            let value = found.split_once(['"', '`']).unwrap_or_default().1;
            let message = crate::redact::without_value(error.message(), value);
            toml_error(OPERATION, &message, path, &text, &error)
        };
        let mut root = DeTable::parse(&text).map_err(malformed)?;
        let mut known = store_drivers().settings();
        known.extend(settings::ADMIN);
        known.extend(queue_settings(root.get_ref()).unwrap_or_default());
        let settings = take_settings(&known, path, &text, root.get_mut())?;
        let mut contents = Contents::deserialize(Deserializer::from(root)).map_err(malformed)?;
        let folder = path.parent().map(Path::to_path_buf).unwrap_or_default();
        contents.db.url = StoreUrls::of(&contents.db.url, &folder).only()?.to_owned();
        let file = Self { folder, subject: path.display().to_string(), contents, settings };
        file.check()?;
        Ok(file)
    }

    fn wrong(&self, what: String) -> Error {
        Error::invalid(OPERATION, what).subject(self.subject.clone())
    }

    fn check(&self) -> Result<()> {
        self.queue()?;
        let queues = self.contents.tenant.iter().find(|(_, tenant)| tenant.queue);
        if let (Some((name, _)), None) = (queues, &self.contents.queue) {
            let what = format!("tenant.{name}.queue is true, and there is no [queue] with a url");
            return Err(self.wrong(what));
        }
        if self.database_file().is_none() {
            let checked =
                store_drivers().driver(self.url()).and_then(|driver| driver.check(self.url()));
            checked.map_err(|error| self.wrong(format!("db.url: {error}")))?;
        }
        self.warn_of_ignored_settings()?;
        if let Some(http) = &self.contents.http {
            http.check().map_err(|why| self.wrong(why))?;
        }
        for (name, tenant) in &self.contents.tenant {
            let checked = tenant.check(name, &self.folder, self.contents.http.is_some());
            checked.map_err(|what| self.wrong(format!("tenant.{name}.{what}")))?;
            let limits = tenant.limits();
            limits.check().map_err(|error| self.wrong(format!("tenant.{name}: {error}")))?;
        }
        Ok(())
    }

    /// These are not refused, because an environment that other commands share may set them.
    fn warn_of_ignored_settings(&self) -> Result<()> {
        let own = store_drivers().driver(self.url())?.settings();
        let of_stores = store_drivers().settings();
        for Value { key, origin, .. } in &self.settings {
            let is_in = |settings: &[Setting]| settings.iter().any(|setting| setting.key == *key);
            let why = if is_in(&of_stores) && !is_in(own) {
                "does not apply to the database that db.url names"
            } else if key.starts_with("admin.") && self.contents.http.is_none() {
                "needs a section [http]"
            } else if *key == "kafka.create_topics" {
                "is for publishing, and the host only consumes from its queue"
            } else {
                continue;
            };
            tracing::warn!("{key} ({origin}) is ignored: it {why}");
        }
        Ok(())
    }

    /// The database URL as written.
    fn url(&self) -> &str {
        &self.contents.db.url
    }

    /// Whatever follows `sqlite:` is a path relative to this file, even if it contains `?` or `#`.
    fn database_file(&self) -> Option<PathBuf> {
        let path = self.url().strip_prefix("sqlite:").filter(|path| !path.is_empty())?;
        Some(self.folder.join(path))
    }

    /// Whether the URL names a server, but no password for it.
    pub(super) fn lacks_password(&self) -> bool {
        self.database_file().is_none() && masked(self.url()) == self.url()
    }

    /// Whether to create and migrate the store at startup.
    pub(super) fn migrates(&self) -> bool {
        self.contents.db.migrate
    }

    pub(super) fn tenant_count(&self) -> usize {
        self.contents.tenant.len()
    }

    /// The `[http]` section. Without it the host does not listen.
    pub(super) fn listens(&self) -> Option<&Listen> {
        self.contents.http.as_ref()
    }

    /// Returns the host-wide and per-tenant callback tokens.
    ///
    /// # Errors
    /// If a token is too short, or there is no token, callback or console.
    pub(super) fn tokens(&self, http: &Listen, has_console: bool) -> Result<AccessTokens> {
        let every = http.every_token().map_err(|why| self.wrong(why))?;
        let tenants = self.contents.tenant.iter();
        let each: BTreeMap<String, Vec<String>> = tenants
            .map(|(name, tenant)| (name.clone(), tenant.callback_tokens.0.clone()))
            .collect();
        let has_callbacks = self.contents.tenant.values().any(|table| !table.callbacks.is_empty());
        if !has_console && !has_callbacks && every.is_empty() && each.values().all(Vec::is_empty) {
            return Err(self
                .wrong("[http] has no token, so no script can be called".to_owned())
                .advice(format!(
                    "set {TOKENS_VARIABLE}, `tokens` under [http], or `callback_tokens` or `callbacks` \
                     of a tenant; make a token with `openssl rand -hex 32`"
                )));
        }
        Ok(AccessTokens { every, each })
    }

    /// Adds the callbacks that have credentials of their own.
    ///
    /// # Errors
    /// If a secret is missing or does not suit its callback.
    pub(super) fn with_callbacks(&self, tenants: Tenants) -> Result<Tenants> {
        self.contents.tenant.iter().try_fold(tenants, |tenants, (name, table)| {
            let added = table.callbacks.add_to(tenants, name, &table.secrets, &self.folder);
            added.map_err(|what| self.wrong(format!("tenant.{name}.{what}")))
        })
    }

    /// The longest wall-time limit of any tenant.
    pub(super) fn wall_max(&self) -> Duration {
        self.contents.tenant.values().map(|tenant| tenant.limits().wall).max().unwrap_or_default()
    }

    /// Opens the store. Flags win over this file's settings, and those over `fallback`.
    ///
    /// # Errors
    /// If a setting is invalid, or the store cannot be opened.
    pub(super) fn open_store(
        &self,
        configuration: &Configuration,
        residents: &[Resident],
        fallback: Option<&Value>,
    ) -> Result<Store> {
        // Tenants' barriers may probe their own buckets, but no other folder of this machine.
        let mut keys = BucketKeys::default();
        for Resident { tenant, .. } in residents {
            keys.add(tenant.name(), &tenant.buckets);
        }
        let mut context = StoreContext::default();
        context.key_source = Some(Arc::new(keys));
        context.create = self.migrates();
        context.file = self.database_file();
        let values: Vec<_> = fallback.into_iter().chain(&self.settings).cloned().collect();
        Store::open_url(&configuration.with_file_values(&values), self.url(), context)
    }

    /// Returns the external queue and its tenants, or `None` if only the store's outbox is used.
    ///
    /// # Errors
    /// If the URL is not a queue's, or `queue.tenant` is not in the file.
    pub(super) fn queue(&self) -> Result<Option<(&str, ExternalQueue)>> {
        let Some(queue) = &self.contents.queue else { return Ok(None) };
        let tenants = self.contents.tenant.keys().cloned().collect();
        queue.source(tenants).map_err(|what| self.wrong(what))
    }

    /// The settings for the queue's subscription and the admin API.
    pub(super) fn options(&self, configuration: &Configuration) -> Options {
        configuration.options_over(&self.settings)
    }

    /// Removes the credentials that a host would hide from a tenant's callback.
    pub(super) fn strip_credentials(&self, tenant: &str, request: &mut Request) {
        if let Some(table) = self.contents.tenant.get(tenant) {
            table.callbacks.strip(request);
        }
    }

    /// Builds one tenant without reading its secrets: each has its name as its value.
    ///
    /// # Errors
    /// If the file has no such tenant, or its settings are invalid.
    pub(super) async fn resident(&self, name: &str, resources: &mut Resources) -> Result<Resident> {
        let Some(table) = self.contents.tenant.get(name) else {
            return Err(self.wrong(format!("there is no tenant {name}")));
        };
        let tenant = Tenant::new(name).map_err(|e| self.wrong(format!("tenant.{name}: {e}")))?;
        let resident = table.resident(tenant, &self.folder, resources).await;
        resident.map_err(|what| self.wrong(format!("tenant.{name}.{what}")))
    }

    /// Builds every tenant, with its secrets.
    ///
    /// # Errors
    /// As for [`HostFile::resident`], and if there are none or a secret is missing.
    pub(super) async fn residents(&self, resources: &mut Resources) -> Result<Vec<Resident>> {
        if self.contents.tenant.is_empty() {
            return Err(self.wrong("there is no tenant: add [tenant.NAME]".to_owned()));
        }
        let mut residents = Vec::new();
        for (name, table) in &self.contents.tenant {
            let mut resident = self.resident(name, resources).await?;
            let read = table.secrets.read_into(&mut resident.tenant, &self.folder);
            read.map_err(|what| self.wrong(format!("tenant.{name}.{what}")))?;
            residents.push(resident);
        }
        Ok(residents)
    }
}

#[cfg(test)]
mod tests {
    use super::{Configuration, HostFile, Resources};

    async fn read(text: &str) -> sendoff_core::Result<HostFile> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("host.toml");
        std::fs::write(&path, text).unwrap();
        let file = HostFile::read(&path)?;
        file.open_store(&Configuration::default(), &[], None).map(drop)?;
        file.residents(&mut Resources::default()).await.map(drop)?;
        Ok(file)
    }

    const WHOLE: &str = r#"
        [db]
        url = "sqlite:host.db"
        [queue]
        url = "store:"
        [tenant.acme]
        scripts = "scripts"
        queue = true
        max_data_ops = 1000
        [tenant.acme.buckets]
        In = "folder:buckets/In"
        Acks = { url = "folder:buckets/Acks", events = false }
        [tenant.acme.schedule]
        nightly = "0 3 * * *"
        weekly = { cron = "0 4 * * MON", zone = "Europe/Oslo", make_up = false }
    "#;

    #[tokio::test]
    async fn paths_are_relative_to_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let beside = |name: &str| folder.path().join(name);
        std::fs::write(beside("host.toml"), WHOLE).unwrap();
        let file = HostFile::read(&beside("host.toml")).unwrap();
        let _store = file.open_store(&Configuration::default(), &[], None).unwrap();
        let residents = file.residents(&mut Resources::default()).await.unwrap();
        assert!(beside("host.db").is_file());
        assert!(beside("buckets/In").is_dir() && beside("buckets/Acks").is_dir());
        assert_eq!(residents[0].scripts, beside("scripts"));
    }

    #[tokio::test]
    async fn a_schedule_takes_its_options_from_a_table() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("host.toml");
        std::fs::write(&path, WHOLE).unwrap();
        let file = HostFile::read(&path).unwrap();
        let residents = file.residents(&mut Resources::default()).await.unwrap();
        let weekly: sendoff_script::host::Cron = "0 4 * * MON".parse().unwrap();
        assert_eq!(
            residents[0].schedules[1].1,
            weekly.in_zone("Europe/Oslo").unwrap().make_up(false)
        );
    }

    #[tokio::test]
    async fn a_dynamodb_url_is_not_taken_for_a_path() {
        let text = WHOLE.replace("sqlite:host.db", "dynamodb://eu-central-1/scripts");
        let file = read(&text).await.unwrap();
        let store = file.open_store(&Configuration::default(), &[], None).unwrap();
        assert!(store.address().starts_with("dynamodb:"));
    }

    #[tokio::test]
    async fn external_queue_serves_the_tenants_it_names() {
        let of = async |queue: &str| {
            let text = WHOLE.replace("url = \"store:\"", queue);
            read(&text).await.map(|file| file.queue().unwrap().unwrap().1)
        };
        let queue = of("url = \"sqs://eu-central-1/orders\"").await.unwrap();
        assert_eq!(queue.otherwise.as_deref(), Some("acme"), "the only tenant");
        let two = "url = \"nats://h/ORDERS\"\n[tenant.beta]\nscripts = \"s\"";
        let queue = of(two).await.unwrap();
        assert_eq!((queue.tenants.len(), queue.otherwise), (2, None));
        let named = two.replace("ORDERS\"", "ORDERS\"\ntenant = \"beta\"");
        assert_eq!(of(&named).await.unwrap().otherwise.as_deref(), Some("beta"));
        let nobody = two.replace("ORDERS\"", "ORDERS\"\ntenant = \"gamma\"");
        assert!(of(&nobody).await.unwrap_err().to_string().contains("gamma"));
    }

    #[tokio::test]
    async fn listens_on_the_configured_address_and_hides_tokens() {
        let file = read(WHOLE).await.unwrap();
        assert!(file.listens().is_none());
        let http = "[http]\n[queue]";
        let file = read(&WHOLE.replace("[queue]", http)).await.unwrap();
        let listen = file.listens().unwrap();
        assert_eq!(listen.listen, "127.0.0.1:8090");
        let error = file.tokens(listen, false).map(drop).unwrap_err().to_string();
        assert!(error.contains("no token"), "{error}");
        let text = WHOLE
            .replace("[queue]", http)
            .replace("queue = true", "queue = true\ncallback_tokens = [\"a-secret-of-16-bytes\"]");
        let file = read(&text).await.unwrap();
        let openers = file.tokens(file.listens().unwrap(), false).unwrap();
        assert!(openers.every.is_empty());
        assert_eq!(openers.each["acme"], ["a-secret-of-16-bytes"]);
        assert!(!format!("{file:?}").contains("a-secret"));
    }

    #[tokio::test]
    async fn errors_name_their_location() {
        for (from, to, words) in [
            ("max_data_ops = 1000", "max_data_ops = 10001", "10001"),
            ("queue = true", "queues = true", "queues"),
            ("url = \"store:\"", "url = \"sqs://x\"", "queue.url"),
            ("url = \"store:\"", "url = \"pigeon://x\"", "queue.url"),
            ("url = \"store:\"", "url = \"store:\"\ntenant = \"acme\"", "queue.tenant"),
            ("folder:buckets/Acks", "folder:buckets/./In/Acks", "Acks is inside In"),
            ("url = \"folder:buckets/Acks\"", "url = \"folder:a\", notifications = \"x\"", "Acks"),
            ("queue = true", "queue\u{a0}= true", "no-break space"),
            ("events = false", "event = false", "unknown field `event`"),
            ("sqlite:host.db", "mysql:x", "db.url"),
            ("sqlite:host.db", "dynamodb://eu-central-1", "the table name is missing"),
            ("folder:buckets/In", "s3://x", "buckets.In"),
            ("0 3 * * *", "0 25 * * *", "schedule.nightly"),
            ("0 3 * * *", "0 0 30 2 *", "never comes"),
            ("queue = true", "queue = true\nhttp.allow = [\"https://a@h\"]", "http.allow, entry 1"),
            ("Europe/Oslo", "Europe/Olso", "schedule.weekly"),
            ("make_up", "makeup", "zone and make_up"),
            ("[queue]", "[http]\ntokens = [\"short\"]\n[queue]", "http.tokens"),
            ("[queue]", "[http]\nconnections = 0\n[queue]", "http.connections"),
            ("queue = true", "queue = true\ncallback_tokens = [\"0123456789abcdef\"]", "[http]"),
            (
                "[tenant.acme.schedule]",
                "[tenant.\"a b\"]\nscripts = \"s\"\n[tenant.acme.schedule]",
                "a b",
            ),
        ] {
            let error = read(&WHOLE.replace(from, to)).await.unwrap_err().to_string();
            assert!(error.contains(words) && error.contains("host.toml"), "{to}: {error}");
        }
    }
}
