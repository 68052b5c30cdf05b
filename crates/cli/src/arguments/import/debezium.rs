//! Arguments of `sendoff import debezium`.

use std::path::PathBuf;

use clap::Args;

/// `sendoff import debezium`.
#[derive(Debug, Args)]
pub(crate) struct ImportDebeziumArguments {
    /// The connector as JSON, properties or YAML, or a curl command with it; - for stdin
    pub(crate) file: PathBuf,
    /// The worker's properties, KafkaConnect resource or Compose file, for the brokers and default converters
    #[arg(long, value_name = "FILE")]
    pub(crate) worker: Option<PathBuf>,
    /// Which of the file's connectors, or of a connector's routers, to import
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// The target, instead of the connector's brokers
    #[arg(long, value_name = "URL")]
    pub(crate) to: Option<String>,
    /// Give a variable its value, or set an option if the name has a dot
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    pub(crate) set: Vec<(String, String)>,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}
