//! The rules of `kafka.create_topics`: which topics to create, and how.

use std::collections::BTreeMap;

use regex_lite::Regex;
use sendoff_core::backend::{Setting, SettingKind};

pub(super) const CREATE_TOPICS: Setting = Setting::new("kafka.create_topics", SettingKind::Text)
    .help("Rules for creating missing topics, as a JSON array");

/// How to create the topics that match.
#[derive(Clone)]
pub(super) struct Rule {
    include: Option<Regex>,
    exclude: Option<Regex>,
    /// For both, -1 is the broker's default.
    pub(super) partitions: i32,
    pub(super) replicas: i32,
    pub(super) config: BTreeMap<String, String>,
}

impl Rule {
    pub(super) fn parse_list(json: &str) -> Result<Vec<Self>, String> {
        let about = |reason| format!("{}: {reason}", CREATE_TOPICS.key);
        if json.contains("<<") {
            return Err(about("replace each <<NAME>> with its value".to_owned()));
        }
        let rules: Vec<BTreeMap<String, serde_json::Value>> = serde_json::from_str(json)
            .map_err(|_| about("write a JSON array of objects".to_owned()))?;
        rules.into_iter().map(|rule| Self::parse(rule).map_err(about)).collect()
    }

    fn parse(rule: BTreeMap<String, serde_json::Value>) -> Result<Self, String> {
        let text =
            |value: serde_json::Value| value.as_str().map_or(value.to_string(), str::to_owned);
        let mut config: BTreeMap<_, _> =
            rule.into_iter().map(|(name, it)| (name, text(it))).collect();
        let [include, exclude] = ["include", "exclude"].map(|name| {
            let pattern = config.remove(name).map(|text| Regex::new(&format!(r"\A(?:{text})\z")));
            pattern.transpose().map_err(|error| format!("`{name}`: {error}"))
        });
        let [partitions, replicas] = ["partitions", "replication.factor"].map(|name| {
            let number = config.remove(name).map_or(Some(-1), |text| text.parse::<i32>().ok());
            number
                .filter(|it| *it > 0 || *it == -1)
                .ok_or(format!("`{name}` must be positive, or -1"))
        });
        Ok(Self {
            include: include?,
            exclude: exclude?,
            partitions: partitions?,
            replicas: replicas?,
            config,
        })
    }

    pub(super) fn matches(&self, topic: &str) -> bool {
        self.include.as_ref().is_none_or(|pattern| pattern.is_match(topic))
            && !self.exclude.as_ref().is_some_and(|pattern| pattern.is_match(topic))
    }
}
