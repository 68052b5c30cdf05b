//! Finds a connector and its worker in the kinds of file that they are kept in.

mod compose;
mod resources;
mod server;
mod text;
mod yaml;

use sendoff_core::Result;

use super::chain::routers;
use super::draft::{Draft, Import, Unsupported, items};
use super::properties::{Properties, invalid};
use super::{translate, variables};

/// What a file contains.
#[derive(Default)]
struct Found {
    connectors: Vec<Properties>,
    /// Each with its name.
    workers: Vec<Properties>,
}

/// Searches text that is nested in a document.
type ReadText<'a> = &'a dyn Fn(&str, &mut Found) -> Result<(), String>;

/// The option in which a connector names its worker.
const WORKER: &str = "strimzi.io/cluster";

/// The option that names a Compose setting which may bring more options from another file.
const ELSEWHERE: &str = "options.elsewhere";

/// The prefix of an option that has the name which the file gives to another, if that differs.
const WRITTEN: &str = "written.as.";

/// How the names of the worker's options that the import reads begin.
const WORKER_OPTIONS: [&str; 7] = [
    "bootstrap.servers",
    "key.converter",
    "value.converter",
    "header.converter",
    "producer.",
    "topic.creation.enable",
    "exactly.once.source.support",
];

/// A connector's options, and those of the worker that runs it.
#[derive(Debug, Clone)]
pub struct Source {
    connector: Properties,
    worker: Properties,
    /// The values of variables, from `set`.
    values: Properties,
    /// Set if this is one of the connector's several routers.
    router: Option<String>,
}

impl Source {
    pub(super) fn new(connector: Properties, worker: Properties) -> Self {
        Self { connector, worker, values: Properties::default(), router: None }
    }

    /// Reads JSON, Java properties or YAML: a connector, Strimzi's resources, or the configuration
    /// of Debezium Server. They may be inside a curl command, Markdown or a ksqlDB statement.
    /// `name` chooses among several connectors, or among a connector's routers.
    ///
    /// # Errors
    /// The text is malformed, or does not have exactly one such connector. The error quotes no value.
    pub fn parse(text: &str, name: Option<&str>) -> Result<Self> {
        let Found { mut connectors, workers } = text::find(text).map_err(invalid)?;
        connectors.dedup();
        if connectors.iter().any(|connector| !routers(connector).is_empty()) {
            connectors.retain(|connector| !routers(connector).is_empty());
        } else {
            connectors.truncate(1);
        }
        let label = |(it, number): (&Properties, usize)| {
            it.get("name").map_or(number.to_string(), str::to_owned)
        };
        let labels: Vec<_> = connectors.iter().zip(1..).map(label).collect();
        let chosen =
            connectors.iter().zip(&labels).zip(1_usize..).filter(|((it, label), number)| {
                name.is_none_or(|name| {
                    name == *label || name == number.to_string() || routers(it).contains(&name)
                })
            });
        let connector = match chosen.map(|((connector, _), _)| connector).collect::<Vec<_>>()[..] {
            [connector] => connector.clone(),
            [] if labels.is_empty() => {
                return Err(
                    invalid("it has no connector").advice("pass the file that has connector.class")
                );
            }
            _ => {
                let error = invalid(format!("its outbox connectors are {}", labels.join(", ")));
                return Err(error.advice("pass --name with the name or number of one"));
            }
        };
        let mut source = Self::new(connector, Properties::default());
        source.adopt(workers);
        if let Some(alias) = name {
            source.choose_router(alias);
        }
        Ok(source)
    }

    /// Adds the worker's options: its properties, env file, `KafkaConnect` resource or Compose file.
    ///
    /// # Errors
    /// The text is malformed, or has no worker for this connector.
    pub fn read_worker(&mut self, text: &str) -> Result<()> {
        let mut found = text::find(text).map_err(invalid)?;
        if found.workers.is_empty()
            && found.connectors.is_empty()
            && text.trim_start().starts_with('{')
        {
            found.workers.push(Properties::parse(text)?);
        }
        let is_read = |name: &String| WORKER_OPTIONS.iter().any(|start| name.starts_with(start));
        found.workers.retain(|worker| worker.0.keys().any(is_read));
        if found.workers.is_empty() {
            return Err(invalid("it has no worker settings").advice(
                "pass properties with bootstrap.servers, a KafkaConnect resource, or an env file \
                 or Compose service with CONNECT_BOOTSTRAP_SERVERS; a service with \
                 BOOTSTRAP_SERVERS also needs a Kafka Connect image or CONFIG_STORAGE_TOPIC, \
                 and one with env_file needs `docker compose config` first",
            ));
        }
        self.adopt(found.workers)
            .then_some(())
            .ok_or_else(|| invalid("cannot tell which of its workers runs this connector"))
    }

