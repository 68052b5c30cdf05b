//! A subscriber's limits and groups.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::error::{Error, Result};
use crate::message::{self, Headers};
use crate::store::delivery::{Limit, LimitReport, Rate};

#[derive(Debug, Clone, Default)]
pub(super) struct Limits {
    pub(super) shared: Option<Limit>,
    pub(super) group_by: Option<String>,
    pub(super) per_group: Option<Limit>,
}

impl Limits {
    pub(super) fn is_limited(&self) -> bool {
        self.shared.is_some() || self.per_group.is_some()
    }

    /// Whether the subscriber claims only what a survey of its groups and limits has chosen.
    pub(super) fn needs_grants(&self) -> bool {
        self.is_limited() || self.group_by.is_some()
    }

    /// The shared limit, with the name under which its state is stored.
    pub(super) fn of_all(&self) -> Option<(String, &Limit)> {
        self.shared.as_ref().map(|limit| (limit.name().to_owned(), limit))
    }

    /// A group's limit, with the name under which its state is stored. No limit's own name has a slash.
    pub(super) fn of_group(&self, group: &str) -> Option<(String, &Limit)> {
        self.per_group.as_ref().map(|limit| (format!("{}/{group}", limit.name()), limit))
    }

    /// The limits that a delivery of this group is subject to.
    pub(super) fn of_delivery(&self, group: &str) -> impl Iterator<Item = (String, &Limit)> {
        self.of_all().into_iter().chain(self.of_group(group))
    }

    /// The longest time that a limit puts between two starts.
    pub(super) fn interval(&self) -> Duration {
        let rates = self.shared.iter().chain(&self.per_group).filter_map(Limit::spacing);
        rates.map(Rate::interval).max().unwrap_or_default()
    }

    pub(super) fn report(&self, waits_for: Option<(&str, u8)>) -> Option<LimitReport> {
        self.needs_grants().then(|| LimitReport {
            limit: self.shared.clone(),
            group_by: self.group_by.clone(),
            group_limit: self.per_group.clone(),
            waits_for: waits_for.map(|(limit, _)| limit.to_owned()),
            waited_percent: waits_for.map_or(0, |(_, percent)| percent),
        })
    }

    /// Says what is wrong with them, if anything is.
    pub(super) fn mistake(&self) -> Option<String> {
        for (option, limit) in [("limit", &self.shared), ("group_limit", &self.per_group)] {
            if let Some(mistake) = limit.as_ref().and_then(Limit::mistake) {
                return Some(format!("the {option} is invalid: {mistake}"));
            }
        }

        let Some(header) = &self.group_by else {
            return self.per_group.as_ref().map(|_| "group_limit needs the option group_by".into());
        };
        let headers = Headers::from_iter([(header.as_str(), "")]);
        headers.check(&message::Limits::default()).is_err().then(|| {
            "group_by must be a header's name, without white space, colons or control characters".into()
        })
    }
}

/// Refuses a name that stands for two different limits.
pub(super) fn check_shared<'a>(all: impl Iterator<Item = &'a Limits>) -> Result<()> {
    let mut by_name = BTreeMap::new();

    for limits in all {
        let shared = limits.shared.iter().map(|limit| (limit, false));
        let per_group = limits.per_group.iter().map(|limit| (limit, true));

        for definition @ (limit, _) in shared.chain(per_group) {
            if *by_name.entry(limit.name()).or_insert(definition) != definition {
                let advice = "two different limits have this name; give them the same numbers and \
                              the same option (limit or group_limit), or different names";
                let error = Error::invalid("checking the definition", advice);
                return Err(error.subject(format!("limit {:?}", limit.name())));
            }
        }
    }
    Ok(())
}
