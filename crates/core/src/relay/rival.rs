//! Finds a *rival*: a live relay of the same outbox that has other targets.
//!
//! Each message goes to only one relay, so two such relays would take each other's messages.

use std::collections::BTreeSet;
use std::time::Duration;

use super::subscribers::NO_TARGET;
use super::{Parts, Relay};
use crate::error::{Error, Result};
use crate::store::RelayHeartbeat;

/// How the addresses of these kinds of target start.
const FILE: &str = "file:";
const SCRIPTS: &str = "scripts:";
const STDOUT: &str = "stdout:";

const CHECK_EVERY: Duration = Duration::from_millis(250);

/// What must be equal in two relays: the name and address of each target. A single target has no name.
#[derive(Debug, PartialEq, Eq)]
struct Destinations<'a>(BTreeSet<(&'a str, &'a str)>);

impl<'a> Destinations<'a> {
    /// Reads the text of [`super::Routes::shown_all`], which is all that a heartbeat has.
    fn parse(shown: &'a str) -> Self {
        let has_names = shown.split_once(" (").is_some_and(|(name, _)| !name.contains(':'));
        let targets = if has_names {
            let entries = shown.strip_suffix(')').unwrap_or(shown).split("), ");
            Vec::from_iter(entries.map(|entry| entry.split_once(" (").unwrap_or(("", entry))))
        } else {
            vec![("", shown)]
        };

        let compared = targets.into_iter().map(|(name, address)| {
            if address.starts_with(SCRIPTS) {
                // A script host has one target for all tenants, or one for each.
                ("", SCRIPTS)
            } else if address.starts_with(FILE) {
                // Only one process can open a file, so each replica has its own.
                (name, FILE)
            } else {
                (name, address)
            }
        });
        Self(compared.collect())
    }

    fn has(&self, address: &str) -> bool {
        self.0.iter().any(|(_, own)| *own == address)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Rival {
    heartbeat: RelayHeartbeat,
    is_script_host: bool,
    /// Until it has renewed its heartbeat, it may be a killed relay.
    is_running: bool,
}

impl Rival {
    /// Logs a rival unless it is the one of the `earlier` search.
    pub(super) async fn find(parts: &Parts, earlier: Option<&Self>) -> Result<Option<Self>> {
        let shown = parts.routes.shown_all();
        if shown == NO_TARGET {
            return Ok(None);
        }

        let own = Destinations::parse(&shown);
        let found = parts.store.heartbeats().await?.into_iter().find_map(|heartbeat| {
            let target = heartbeat.target.as_deref().filter(|target| *target != NO_TARGET)?;
            let theirs = Destinations::parse(target);
            let is_rival = theirs != own && heartbeat.relay != parts.id.as_str();
            let is_script_host = theirs.has(SCRIPTS);
            is_rival.then_some(Self { heartbeat, is_script_host, is_running: false })
        });
        let Some(mut rival) = found else { return Ok(None) };

        match earlier.filter(|earlier| earlier.heartbeat.relay == rival.heartbeat.relay) {
            Some(earlier) => {
                rival.is_running =
                    earlier.is_running || earlier.heartbeat.until != rival.heartbeat.until;
            }
            None => tracing::warn!(
                event = "targets_differ",
                relay = rival.heartbeat.relay,
                "publishing nothing: {}",
                rival.refusal()
            ),
        }
        Ok(Some(rival))
    }

    /// A relay does not take over from a script host, whose events it would publish whenever the host restarts.
    pub(super) fn is_never_replaced(&self) -> bool {
        self.is_script_host && self.is_running
    }

    pub(super) fn refusal(&self) -> Error {
        let RelayHeartbeat { relay, target, .. } = &self.heartbeat;
        let (what, advice) = if self.is_script_host {
            (
                format!("the script host {relay} takes its messages"),
                "give the host a store of its own, or restart this process without a target",
            )
        } else {
            (
                format!(
                    "the relay {relay} publishes its messages to other targets: {}",
                    target.as_deref().unwrap_or_default()
                ),
                "stop that relay, give both the same targets, or give each its own database or `--schema`",
            )
        };
        Error::invalid("sharing the outbox", what).advice(advice)
    }
}

impl Relay {
    /// Refuses to start where standing by for a relay with other targets is of no use or unsafe: beside a
    /// script host, as a script host, with the target `stdout:`, or for a run that `is_once`. It waits out
    /// a killed relay's lease.
    ///
    /// # Errors
    /// Database errors, and [`crate::ErrorKind::Invalid`] with the other relay's id.
    #[doc(hidden)]
    pub async fn check_other_relays(&self, is_once: bool) -> Result<()> {
        let shown = self.parts.routes.shown_all();
        let own = Destinations::parse(&shown);
        let can_stand_by = !is_once && !own.has(SCRIPTS) && !own.has(STDOUT);

        let mut earlier = None;
        while let Some(rival) = Rival::find(&self.parts, earlier.as_ref()).await? {
            if can_stand_by && !rival.is_script_host {
                break;
            }
            if rival.is_running {
                return Err(rival.refusal());
            }

            earlier = Some(rival);
            tokio::time::sleep(CHECK_EVERY).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Destinations;

    #[test]
    fn replicas_differ_only_in_their_files_tenants_and_order_of_targets() {
        for (one, other, is_same) in [
            ("nats://a/ORDERS", "nats://b/ORDERS", false),
            ("file:a (1).jsonl", "file:b.jsonl", true),
            ("file:a.jsonl", "stdout:", false),
            ("a (file:1), b (redis://b)", "b (redis://b), a (file:2)", true),
            ("a (file:1), b (redis://b)", "a (file:1), b (redis://c)", false),
            ("scripts:tenants", "a (scripts:a), b (scripts:b)", true),
        ] {
            let found = Destinations::parse(one) == Destinations::parse(other);
            assert_eq!(found, is_same, "{one} and {other}");
        }
    }
}