    /// Sets a variable, or an option of the connector, or of the worker if it comes from there.
    /// Any other name with a dot adds an option. Returns whether it set anything.
    pub fn set(&mut self, option: &str, value: &str) -> bool {
        let variable = variables::normalize(option);
        let mut names = self.connector.0.iter().chain(&self.worker.0);
        let renamed =
            names.find_map(|(name, it)| name.strip_prefix(WRITTEN).filter(|_| it == option));
        let option = &*renamed.unwrap_or(option).to_owned();
        let texts = self.connector.0.values().chain(self.worker.0.values());
        let is_variable = variables::occurs(&variable, texts);
        self.values.0.insert(variable, value.to_owned());
        let is_workers = ["key.converter", "value.converter", "header.converter"]
            .iter()
            .any(|class| option.starts_with(class) && self.connector.get(class).is_none())
            || option == "bootstrap.servers"
            || (option.starts_with("producer.") && !option.starts_with("producer.override."));
        let options = if is_workers { &mut self.worker } else { &mut self.connector };
        let is_option = options.0.contains_key(option) || (option.contains('.') && !is_variable);
        if is_option {
            options.0.insert(option.to_owned(), value.to_owned());
        }
        is_option || is_variable
    }

    /// Translates it. `variables` gives the value of a variable; without one, the settings have
    /// the placeholder `<<NAME>>`.
    ///
    /// # Errors
    /// Every option that is missing or cannot be honoured.
    pub fn import(
        mut self,
        variables: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Import, Vec<Unsupported>> {
        self.connector.0.remove(WORKER);
        let mut written = self.worker.take_prefixed(WRITTEN);
        written.retain(|option, _| self.connector.get(option).is_none());
        written.extend(self.connector.take_prefixed(WRITTEN));
        let elsewhere = self.connector.0.remove(ELSEWHERE).or(self.worker.0.remove(ELSEWHERE));
        let mut draft = Draft::new(self.connector, self.worker);
        if let Some(setting) = elsewhere {
            draft.note(format!(
                "WARNING: the service's {setting} was not read. Import the output of \
                 `docker compose config`, which includes it."
            ));
        }
        let is_legal = |c: char| c.is_ascii_alphanumeric();
        draft.new_slot = self
            .router
            .map(|it| format!("sendoff_{}", it.to_lowercase().replace(|c| !is_legal(c), "_")));
        let lookup =
            |name: &str| self.values.get(name).map(str::to_owned).or_else(|| variables(name));
        variables::substitute(&mut draft, &lookup);
        draft.written = written;
        translate(draft)
    }

    /// Takes the only worker, or the one that the connector names. Returns whether there is one.
    fn adopt(&mut self, mut workers: Vec<Properties>) -> bool {
        for worker in &mut workers {
            // The members of a cluster differ in their addresses.
            worker.0.retain(|name, _| {
                let name = name.trim_start_matches(WRITTEN);
                !["rest.", "listeners", "advertised."].iter().any(|it| name.starts_with(it))
            });
        }
        workers.dedup();
        if workers.len() > 1 && self.connector.get(WORKER).is_some() {
            workers.retain(|worker| worker.get("name") == self.connector.get(WORKER));
        }
        let Ok([worker]) = <[Properties; 1]>::try_from(workers) else { return false };
        self.worker.0.extend(worker.0);
        true
    }

    fn choose_router(&mut self, alias: &str) {
        let all = routers(&self.connector);
        if all.len() > 1 && all.contains(&alias) {
            let chain = items(self.connector.get("transforms").unwrap_or(""));
            let chain: Vec<_> = chain.filter(|it| *it == alias || !all.contains(it)).collect();
            self.connector.0.insert("transforms".to_owned(), chain.join(","));
            self.router = Some(alias.to_owned());
        }
    }
}
