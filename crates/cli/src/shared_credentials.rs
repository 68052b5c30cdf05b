//! Stops the webhook targets that would send one credential to several servers.
//!
//! Settings outside `[target.NAME]` apply to every target, so one partner would get another's token.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use sendoff_brokers::target_drivers;
use sendoff_core::store::Finding;
use sendoff_core::{Message, PublishError, Publisher};

use crate::configuration::{Configuration, TargetEntry, settings};

/// The settings that a receiver gets to see. It never sees a signing secret.
const CREDENTIALS: [&str; 3] = ["webhook.bearer_token", "webhook.headers", "webhook.cert_file"];

/// Why a target may not publish.
#[derive(Debug)]
pub(crate) struct SharedCredential {
    address: String,
    cause: String,
    advice: &'static str,
}

/// The file's targets that inherit a credential together with a target on another origin, by name.
pub(crate) fn find(configuration: &Configuration) -> BTreeMap<&str, SharedCredential> {
    let options = configuration.options();
    let declared = target_drivers().settings();
    let shared = declared
        .iter()
        .filter(|setting| CREDENTIALS.contains(&setting.key))
        .filter(|setting| options.text(setting).is_some_and(|text| !text.trim().is_empty()));

    let mut refused = BTreeMap::new();
    for key in shared.map(|setting| setting.key) {
        let targets = configuration.routes().targets.iter();
        let heirs = targets.filter(|target| target.values.iter().all(|value| value.key != key));
        let heirs = Vec::from_iter(heirs.filter_map(|heir| Some((heir, webhook_address(heir)?))));

        let origins = BTreeSet::from_iter(heirs.iter().map(|(_, address)| origin(address)));
        if origins.len() < 2 {
            continue;
        }

        let cause = format!("`{key}` would be sent to {} different servers", origins.len());
        let advice = "move it to the [target.NAME.webhook] table of each target that needs it";
        for (heir, address) in heirs {
            let refusal = SharedCredential { address, cause: cause.clone(), advice };
            refused.insert(heir.name.as_str(), refusal);
        }
    }
    refused
}

/// `None` for another kind of target, and for an invalid URL, which fails the start.
fn webhook_address(target: &TargetEntry) -> Option<String> {
    let url = &target.values.iter().find(|value| value.key == settings::TO.key)?.text;
    let address = target_drivers().driver(url).ok()?.address(url).ok()?;
    (address.starts_with("http://") || address.starts_with("https://")).then_some(address)
}

/// A displayed address has a normalised origin, and always a path.
fn origin(address: &str) -> &str {
    address.match_indices('/').nth(2).map_or(address, |(at, _)| &address[..at])
}

impl SharedCredential {
    pub(crate) fn finding(&self) -> Finding {
        Finding::failure("target", self.cause.clone(), self.advice)
    }
}

/// It takes the target's place, so that the messages wait and the other targets go on.
#[async_trait]
impl Publisher for SharedCredential {
    fn address(&self) -> &str {
        &self.address
    }

    async fn publish(&self, _: &Message) -> Result<(), PublishError> {
        Err(PublishError::unreachable(format!("{}; {}", self.cause, self.advice)))
    }
}
