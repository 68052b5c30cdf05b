//! Reads the server's settings, and decides whether it keeps the messages that it confirms.

use std::collections::HashMap;

use redis::cmd;
use sendoff_core::ErrorKind;

use super::address::Address;
use super::connection::Connection;
use super::reply::Failure;

const NAMES: [&str; 5] =
    ["appendonly", "appendfsync", "no-appendfsync-on-rewrite", "maxmemory", "maxmemory-policy"];

/// Values from `INFO` and `CONFIG GET`, either of which may be denied.
pub(super) struct Settings {
    values: HashMap<String, String>,
    /// Why `INFO` failed.
    info_failure: Option<Failure>,
}

impl Settings {
    /// Fails only if the connection does.
    pub(super) async fn read(connection: &Connection) -> Result<Self, Failure> {
        let mut values = connection.config(&NAMES).await.unwrap_or_default();

        match connection.query::<String>(&cmd("INFO")).await {
            Ok(info) => {
                let fields = info.lines().filter_map(|line| line.split_once(':'));
                values.extend(fields.map(|(name, value)| (name.to_owned(), value.to_owned())));
                Ok(Self { values, info_failure: None })
            }
            Err(failure) if connection.is_open() => {
                Ok(Self { values, info_failure: Some(failure) })
            }
            Err(failure) => Err(failure),
        }
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.text(name)?.parse().ok()
    }

    pub(super) fn has_append_only_file(&self) -> Option<bool> {
        let value = self.text("aof_enabled").or(self.text("appendonly"))?;
        Some(matches!(value, "1" | "yes"))
    }

    pub(super) fn eviction_policy(&self) -> Option<&str> {
        self.text("maxmemory_policy").or(self.text("maxmemory-policy"))
    }

    /// Whether the server deletes whole streams when it is full.
    pub(super) fn evicts_streams(&self) -> bool {
        self.eviction_policy().is_some_and(|policy| policy.starts_with("allkeys"))
            && self.number("maxmemory").is_some_and(|bytes| bytes > 0)
    }

    /// A new append-only file is ignored at a start until the existing data has been written to it.
    fn is_writing_first_file(&self) -> bool {
        let states = ["aof_rewrite_in_progress", "aof_rewrite_scheduled"];
        self.number("aof_base_size") == Some(0)
            && states.into_iter().any(|state| self.number(state) == Some(1))
    }

    /// Fails if the server could lose a confirmed message, and the URL does not accept that.
    pub(super) fn check_durability(&self, address: &Address) -> Result<(), Failure> {
        let refuse = |detail: &str, advice| Err(Failure::new(ErrorKind::Invalid, detail, advice));
        if !address.checks_durability {
            return Ok(());
        }

        if self.evicts_streams() {
            return refuse(
                "Redis deletes whole streams when it reaches maxmemory",
                "set `maxmemory-policy noeviction`, or add `check_durability=false` to the URL to \
                 accept the loss",
            );
        }
        if address.wait_replicas > 0 {
            return Ok(());
        }

        match self.has_append_only_file() {
            Some(true) if self.is_writing_first_file() => refuse(
                "Redis is still writing its first append-only file",
                "publishing continues when it has finished",
            ),
            Some(true) => Ok(()),
            Some(false) => refuse(
                "Redis has no append-only file, so a crash would lose confirmed messages",
                "set `appendonly yes`, or add `check_durability=false` to the URL to accept the loss",
            ),
            None => {
                let why = self.info_failure.as_ref().map_or("INFO omits it", |why| &why.detail);
                refuse(
                    &format!("Redis does not show whether `appendonly` is on ({why})"),
                    "allow the user INFO, or add `check_durability=false` to the URL if the server \
                     is durable",
                )
            }
        }
    }
}
