//! `sendoff doctor`: finds settings under which Redis loses acknowledged messages.

use redis::cmd;
use sendoff_core::store::Finding;
use sendoff_core::text::counted;

use super::address::{Address, Layout};
use super::connection::Connection;
use super::settings::Settings;
use super::writer::Writer;

type Check = fn(&'static str, &Settings, &Address) -> Option<Finding>;
const CHECKS: [(&str, Check); 3] =
    [("persistence", persistence), ("eviction", eviction), ("replication", replication)];

pub(super) async fn examine(writer: &Writer) -> Vec<Finding> {
    let address = writer.address();
    let connected = writer.connect().await;
    let read = match connected {
        Ok(connection) => Settings::read(&connection).await.map(|server| (connection, server)),
        Err(failure) => Err(failure),
    };
    let (connection, server) = match read {
        Ok(read) => read,
        Err(failure) => return vec![Finding::failure("target", failure.detail, failure.advice)],
    };

    let mut findings = vec![target(&connection, address).await];
    if let Err(refusal) = server.check_durability(address) {
        findings.push(Finding::failure("persistence", refusal.detail, refusal.advice));
        return findings;
    }

    findings.extend(CHECKS.map(|(name, check)| {
        check(name, &server, address).unwrap_or_else(|| {
            let next = "use a user with INFO and CONFIG GET, or check the provider's settings";
            Finding::warning(name, "not checked: the server does not show its settings", next)
        })
    }));
    if let Layout::Stream { maxlen: Some(maxlen) } = address.layout {
        findings.push(Finding::warning(
            "trimming",
            format!("streams are trimmed to about {maxlen} entries, whether consumed or not"),
            "keep `maxlen` well above the largest consumer backlog",
        ));
    }
    let size = format!("the maximum message size is {} bytes", writer.bytes_max());
    findings.push(Finding::ok("message-size", size));
    findings
}

async fn target(connection: &Connection, address: &Address) -> Finding {
    let expected = if address.layout == Layout::List { "list" } else { "stream" };
    if let Some(key) = &address.key
        && let Ok(found) = connection.query::<String>(cmd("TYPE").arg(key)).await
        && !["none", expected].contains(&found.as_str())
    {
        let found = format!("key {key:?} is a {found}, not a {expected}");
        return Finding::failure("target", found, "use another name, or rename that key");
    }
    Finding::ok("target", format!("connected to the primary of {address}"))
}

fn persistence(check: &'static str, server: &Settings, _: &Address) -> Option<Finding> {
    if !server.has_append_only_file()? {
        return Some(Finding::ok(check, "appendonly is off, which the URL accepts"));
    }
    let (setting, next) = match server.text("appendfsync")? {
        "always" if server.text("no-appendfsync-on-rewrite") == Some("yes") => {
            ("no-appendfsync-on-rewrite is on".to_owned(), "set `no-appendfsync-on-rewrite no`")
        }
        "always" => return Some(Finding::ok(check, "every write is synced before the reply")),
        other => (format!("appendfsync is {other}"), "set `appendfsync always`"),
    };
    let found = format!("{setting}: a power failure loses recently acknowledged messages");
    Some(Finding::warning(check, found, next))
}

fn eviction(check: &'static str, server: &Settings, _: &Address) -> Option<Finding> {
    let (policy, max) = (server.eviction_policy()?, server.number("maxmemory")?);
    let used = server.number("used_memory")?;
    Some(if server.evicts_streams() {
        Finding::ok(check, format!("maxmemory-policy is {policy}, which the URL accepts"))
    } else if max > 0 && used > max - max / 10 {
        let found = format!("{used} of {max} bytes are in use: at maxmemory, publishing stops");
        Finding::warning(check, found, "trim streams or raise maxmemory")
    } else {
        Finding::ok(check, "streams without an expiry are never evicted")
    })
}

fn replication(check: &'static str, server: &Settings, address: &Address) -> Option<Finding> {
    let (replicas, awaited) = (server.number("connected_slaves")?, address.wait_replicas);
    let found = format!("publishes wait for {awaited} of {}", counted(replicas, "replica"));
    let can_fail_over = replicas > 0 || address.sentinel.is_some() || address.endpoints.len() > 1;
    Some(if can_fail_over && awaited == 0 {
        let found = format!("{found}: a failover can lose acknowledged messages");
        Finding::warning(check, found, "run two replicas and add `wait_replicas=1` to the URL")
    } else {
        Finding::ok(check, found)
    })
}
