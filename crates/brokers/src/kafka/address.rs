//! Parses `kafka[s]://[user:password@]host[:9092][,host...][/TOPIC[,TOPIC...]][?name=value&...]`.

use std::fmt;

use sendoff_core::backend::Options;
use sendoff_core::{Error, Result};

use super::properties::Properties;
use super::topic::check_name;
use crate::broker_url::BrokerUrl;
use crate::endpoint::Endpoint;
use crate::naming::Naming;
use crate::owner::Ownership;

pub(super) const EXAMPLE: &str = "kafka://127.0.0.1:9092";

#[derive(Clone)]
pub(super) struct Address {
    /// Without credentials and parameters.
    pub(super) shown: String,
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) topics: Vec<String>,
    pub(super) group: Option<String>,
    /// Whether every process of a consumer is active, on the partitions that it is assigned.
    pub(super) is_shared: bool,
    /// Whether key order is needed only within each Kafka topic.
    pub(super) orders_each_topic: bool,
    pub(super) ownership: Ownership,
    pub(super) naming: Naming,
    pub(super) properties: Properties,
}

impl Address {
    pub(super) fn parse(url: &str, options: &Options) -> Result<Self> {
        Self::read(url, options).map_err(invalid)
    }

    /// Also checks that the login has what it needs, which may not be in the URL.
    pub(super) fn open(url: &str, options: &Options) -> Result<Self> {
        let address = Self::parse(url, options)?;
        address.properties.tokens.iter().try_for_each(|tokens| tokens.source.check())?;
        for adjustment in &address.properties.adjustments {
            tracing::warn!(address = address.shown, "{adjustment}");
        }
        Ok(address)
    }

    fn read(url: &str, options: &Options) -> Result<Self, String> {
        let mut url = BrokerUrl::parse(url, &[("kafka", 9092), ("kafkas", 9092)])?;
        let topics: Vec<_> = url.path.split_terminator(',').map(str::to_owned).collect();
        topics.iter().try_for_each(|topic| check_name(topic))?;
        let group = url.parameters.take("group");
        if group.as_ref().is_some_and(|group| group.is_empty() || group.contains('\0')) {
            return Err("`group` needs a name".to_owned());
        }
        let is_shared = url.parameters.parse("shared")?.unwrap_or(false);
        let orders_each_topic = match url.parameters.take("order").as_deref() {
            None | Some("key") => false,
            Some("topic") => true,
            Some(_) => return Err("`order` is neither `key` nor `topic`".to_owned()),
        };
        let ownership = Ownership::parse(url.parameters.take("owner").as_deref())?;
        let naming = Naming::take(&mut url.parameters)?;
        let slash = if topics.is_empty() { "" } else { "/" };
        let shown = format!("{}://{}{slash}{}", url.scheme, url.hosts(), url.path);
        Ok(Self {
            shown,
            endpoints: url.endpoints.clone(),
            topics,
            group,
            is_shared,
            orders_each_topic,
            ownership,
            naming,
            properties: Properties::from_url(url, options)?,
        })
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

pub(super) fn invalid(reason: impl Into<String>) -> Error {
    Error::invalid("reading a Kafka URL", reason).advice(format!("example: {EXAMPLE}"))
}
